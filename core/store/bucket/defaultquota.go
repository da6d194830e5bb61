package bucket

import (
	"context"
	"errors"

	"granary/core/cluster/membership"
)

const (
	// initialDefaultQuota is the default quota in bytes until an operator sets another.
	initialDefaultQuota = 100e9
	// defaultQuotaFile is the replicated file that stores the default quota.
	defaultQuotaFile = "users/default-quota"
)

// DefaultQuota returns the quota of new users and places in bytes, according to this node's copy. Zero means none.
// There is none before feature level 2, so that a user's quota does not depend on which node created the user.
func (s *ClusterStore) DefaultQuota() (int64, error) {
	if errors.Is(s.features.Require(membership.FeatureClusterSettings), membership.ErrUpgradeUnfinished) {
		return 0, nil
	}
	return s.readClusterSetting(defaultQuotaFile, initialDefaultQuota)
}

// SetDefaultQuota replaces the default quota. Existing users and places keep theirs. Cost: two round trips.
//
// Errors: ErrInvalidQuota, membership.ErrUpgradeUnfinished; *quorum.Error.
func (s *ClusterStore) SetDefaultQuota(ctx context.Context, bytes int64) error {
	if err := (Quota{Bytes: bytes}).validate(); err != nil {
		return err
	}
	return s.writeClusterSetting(ctx, defaultQuotaFile, bytes)
}

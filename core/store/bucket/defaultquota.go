package bucket

import "context"

const (
	// initialDefaultQuota is the default quota in bytes until an operator sets another.
	initialDefaultQuota = 100e9
	// defaultQuotaFile is the replicated file that stores the default quota.
	defaultQuotaFile = "users/default-quota"
)

// DefaultQuota returns the quota of new users and places in bytes, according to this node's copy. Zero means none.
func (s *ClusterStore) DefaultQuota() (int64, error) {
	return s.readClusterSetting(defaultQuotaFile, initialDefaultQuota)
}

// SetDefaultQuota replaces the default quota. Existing users and places keep theirs. Cost: two round trips.
//
// Errors: ErrInvalidQuota; *quorum.Error.
func (s *ClusterStore) SetDefaultQuota(ctx context.Context, bytes int64) error {
	if err := (Quota{Bytes: bytes}).validate(); err != nil {
		return err
	}
	return s.writeClusterSetting(ctx, defaultQuotaFile, bytes)
}

package bucket

import (
	"context"
	"errors"
	"time"

	"granary/core/cluster/feature"
)

// FeatureSignInLimit allows StartSignInLimit.
const FeatureSignInLimit feature.Feature = 8

// signInLimitFile is the replicated file that stores the date of identity.SignInLimit, in Unix seconds.
const signInLimitFile = "sign-ins/limited-since"

// SignInLimitStart returns the date that StartSignInLimit has stored according to this node's copy, or the zero time.
func (s *ClusterStore) SignInLimitStart() (time.Time, error) {
	seconds, err := s.readClusterSetting(signInLimitFile, 0)
	if seconds == 0 {
		return time.Time{}, err
	}
	return time.Unix(seconds, 0).UTC(), err
}

// StartSignInLimit stores a date, unless a quorum has one.
//
// Errors: *quorum.Error.
func (s *ClusterStore) StartSignInLimit(ctx context.Context, now time.Time) error {
	if _, err := s.ReadFile(ctx, signInLimitFile); !errors.Is(err, ErrNoSuchFile) {
		return err
	}
	return s.writeClusterSetting(ctx, signInLimitFile, now.Unix())
}

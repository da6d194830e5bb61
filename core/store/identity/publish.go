package identity

import (
	"fmt"
	"time"

	"granary/core/cluster/membership"
	"granary/core/s3/policy"
)

// LinkExpiry returns the time at which a share link ends: its own expiry, unless the maximum lifetime that an
// operator has set ends it earlier.
func (s *Store) LinkExpiry(link Key) (time.Time, error) {
	lifetime, err := s.linkLifetime()
	if end := link.Created.Add(lifetime); lifetime > 0 && end.Before(link.Expires) {
		return end, err
	}
	return link.Expires, err
}

// checkNewPolicy checks an identity policy that is about to be stored. Version 0.1 would ignore a Deny of
// policy.CreateShareLink, so that action needs membership.FeatureLinkPolicies.
func (s *Store) checkNewPolicy(document string) error {
	if !policy.ParseIdentityOrDenyAll(document).NamesOwnAction() {
		return nil
	}
	if err := s.requireFeature(membership.FeatureLinkPolicies); err != nil {
		return fmt.Errorf("policy with the action %s: %w", policy.CreateShareLink, err)
	}
	return nil
}

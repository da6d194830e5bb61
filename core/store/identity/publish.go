package identity

import (
	"fmt"
	"time"

	"granary/core/cluster/feature"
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
	p := policy.ParseIdentityOrDenyAll(document)
	if err := s.CheckPolicyLevel(p); err != nil {
		return err
	}
	if !p.NamesOwnAction() {
		return nil
	}
	if err := s.features.Require(membership.FeatureLinkPolicies); err != nil {
		return fmt.Errorf("policy with the action %s: %w", policy.CreateShareLink, err)
	}
	return nil
}

// featureNumericTime allows numeric conditions on aws:EpochTime. Earlier versions cannot parse such a policy, and
// would deny all requests.
const featureNumericTime feature.Feature = 4

// CheckPolicyLevel checks that all nodes can parse a policy, which may be nil.
//
// Errors: policy.ErrMalformed.
func (s *Store) CheckPolicyLevel(p *policy.Policy) error {
	if !p.HasNumericTime() {
		return nil
	}
	if err := s.features.Require(featureNumericTime); err != nil {
		return fmt.Errorf("%w: numeric condition on aws:EpochTime: %w", policy.ErrMalformed, err)
	}
	return nil
}

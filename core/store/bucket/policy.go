package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/feature"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// FeatureLargePolicy allows a bucket policy above policy.SizeMax, with which version 0.7.0 denies every request.
const FeatureLargePolicy feature.Feature = 8

// SetPolicy replaces a bucket's policy; nil removes it. It allows access to the current holders of the names in it, so
// a policy that is derived from the stored one must go through EditPolicy instead.
//
// Errors: ErrPublicBlocked; policy.ErrMalformed if the policy adds a principal that does not
// exist; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetPolicy(ctx context.Context, b Bucket, p *policy.Policy) error {
	b.PolicyBindings = nil
	return s.EditPolicy(ctx, &b, func(*policy.Policy) (*policy.Policy, error) { return p, nil })
}

// EditPolicy applies edit to the EffectivePolicy of a bucket from EditSettings, stores the result, and updates b. The
// principals that remain stay bound to the same holders.
//
// Errors: the error from edit, and those of SetPolicy.
func (s *Store) EditPolicy(ctx context.Context, b *Bucket, edit func(*policy.Policy) (*policy.Policy, error)) error {
	current := s.EffectivePolicy(b)
	p, err := edit(current)
	if err != nil {
		return err
	}
	if err := s.checkPolicy(ctx, b, p); err != nil {
		return err
	}
	bindings, err := s.bindPolicy(ctx, p, bindingsUsedBy(current, b.PolicyBindings))
	if err != nil {
		return err
	}
	b.Policy, b.PolicyBindings = p, bindings
	return s.changeSettings(ctx, *b, func(delta *bucketRow, stamp hlc.Stamp) { delta.assignPolicy(stamp, p, bindings) })
}

// checkPolicy checks that p may replace the policy of b.
func (s *Store) checkPolicy(ctx context.Context, b *Bucket, p *policy.Policy) error {
	if b.PublicAccessBlock != nil && b.PublicAccessBlock.BlockPublicPolicy && p.IsPublic() {
		return fmt.Errorf("bucket %q: %w", b.Name, ErrPublicBlocked)
	}
	if err := s.checkPolicySize(p.Document()); err != nil {
		return err
	}

	// The name of each user first misses as the ID of an access key. An unknown name ends the loop.
	ctx = limit.WithTrust(ctx)
	known := b.Policy.AccessKeys()
	for _, id := range p.AccessKeys() {
		if slices.Contains(known, id) {
			continue
		}
		_, err := s.identities.Key(ctx, identity.KeyID(id))
		if errors.Is(err, identity.ErrNoSuchKey) && identity.CheckIdentityName(id) == nil {
			if _, asUser := s.identities.Key(ctx, identity.UserID(id)); !errors.Is(asUser, identity.ErrNoSuchKey) {
				err = asUser
			}
		}
		if errors.Is(err, identity.ErrNoSuchKey) || errors.Is(err, identity.ErrKeyExpired) {
			return fmt.Errorf("%w: Principal: %w", policy.ErrMalformed, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// checkPolicySize checks that every node can read a policy of this size.
func (s *Store) checkPolicySize(document string) error {
	if err := s.features.Require(FeatureLargePolicy); err != nil && len(document) > policy.SizeMax {
		return fmt.Errorf("%w. The limit rises after the upgrade: %w",
			policy.SizeError{Size: len(document), Max: policy.SizeMax}, err)
	}
	return nil
}

// bindPolicy returns a binding for each principal that p allows access: the one in kept, or else a new one.
func (s *Store) bindPolicy(ctx context.Context, p *policy.Policy, kept []identity.Binding) ([]identity.Binding, error) {
	unbound := slices.DeleteFunc(p.AccessKeys(), func(name string) bool {
		return slices.ContainsFunc(kept, func(b identity.Binding) bool { return b.Name == name })
	})
	added, err := s.identities.BindPrincipals(ctx, unbound)
	return bindingsUsedBy(p, slices.Concat(kept, added)), err
}

// bindingsUsedBy returns the bindings of the principals that an Allow statement names.
func bindingsUsedBy(p *policy.Policy, all []identity.Binding) (used []identity.Binding) {
	for _, b := range all {
		if p.NamesAccessKey(b.Name) {
			used = append(used, b)
		}
	}
	return used
}

// assignPolicy sets the policy and its bindings in a row that has neither.
func (b *bucketRow) assignPolicy(stamp hlc.Stamp, p *policy.Policy, bindings []identity.Binding) {
	policySetting.assign(b, stamp, p.Document())
	if len(bindings) > 0 {
		policyBindingsSetting.assign(b, stamp, bindings)
	}
}

// EffectivePolicy returns a bucket's policy without the principals whose names have new holders in this node's copy.
// Their deletion would have removed them, had the policy arrived in time.
func (s *Store) EffectivePolicy(b *Bucket) *policy.Policy {
	return b.policyWithout(s.identities.HasChangedHolder)
}

// policyWithout returns the policy without the principals of obsolete bindings, or b.Policy itself if there are none.
func (b *Bucket) policyWithout(isObsolete func(identity.Binding) bool) *policy.Policy {
	p := b.Policy
	for _, binding := range b.PolicyBindings {
		if !isObsolete(binding) {
			continue
		}
		var err error
		if p, err = p.WithoutAccessKey(b.Name, binding.Name); err != nil {
			return policy.ParseOrDenyAll(b.Name, "{}") // denies everything
		}
	}
	return p
}

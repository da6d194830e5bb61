package bucket

import (
	"context"

	"granary/core/lib/hlc"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// AddInitialGrant stores a grant, unless the bucket has or has ever had one for the same key. It is for imports, whose
// repetition must not undo a revocation. The caller can find the grant that is in effect in the returned bucket.
//
// Errors: those of ChangeGrant.
func (s *Store) AddInitialGrant(ctx context.Context, name string, g Grant) (Bucket, error) {
	row, err := s.editRow(ctx, name, func(row bucketRow, delta *bucketRow, stamp hlc.Stamp) (err error) {
		// A revocation leaves an entry without permissions, also in a backup. An existing entry is written again,
		// because an earlier attempt may not have reached a quorum.
		entry, exists := row.Grants.Get(g.Key)
		if !exists {
			entry, err = s.newGrantEntry(ctx, row, g.Key)
			entry.Stamp, entry.Value = stamp, g.permissionBits()
		}
		delta.Grants = delta.Grants.JoinKey(g.Key, entry)
		return err
	})
	b, _ := s.toBucket(row, name)
	return b, err
}

// BucketsWithinReach returns the buckets that a caller can see, and those that an identity policy lets it configure
// without any access to their objects. They are sorted by name.
//
// Errors and cost: those of BucketsVisibleTo.
func (s *Store) BucketsWithinReach(ctx context.Context, c *identity.Caller) ([]Bucket, error) {
	return s.searchByCaller(ctx, c, Page{}, func(b *Bucket) bool {
		var r policy.Request
		c.Identify(b.Name, &r)
		return b.IsVisibleTo(c) || (b.ReservedFor == "" && c.MayConfigure(&r))
	})
}

// ListLastingSettings names the settings of b that a caller may have made, and that would go on exposing or deleting
// data after the caller's revocation. Who has made a setting is not recorded. Any policy that concerns the caller
// counts as the permission to change all of them, because its conditions cannot be evaluated without a request.
func (b *Bucket) ListLastingSettings(c *identity.Caller) (names []string) {
	var r policy.Request
	c.Identify(b.Name, &r)
	granted, _ := b.findGrant(c, policy.Owner)
	mayConfigure := granted != 0 || c.HasPolicies() || b.Policy.NamesSender(&r)
	granted, _ = b.findGrant(c, policy.Write)
	mayWrite := granted != 0 || mayConfigure

	add := func(isPresent bool, name string) {
		if isPresent {
			names = append(names, name)
		}
	}
	if mayConfigure {
		add(b.Policy.IsPublic() || b.PublicRead, "public access")
		add(b.Policy != nil, "policy")
		add(len(b.Lifecycle) > 0, "expiration rules")
		add(len(b.NotificationRules) > 0, "webhooks")
		add(b.Website != nil, "website")
		add(len(b.CORS) > 0, "CORS rules")
	}
	add(mayWrite && b.Ownership.EnablesACLs(), "object ACLs")
	return names
}

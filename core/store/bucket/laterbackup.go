package bucket

import (
	"cmp"

	"granary/core/lib/codec"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// WithoutWithdrawnAccess returns the Row of a bucket's entry without the access that its entry in a later backup lacks,
// and names what it has changed. It adds no access. A later bucket that only has the same name changes nothing.
//
// Errors: those of codec.Load.
func (e BackupEntry) WithoutWithdrawnAccess(later BackupEntry) (sealed []byte, changed []string, err error) {
	row, oldErr := codec.Load[bucketRow](e.Row, kindBucket)
	now, laterErr := codec.Load[bucketRow](later.Row, kindBucket)
	if err := cmp.Or(oldErr, laterErr); err != nil {
		return nil, nil, err
	}
	if row.Incarnation.Value.Created != now.Incarnation.Value.Created {
		return e.Row, nil, nil
	}

	row.Grants = row.Grants.FilterMap(func(key identity.KeyID, g grantEntry) (grantEntry, bool) {
		if kept, _ := now.Grants.Get(key); g.Value&^kept.Value != 0 {
			g.Value &= kept.Value
			changed = append(changed, "the grant of "+key.Describe())
		}
		return g, true
	})

	old := policy.ParseOrDenyAll(e.Bucket, row.Policy.Value)
	restricted, err := old.RestrictedTo(e.Bucket, policy.ParseOrDenyAll(e.Bucket, now.Policy.Value))
	if err != nil {
		row.Policy.Value = "{}" // denies everything, except that an owner may replace it
		changed = append(changed, "the policy, which now denies everything")
	} else if restricted != old {
		row.Policy.Value = restricted.Document()
		changed = append(changed, "the policy")
	}

	lacksACLs := row.Ownership.Value.EnablesACLs() && !now.Ownership.Value.EnablesACLs()
	if lacksACLs {
		row.Ownership.Value = OwnerEnforced
	}
	if lacksACLs || (row.PublicRead.Value && !now.PublicRead.Value) {
		row.PublicRead.Value = false
		changed = append(changed, "public ACLs")
	}
	if row.Website.Value != nil && now.Website.Value == nil {
		row.Website.Value = nil
		changed = append(changed, "the website")
	}
	a := cmp.Or(row.PublicAccessBlock.Value, &policy.PublicAccessBlock{})
	b := cmp.Or(now.PublicAccessBlock.Value, a)
	block := policy.PublicAccessBlock{
		BlockPublicAcls:       a.BlockPublicAcls || b.BlockPublicAcls,
		IgnorePublicAcls:      a.IgnorePublicAcls || b.IgnorePublicAcls,
		BlockPublicPolicy:     a.BlockPublicPolicy || b.BlockPublicPolicy,
		RestrictPublicBuckets: a.RestrictPublicBuckets || b.RestrictPublicBuckets,
		BlockShareLinks:       a.BlockShareLinks || b.BlockShareLinks,
	}
	if block != *a {
		row.PublicAccessBlock.Value = &block
		changed = append(changed, "the public access block")
	}
	sealed, err = codec.Seal(kindBucket, 1, row)
	return sealed, changed, err
}

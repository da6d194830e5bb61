package bucket

import (
	"cmp"

	"granary/core/lib/codec"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// WithoutWithdrawnAccess returns the Row of a bucket's entry without the access that its entry in a later backup lacks,
// and names what it has changed. It adds no access. If later is zero, or another bucket of that name, the row keeps its
// settings, because a recovery is often meant to undo the deletion, but its public access is blocked.
//
// Errors: those of codec.Load.
func (e BackupEntry) WithoutWithdrawnAccess(later BackupEntry) (sealed []byte, changed []string, err error) {
	var now bucketRow
	row, err := codec.Load[bucketRow](e.Row, kindBucket)
	if err == nil && later.Row != nil {
		now, err = codec.Load[bucketRow](later.Row, kindBucket)
	}
	if err != nil {
		return nil, nil, err
	}
	blockChange := "the public access block"
	isDeleted := later.Row == nil || row.Incarnation.Value.Created != now.Incarnation.Value.Created
	if isDeleted {
		now = row
		now.PublicAccessBlock.Value = &policy.PublicAccessBlock{
			IgnorePublicAcls:      true,
			RestrictPublicBuckets: true,
			BlockShareLinks:       true,
		}
		blockChange = "all public access, until you run granary bucket block-public " + e.Bucket + " --disable"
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
	if isDeleted {
		restricted, err = old.WithoutLocalStrangers(e.Bucket)
	}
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
		changed = append(changed, blockChange)
	}
	sealed, err = codec.Seal(kindBucket, 1, row)
	return sealed, changed, err
}

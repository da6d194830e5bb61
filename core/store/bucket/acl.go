package bucket

import (
	"context"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/s3/policy"
)

// Ownership is the object ownership setting of a bucket. Objects always belong to the bucket's owner, so its
// only effect is to enable or disable ACLs.
//
// Source: "Controlling ownership of objects and disabling ACLs for your bucket" in the S3 user guide.
type Ownership uint8

// The ownership settings. OwnerEnforced, the default, is the only one that disables ACLs.
const (
	OwnerEnforced  Ownership = 0
	OwnerPreferred Ownership = 1
	ObjectWriter   Ownership = 2
	// NoOwnershipControls means that the setting was deleted, which S3 treats like ObjectWriter.
	NoOwnershipControls Ownership = 3
)

// Known implements codec.Enum.
func (o Ownership) Known() bool { return o <= NoOwnershipControls }

var ownershipNames = [...]string{"BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter", ""}

// String returns the S3 name of the setting, or "" for NoOwnershipControls.
func (o Ownership) String() string { return ownershipNames[min(o, NoOwnershipControls)] }

// ParseOwnership returns the setting with the given S3 name. For an unknown name, it returns OwnerEnforced and
// false.
func ParseOwnership(name string) (o Ownership, ok bool) {
	i := slices.Index(ownershipNames[:NoOwnershipControls], name)
	return Ownership(max(i, 0)), i >= 0
}

// EnablesACLs reports whether the bucket and its objects can have the canned ACL public-read.
func (o Ownership) EnablesACLs() bool { return o != OwnerEnforced }

// HonorsPublicACLs reports whether the public-read ACLs of the bucket and its objects grant access.
func (b *Bucket) HonorsPublicACLs() bool {
	return b.Ownership.EnablesACLs() && (b.PublicAccessBlock == nil || !b.PublicAccessBlock.IgnorePublicAcls)
}

// authorizeByACL decides a request that no grant allows and that the policy neither allows nor denies. refusal
// is the decision to return if no ACL applies. It is the same for a private object as for a missing one.
//
// Source: "Mapping of ACL permissions and access policy permissions" in the S3 user guide.
func (b *Bucket) authorizeByACL(r *policy.Request, refusal AccessDecision) AccessDecision {
	var onObject bool
	switch r.Action {
	case "s3:GetObject", "s3:GetObjectVersion":
		onObject = true
	case "s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads":
	default:
		return refusal
	}

	switch {
	case !b.Ownership.EnablesACLs():
	case !b.HonorsPublicACLs():
		refusal.Rule += ", and the public access block (IgnorePublicAcls) disables public ACLs"
	case onObject && r.PublicRead != nil && r.PublicRead():
		return AccessDecision{Allowed: true, Rule: "the public-read ACL of the object"}
	case !onObject && b.PublicRead:
		return AccessDecision{Allowed: true, Rule: "the public-read ACL of the bucket"}
	default:
		refusal.Rule += ", and no public-read ACL applies"
	}
	return refusal
}

// SetOwnership replaces a bucket's ownership controls. Disabling ACLs also makes the bucket's own ACL private.
// The ACLs of objects are kept, and take effect again if ACLs are enabled later.
//
// Errors: ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetOwnership(ctx context.Context, b Bucket, o Ownership) error {
	return s.changeSettings(ctx, b, func(delta *bucketRow, stamp hlc.Stamp) {
		ownershipSetting.assign(delta, stamp, o)
		if !o.EnablesACLs() {
			publicReadSetting.assign(delta, stamp, false)
		}
	})
}

// SetPublicRead sets a bucket's canned ACL to public-read or private.
//
// Errors: ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetPublicRead(ctx context.Context, b Bucket, public bool) error {
	return publicReadSetting.set(ctx, s, b, public)
}

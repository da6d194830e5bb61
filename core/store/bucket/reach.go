package bucket

import (
	"slices"
	"strings"

	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// FolderAccess is what a caller may do with the keys that start with a prefix. In a list, the entry with the longest
// prefix applies to a key, and a key without an entry is out of reach.
type FolderAccess struct {
	Prefix string `json:"prefix"` // empty for the whole bucket
	// Allowed has what is always allowed, of: read, list, write, delete, delete versions, and manage the bucket.
	Allowed []string `json:"allowed,omitempty"`
	// Conditional has what may be allowed for some objects or requests, depending on their ACL, on the rest of their
	// key, or on the conditions of a policy.
	Conditional []string `json:"conditional,omitempty"`
	// Rules describes the grants, statements and ACLs that allow it.
	Rules []string `json:"rules,omitempty"`
}

// abilities maps the terms of FolderAccess to actions. A term is conditional if only a later action is allowed.
var abilities = []struct {
	name    string
	actions []policy.Action
}{
	{"read", []policy.Action{"s3:GetObject", "s3:GetObjectVersion"}},
	{"list", []policy.Action{"s3:ListBucket", "s3:ListBucketVersions"}},
	{"write", []policy.Action{"s3:PutObject"}},
	{"delete", []policy.Action{"s3:DeleteObject"}},
	{"delete versions", []policy.Action{"s3:DeleteObjectVersion"}},
	{"manage the bucket", []policy.Action{policy.PutBucketPolicy, "s3:PutBucketObjectLockConfiguration",
		"s3:PutLifecycleConfiguration", "s3:DeleteBucket"}},
}

// DescribeAccess asks Decide what a caller, or with nil anybody, may do in each part of the bucket. The result is
// sorted by prefix, and empty if nothing is allowed.
//
// Cost: about 15 decisions for each prefix that the policies name for the caller.
func (b *Bucket) DescribeAccess(c *identity.Caller) (list []FolderAccess) {
	var r policy.Request
	c.Identify(b.Name, &r)
	prefixes := slices.Concat([]string{""}, b.Policy.Prefixes(&r), c.Prefixes(&r))
	slices.Sort(prefixes)
	for _, prefix := range slices.Compact(prefixes) {
		own, inherited := b.describeFolder(c, prefix), FindAccess(list, prefix)
		if !slices.Equal(own.Allowed, inherited.Allowed) || !slices.Equal(own.Conditional, inherited.Conditional) {
			list = append(list, own)
		}
	}
	return list
}

// FindAccess returns the entry of a result of DescribeAccess that applies to a key, or else the zero value.
func FindAccess(list []FolderAccess, key string) FolderAccess {
	for _, a := range slices.Backward(list) {
		if strings.HasPrefix(key, a.Prefix) {
			return a
		}
	}
	return FolderAccess{}
}

func (b *Bucket) describeFolder(c *identity.Caller, prefix string) FolderAccess {
	decide := func(action policy.Action, bound policy.Bound) AccessDecision {
		hasPublicACL := func() bool { return bound == policy.UpperBound }
		return b.Decide(c, policy.Request{Action: action, Object: prefix, Bound: bound, PublicRead: hasPublicACL})
	}
	out := FolderAccess{Prefix: prefix}
	for _, ability := range abilities {
		d, terms := decide(ability.actions[0], policy.LowerBound), &out.Allowed
		for i := 0; !d.Allowed && i < len(ability.actions); i++ {
			d, terms = decide(ability.actions[i], policy.UpperBound), &out.Conditional
		}
		if !d.Allowed {
			continue
		}
		*terms = append(*terms, ability.name)
		if !slices.Contains(out.Rules, d.Rule) {
			out.Rules = append(out.Rules, d.Rule)
		}
	}
	return out
}

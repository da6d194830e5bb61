package minioiam

import (
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// Loss is a kind of request that MinIO may allow, but that granary refuses after an import. The kind
// source-ip can work in both directions, until the operator has configured the proxies.
type Loss struct {
	// Kind is the name under which DESIGN.md describes the loss.
	Kind        string `json:"kind"`
	Description string `json:"description"`
}

// lossCheck detects a Loss. It may report one that other statements make up for, but must not miss any.
type lossCheck struct {
	kind        string
	description string
	applies     func(permissions) bool
}

// commonLosses applies to both access keys and anonymous clients.
var commonLosses = []lossCheck{
	{
		kind:        "tags",
		description: "uploads with tags also need s3:PutObjectTagging, and copies of tags s3:GetObjectTagging",
		applies: func(p permissions) bool {
			return p.mayAllowWithout("s3:PutObject", "s3:PutObjectTagging") ||
				(p.mayAllow("s3:PutObject") && p.mayAllowWithout("s3:GetObject", "s3:GetObjectTagging"))
		},
	},
	{
		kind:        "acl",
		description: "ACLs such as public-read, which MinIO ignores, need s3:PutObjectAcl and a bucket that has ACLs",
		applies: func(p permissions) bool {
			return p.mayAllow("s3:PutObject") || p.mayAllow(policy.GetBucketPolicy) ||
				p.mayAllow(policy.PutBucketPolicy)
		},
	},
	{
		kind:        "version-list",
		description: "a Deny of either s3:ListBucket or s3:ListBucketVersions refuses a listing of versions",
		applies: func(p permissions) bool {
			return p.hasStatement(func(s statement) bool {
				return s.isDeny() && s.matches("s3:ListBucket") != s.matches("s3:ListBucketVersions")
			})
		},
	},
	{
		kind:        "version-attributes",
		description: "s3:GetObjectVersionAttributes works only together with s3:GetObject and s3:GetObjectVersion",
		applies: func(p permissions) bool {
			const action = "s3:GetObjectVersionAttributes"
			return p.mayAllowWithout(action, "s3:GetObject") || p.mayAllowWithout(action, "s3:GetObjectVersion")
		},
	},
	{
		kind:        "source-ip",
		description: "behind a proxy, conditions on aws:SourceIp can allow more or less until it is in trusted_proxies",
		applies:     func(p permissions) bool { return p.testsKey("aws:SourceIp") },
	},
	{
		kind:        "tag-keys",
		description: "a statement that tests s3:RequestObjectTagKeys never allows a read, and always denies it",
		applies:     func(p permissions) bool { return p.testsKey(tagKeysKey) },
	},
	{
		kind:        "conditions",
		description: "conditions on tags and headers can refuse more copies, uploads of parts and reads of attributes",
		applies: func(p permissions) bool {
			isAboutObject := func(key string) bool { return policy.Action("s3:ListBucket").LacksConditionKey(key) }
			return p.hasStatement(func(s statement) bool { return s.Condition.hasKey(isAboutObject) })
		},
	},
}

var keyLosses = append(slices.Clip(commonLosses), []lossCheck{
	{
		kind:        "bucket-list",
		description: "the list of buckets has only those that a policy names, or is refused if it could reveal others",
		applies:     permissions.mayLoseBucketNames,
	},
	{
		kind:        "create-bucket",
		description: "s3:CreateBucket is kept only where everything is allowed, since a bucket's creator owns it",
		applies: func(p permissions) bool {
			isNarrowed := func(s statement) bool {
				kept := selectIdentityBuckets(s, policy.CreateBucket)
				return s.matches(policy.CreateBucket) && !slices.Equal(kept.patterns, s.buckets().patterns)
			}
			return p.mayAllow(policy.CreateBucket) && slices.ContainsFunc(p[0], isNarrowed)
		},
	},
	{
		kind:        "object-lock",
		description: "enabling object lock on a bucket needs a permission that no policy gives",
		applies:     func(p permissions) bool { return p.mayAllow("s3:PutBucketObjectLockConfiguration") },
	},
	{
		kind:        "admin",
		description: "the actions of MinIO's other services, such as admin:* and kms:*, allow nothing",
		applies: func(p permissions) bool {
			isForeign := func(pattern string) bool { return !strings.HasPrefix(pattern, "s3:") }
			return slices.ContainsFunc(p[0], func(s statement) bool {
				return !s.isDeny() && (len(s.NotAction) > 0 || slices.ContainsFunc(s.Action, isForeign))
			})
		},
	},
}...)

var anonymousLosses = append(slices.Clip(commonLosses), lossCheck{
	kind: "public-versions",
	description: "anonymous requests for versions need actions of their own, such as s3:GetObjectVersion, " +
		"and a Deny of s3:DeleteObjectVersion applies to them",
	applies: func(p permissions) bool {
		return p.hasStatement(func(s statement) bool {
			if s.isDeny() {
				// MinIO ignores this Deny in a bucket policy. The import keeps it, because it protects data.
				return s.matches("s3:DeleteObjectVersion") && !s.matches("s3:DeleteObject")
			}

			exact := s
			exact.isPublic = false
			isWithheld := func(a policy.Action) bool { return exact.governs(a) && !s.governs(a) }
			return slices.ContainsFunc(versionActions, isWithheld)
		})
	},
}, lossCheck{
	kind:        "anonymous",
	description: "anonymous clients cannot delete in batches, replace tags, or do what needs the owner permission",
	applies: func(p permissions) bool {
		return slices.ContainsFunc(dataActions, func(a policy.Action) bool {
			needsSignature := a.GrantedBy() == policy.Owner || a == policy.CreateBucket || a == "s3:DeleteObject" ||
				a == "s3:PutObjectTagging"
			return needsSignature && p.hasStatement(func(s statement) bool { return !s.isDeny() && s.governs(a) })
		})
	},
})

func (p permissions) findLosses(checks []lossCheck) (losses []Loss) {
	for _, check := range checks {
		if check.applies(p) {
			losses = append(losses, Loss{check.kind, check.description})
		}
	}
	return losses
}

func (p permissions) hasStatement(match func(statement) bool) bool {
	return slices.ContainsFunc(p, func(all []statement) bool { return slices.ContainsFunc(all, match) })
}

func (p permissions) testsKey(key string) bool {
	isKey := func(other string) bool { return other == key }
	return p.hasStatement(func(s statement) bool { return s.Condition.hasKey(isKey) })
}

// mayAllow reports whether each of the policies has an Allow for one of MinIO's actions.
func (p permissions) mayAllow(action policy.Action) bool {
	for _, statements := range p {
		if !slices.ContainsFunc(statements, func(s statement) bool { return !s.isDeny() && s.matches(action) }) {
			return false
		}
	}
	return true
}

// mayAllowWithout reports whether MinIO may allow an action on a resource for which it refuses another.
func (p permissions) mayAllowWithout(action, other policy.Action) bool {
	return p.mayAllow(action) && p.hasStatement(func(s statement) bool {
		if s.isDeny() {
			return s.matches(other) && !s.matches(action)
		}
		return s.matches(action) && !s.matches(other)
	})
}

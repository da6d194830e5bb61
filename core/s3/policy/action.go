package policy

import (
	"cmp"
	"strings"
)

// Action is the kind of a request, by the name of its S3 permission: "s3:GetObject".
type Action string

// The actions that package bucket treats apart.
const (
	ListAllMyBuckets   Action = "s3:ListAllMyBuckets"
	CreateBucket       Action = "s3:CreateBucket"
	GetBucketPolicy    Action = "s3:GetBucketPolicy"
	PutBucketPolicy    Action = "s3:PutBucketPolicy"
	DeleteBucketPolicy Action = "s3:DeleteBucketPolicy"
)

// Permission is a set of permissions in a grant, as bits.
type Permission uint8

// The permissions. An action with several is included in each of them.
const (
	Read Permission = 1 << iota
	Write
	Owner

	Any = Read | Write | Owner
)

// String names the permissions in a sentence.
func (p Permission) String() string {
	if p == Any {
		return "any"
	}
	var names []string
	for i, name := range [...]string{"read", "write", "owner"} {
		if p&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " or ")
}

// kind is the kind of resource of an action.
type kind uint8

const (
	service kind = iota // no policy of a bucket says anything about it
	onBucket
	onObject
)

// rule is one row of the table of actions.
type rule struct {
	name Action
	kind kind
	by   Permission
}

// rules lists the valid actions of policies. Actions of missing features grant nothing, but tools write them.
//
// Source: "Actions, resources, and condition keys for Amazon S3" in the service authorization reference.
var rules = []rule{
	{"s3:ListAllMyBuckets", service, 0},
	{"s3:CreateBucket", service, 0},

	{"s3:GetObject", onObject, Read},
	{"s3:GetObjectAcl", onObject, Any},
	{"s3:GetObjectAttributes", onObject, Read},
	{"s3:GetObjectLegalHold", onObject, Read},
	{"s3:GetObjectRetention", onObject, Read},
	{"s3:GetObjectTagging", onObject, Read},
	{"s3:GetObjectTorrent", onObject, Read},
	{"s3:GetObjectVersion", onObject, Read},
	{"s3:GetObjectVersionAcl", onObject, Any},
	{"s3:GetObjectVersionAttributes", onObject, Read},
	{"s3:GetObjectVersionTagging", onObject, Read},
	{"s3:GetObjectVersionTorrent", onObject, Read},
	{"s3:GetObjectVersionForReplication", onObject, Read},

	{"s3:PutObject", onObject, Write},
	{"s3:PutObjectAcl", onObject, Write},
	{"s3:PutObjectLegalHold", onObject, Owner},
	{"s3:PutObjectRetention", onObject, Write},
	{"s3:PutObjectTagging", onObject, Write},
	{"s3:PutObjectVersionAcl", onObject, Write},
	{"s3:PutObjectVersionTagging", onObject, Write},
	{"s3:DeleteObject", onObject, Write},
	{"s3:DeleteObjectTagging", onObject, Write},
	{"s3:DeleteObjectVersion", onObject, Write},
	{"s3:DeleteObjectVersionTagging", onObject, Write},
	{"s3:AbortMultipartUpload", onObject, Write},
	{"s3:ListMultipartUploadParts", onObject, Write},
	{"s3:BypassGovernanceRetention", onObject, Owner},
	{"s3:ObjectOwnerOverrideToBucketOwner", onObject, Owner},
	{"s3:ReplicateDelete", onObject, Owner},
	{"s3:ReplicateObject", onObject, Owner},
	{"s3:ReplicateTags", onObject, Owner},
	{"s3:RestoreObject", onObject, Write},

	{"s3:ListBucket", onBucket, Read},
	{"s3:ListBucketVersions", onBucket, Read},
	{"s3:ListBucketMultipartUploads", onBucket, Write},
	{"s3:DeleteBucket", onBucket, Owner},

	{"s3:GetBucketLocation", onBucket, Any},
	{"s3:GetBucketAcl", onBucket, Any},
	{"s3:GetBucketVersioning", onBucket, Any},
	{"s3:GetBucketOwnershipControls", onBucket, Any},
	{"s3:GetBucketRequestPayment", onBucket, Any},
	{"s3:GetBucketObjectLockConfiguration", onBucket, Any},
	{"s3:GetAccelerateConfiguration", onBucket, Any},
	{"s3:GetEncryptionConfiguration", onBucket, Any},
	{"s3:GetBucketTagging", onBucket, Any},
	{"s3:GetAnalyticsConfiguration", onBucket, Owner},
	{"s3:GetBucketCORS", onBucket, Owner},
	{"s3:GetBucketLogging", onBucket, Owner},
	{"s3:GetBucketNotification", onBucket, Owner},
	{"s3:GetBucketPolicy", onBucket, Owner},
	{"s3:GetBucketPolicyStatus", onBucket, Owner},
	{"s3:GetBucketPublicAccessBlock", onBucket, Owner},
	{"s3:GetBucketWebsite", onBucket, Owner},
	{"s3:GetIntelligentTieringConfiguration", onBucket, Owner},
	{"s3:GetInventoryConfiguration", onBucket, Owner},
	{"s3:GetLifecycleConfiguration", onBucket, Owner},
	{"s3:GetMetricsConfiguration", onBucket, Owner},
	{"s3:GetReplicationConfiguration", onBucket, Owner},

	{"s3:PutAccelerateConfiguration", onBucket, Owner},
	{"s3:PutAnalyticsConfiguration", onBucket, Owner},
	{"s3:PutBucketAcl", onBucket, Owner},
	{"s3:PutBucketCORS", onBucket, Owner},
	{"s3:PutBucketLogging", onBucket, Owner},
	{"s3:PutBucketNotification", onBucket, Owner},
	{"s3:PutBucketObjectLockConfiguration", onBucket, Owner},
	{"s3:PutBucketOwnershipControls", onBucket, Owner},
	{"s3:PutBucketPolicy", onBucket, Owner},
	{"s3:PutBucketPublicAccessBlock", onBucket, Owner},
	{"s3:PutBucketRequestPayment", onBucket, Owner},
	{"s3:PutBucketTagging", onBucket, Owner},
	{"s3:PutBucketVersioning", onBucket, Owner},
	{"s3:PutBucketWebsite", onBucket, Owner},
	{"s3:PutEncryptionConfiguration", onBucket, Owner},
	{"s3:PutIntelligentTieringConfiguration", onBucket, Owner},
	{"s3:PutInventoryConfiguration", onBucket, Owner},
	{"s3:PutLifecycleConfiguration", onBucket, Owner},
	{"s3:PutMetricsConfiguration", onBucket, Owner},
	{"s3:PutReplicationConfiguration", onBucket, Owner},
	{"s3:DeleteBucketPolicy", onBucket, Owner},
	{"s3:DeleteBucketWebsite", onBucket, Owner},
}

// folded has the names of the rules in lower case, since policies ignore case.
var folded = func() []string {
	names := make([]string, len(rules))
	for i := range rules {
		names[i] = strings.ToLower(string(rules[i].name))
	}
	return names
}()

// ruleOf finds rules by their names.
var ruleOf = func() map[Action]rule {
	m := make(map[Action]rule, len(rules))
	for _, r := range rules {
		m[r.name] = r
	}
	return m
}()

// Permissions returns those of which each includes the action in a grant; 0 for what is no action on a
// bucket or an object. Here, unlike in policies, case counts.
func (a Action) Permissions() Permission { return ruleOf[a].by }

// OnObject reports whether the action is about an object, not a bucket.
func (a Action) OnObject() bool { return ruleOf[a].kind == onObject }

// versionActions are the actions that a request needs if it names a version.
var versionActions = map[Action]Action{
	"s3:GetObject":           "s3:GetObjectVersion",
	"s3:GetObjectAttributes": "s3:GetObjectVersionAttributes",
	"s3:GetObjectAcl":        "s3:GetObjectVersionAcl",
	"s3:GetObjectTagging":    "s3:GetObjectVersionTagging",
	"s3:PutObjectAcl":        "s3:PutObjectVersionAcl",
	"s3:PutObjectTagging":    "s3:PutObjectVersionTagging",
	"s3:DeleteObject":        "s3:DeleteObjectVersion",
	"s3:DeleteObjectTagging": "s3:DeleteObjectVersionTagging",
}

// OnVersion returns the action that the same request needs if it names a version of the object.
func (a Action) OnVersion() Action { return cmp.Or(versionActions[a], a) }

// lists reports whether the action lists the content of a bucket.
func (a Action) lists() bool { return strings.HasPrefix(string(a), "s3:ListBucket") }

// matching returns the actions that a pattern in lower case fits.
func matching(pattern string) (list []*rule) {
	for i, name := range folded {
		if rules[i].kind != service && match(pattern, name) {
			list = append(list, &rules[i])
		}
	}
	return list
}

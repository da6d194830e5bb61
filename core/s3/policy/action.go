package policy

import (
	"cmp"
	"slices"
	"strings"
)

// Action is the name of an S3 policy action, such as "s3:GetObject".
type Action string

// The actions that package bucket treats specially.
const (
	ListAllMyBuckets   Action = "s3:ListAllMyBuckets"
	CreateBucket       Action = "s3:CreateBucket"
	GetBucketPolicy    Action = "s3:GetBucketPolicy"
	PutBucketPolicy    Action = "s3:PutBucketPolicy"
	DeleteBucketPolicy Action = "s3:DeleteBucketPolicy"
	K2VRead            Action = "k2v:Read"
	K2VWrite           Action = "k2v:Write"
)

// The actions that issue credentials. Only AssumeRole of another role adds rights and needs an Allow; see
// Policy.AllowsIssuing and Policy.DeniesIssuing.
const (
	AssumeRole                Action = "sts:AssumeRole"
	AssumeRoleWithWebIdentity Action = "sts:AssumeRoleWithWebIdentity"
	TagSession                Action = "sts:TagSession"
	SetSourceIdentity         Action = "sts:SetSourceIdentity"
	CreateAccessKey           Action = "iam:CreateAccessKey"
	CreateServiceAccount      Action = "admin:CreateServiceAccount" // MinIO's name for CreateAccessKey
)

// Permission is a bit set of the permissions that a grant gives an access key on a bucket.
type Permission uint8

// The permissions of a grant. An action that lists several permissions is allowed by any of them.
const (
	Read Permission = 1 << iota
	Write
	Owner

	Any = Read | Write | Owner
)

// String formats the permissions for a message, such as "read or write".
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

// resourceKind is the kind of resource to which an action applies.
type resourceKind uint8

const (
	onService resourceKind = iota // not governed by bucket policies
	onBucket
	onObject
	onIdentity // the role or user for which credentials are issued
)

// actionInfo describes an action: its resource kind and the permissions that allow it.
type actionInfo struct {
	name      Action
	kind      resourceKind
	grantedBy Permission
}

// actionTable lists the actions that are valid in a policy. Actions for unimplemented features have no
// effect, but are accepted because tools generate them.
//
// Source: "Actions, resources, and condition keys for Amazon S3" in the service authorization reference.
var actionTable = []actionInfo{
	{"s3:ListAllMyBuckets", onService, 0},
	{"s3:CreateBucket", onService, 0},

	{AssumeRole, onIdentity, 0},
	{AssumeRoleWithWebIdentity, onIdentity, 0},
	{TagSession, onIdentity, 0},
	{SetSourceIdentity, onIdentity, 0},
	{CreateAccessKey, onIdentity, 0},
	{CreateServiceAccount, onIdentity, 0},

	{K2VRead, onBucket, Read},
	{K2VWrite, onBucket, Write},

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
	{"s3:TagResource", onBucket, Owner},
	{"s3:DeleteBucketPolicy", onBucket, Owner},
	{"s3:DeleteBucketWebsite", onBucket, Owner},
}

// lowerActionNames holds the names in actionTable in lower case, because actions in policies are
// case-insensitive.
var lowerActionNames = func() []string {
	names := make([]string, len(actionTable))
	for i := range actionTable {
		names[i] = strings.ToLower(string(actionTable[i].name))
	}
	return names
}()

// laterActions lists the actions whose operations were added after a release had accepted them as absentActions.
// They govern requests like any other, but validation still treats them as absent. Stored policies are validated
// whenever they are loaded, so a stricter check would turn some of them into policies that deny everything.
var laterActions = []actionInfo{
	{"s3:ListObjectAnnotations", onObject, Read},
	{"s3:ListObjectVersionAnnotations", onObject, Read},
}

// governedActions lists the actions of both actionTable and laterActions.
var governedActions = slices.Concat(actionTable, laterActions)

// actionByName indexes governedActions by action name.
var actionByName = func() map[Action]actionInfo {
	m := make(map[Action]actionInfo, len(actionTable))
	for _, r := range governedActions {
		m[r.name] = r
	}
	return m
}()

// GrantedBy returns the grant permissions that each allow the action, or 0 if it is not a bucket or object
// action. Unlike in policies, the name is case-sensitive.
func (a Action) GrantedBy() Permission { return actionByName[a].grantedBy }

// IsObjectAction reports whether the action applies to an object rather than a bucket.
func (a Action) IsObjectAction() bool { return actionByName[a].kind == onObject }

// IsServiceAction reports whether the action needs no existing bucket.
func (a Action) IsServiceAction() bool { return a == ListAllMyBuckets || a == CreateBucket }

// IsK2V reports whether the action belongs to K2V. Only identity policies can name such an action.
func (a Action) IsK2V() bool { return a == K2VRead || a == K2VWrite }

// versionActions maps each action to the action required when the request names a version ID.
var versionActions = map[Action]Action{
	"s3:GetObject":           "s3:GetObjectVersion",
	"s3:GetObjectAttributes": "s3:GetObjectVersionAttributes",
	"s3:GetObjectAcl":        "s3:GetObjectVersionAcl",
	"s3:GetObjectTagging":    "s3:GetObjectVersionTagging",
	"s3:PutObjectAcl":        "s3:PutObjectVersionAcl",
	"s3:PutObjectTagging":    "s3:PutObjectVersionTagging",
	"s3:DeleteObject":        "s3:DeleteObjectVersion",
	"s3:DeleteObjectTagging": "s3:DeleteObjectVersionTagging",

	"s3:ListObjectAnnotations": "s3:ListObjectVersionAnnotations",
}

// WithVersionID returns the action that the same request requires when it names a version ID, such as
// s3:GetObjectVersion for s3:GetObject. Other actions are returned unchanged.
func (a Action) WithVersionID() Action { return cmp.Or(versionActions[a], a) }

// isListing reports whether the action lists the contents of a bucket.
func (a Action) isListing() bool { return strings.HasPrefix(string(a), "s3:ListBucket") }

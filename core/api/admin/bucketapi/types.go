package bucketapi

import (
	"cmp"
	"encoding/json"
	"strings"
	"time"

	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
)

// Bucket is a bucket with its grants and settings.
type Bucket struct {
	Name    string    `json:"name"`
	ID      string    `json:"id"`
	Owner   string    `json:"owner"`
	Created time.Time `json:"created"`
	Grants  []Grant   `json:"grants"`
	// Aliases lists the further names of the bucket.
	Aliases []string `json:"aliases,omitempty"`
	// OwnerName is the name of the owning access key. It is absent if the key has none, or was deleted.
	OwnerName string `json:"owner_name,omitempty"`
	// OwnerInactiveReason is present if the owner's requests are refused, for example because it was deleted.
	OwnerInactiveReason string `json:"owner_inactive_reason,omitempty"`
	// PublicAccess lists the permissions of anonymous requests under the policy, ACLs and public access block.
	PublicAccess []bucket.FolderAccess `json:"public_access,omitempty"`
	// CallerAccess lists the permissions of the caller named in a search.
	CallerAccess []bucket.FolderAccess `json:"caller_access,omitempty"`
	// PrefixGrants holds the permissions on key prefixes, which are stored in the policy.
	PrefixGrants []Grant `json:"prefix_grants,omitempty"`
	// Versioning is off, enabled or suspended.
	Versioning string `json:"versioning"`
	// TrashDays is the number of days for which a place keeps deleted and replaced objects. It is absent if the
	// bucket has no trash.
	TrashDays int `json:"trash_days,omitempty"`
	// TrashEmptiers lists the users and groups that an operator has allowed to empty the trash.
	TrashEmptiers []string `json:"trash_emptiers,omitempty"`
	// Consistency is the default consistency level of requests: read-after-write, monotonic or eventual.
	Consistency string `json:"consistency"`
	// IsDefaultConsistency is set if nobody has chosen that level.
	IsDefaultConsistency bool `json:"consistency_is_default,omitempty"`
	// StorageClass is the class of new objects whose request names none, or STANDARD.
	StorageClass string `json:"storage_class"`
	// ErasureCoding is set if the layout has an erasure code, which applies to all classes but STANDARD.
	ErasureCoding bool `json:"erasure_coding,omitempty"`
	// OfflineReads is absent unless nodes that are cut off may serve the bucket.
	OfflineReads OfflineReads `json:"offline_reads,omitzero"`
	CORS
	// Policy is the S3 bucket policy; empty for none.
	Policy json.RawMessage `json:"policy,omitempty"`
	// Public is set if the policy has statements for everybody, even if they have no effect; see PublicAccess.
	Public bool `json:"public,omitempty"`
	// PublicPrefixes lists the prefixes that were made public through this API. Statements that were written by
	// hand count only for Public.
	PublicPrefixes []PublicPrefix `json:"public_prefixes,omitempty"`
	// ACLs is set if the bucket has ACLs enabled, so that objects with the ACL public-read can be public.
	ACLs bool `json:"acls,omitempty"`
	// PublicList is set if the bucket's own ACL is public-read, and lets everybody list it.
	PublicList bool `json:"public_list,omitempty"`
	// Lifecycle holds the bucket's lifecycle expiration rules.
	Lifecycle lifecycle.Rules `json:"lifecycle,omitempty"`
	// PublicAccessBlock is the bucket's S3 Block Public Access configuration.
	PublicAccessBlock *policy.PublicAccessBlock `json:"public_access_block,omitempty"`
	// BlocksShareLinks is set if that block has RestrictPublicBuckets, and was saved at feature level 2 or later.
	BlocksShareLinks bool `json:"blocks_share_links,omitempty"`
	Quota
	// ObjectLock is set if the bucket has object lock.
	ObjectLock bool `json:"object_lock,omitempty"`
	// DefaultRetention applies to new versions that are written without a retention. It is absent if there is none.
	DefaultRetention Retention `json:"default_retention,omitzero"`
	// MaxRetentionDays is the bucket's own maximum retention; absent if only the cluster's applies.
	MaxRetentionDays int `json:"max_retention_days,omitempty"`
	// Replication is the bucket's replication target. It is absent if replication is disabled.
	Replication *ReplicationTarget `json:"replication,omitempty"`
	// ReadThrough is the source of an import, from which missing objects are read.
	ReadThrough *ImportSource `json:"read_through,omitempty"`
	// Website is absent unless static website hosting is enabled.
	Website *Website `json:"website,omitempty"`
	// Notifications lists the bucket's webhooks. Private ones appear without their URL, which may be a secret.
	Notifications []NotificationDestination `json:"notifications,omitempty"`
	Tags          map[string]string         `json:"tags,omitempty"`
	// BlockSSEC is set if uploads with customer-provided keys are rejected.
	BlockSSEC bool `json:"block_sse_c,omitempty"`
	// Usage is absent in bucket lists, and when it is unknown. In the latter case UsageError gives the
	// reason.
	Usage      *Usage `json:"usage,omitempty"`
	UsageError string `json:"usage_error,omitempty"`
}

// SetPolicyRequest is a request to set a bucket policy. An empty policy removes the current one.
type SetPolicyRequest struct {
	Policy json.RawMessage `json:"policy,omitempty"`
	Precondition
}

// SetACLsRequest is a request to enable or disable the ACLs of a bucket and its objects.
type SetACLsRequest struct {
	Enabled bool `json:"enabled"`
	// PublicList sets the bucket's own ACL to public-read or private. If it is absent, the ACL is kept.
	PublicList *bool `json:"public_list,omitempty"`
	// Confirm is required to enable ACLs if that may publish existing objects or uploads, which keep a public ACL while
	// ACLs are disabled. Without it, such a request fails with the code confirmation_required.
	Confirm bool `json:"confirm,omitempty"`
}

// SetConsistencyRequest is a request to set the default consistency level of a bucket.
type SetConsistencyRequest struct {
	Level string `json:"level"` // read-after-write, monotonic or eventual
}

// CORS holds a bucket's CORS rules, in the JSON format of the AWS CLI.
type CORS struct {
	Rules cors.Rules `json:"CORSRules,omitempty"`
}

// Grant holds the permissions of an access key on a bucket. In allow and deny requests, it holds the
// permissions to add or revoke.
type Grant struct {
	Key   string `json:"key"` // access key ID; a request may give its name instead
	Read  bool   `json:"read"`
	Write bool   `json:"write"`
	Owner bool   `json:"owner"`
	// Prefix limits the read and write permissions to the keys that start with it.
	Prefix string `json:"prefix,omitempty"`
	// DeleteVersions is used only in requests, and without other permissions. Denying it adds a statement to the
	// bucket policy that forbids deleting versions permanently. Allowing it removes that statement.
	DeleteVersions bool `json:"delete_versions,omitempty"`
	// Initial is used only in requests that allow permissions on a whole bucket. Such a request changes nothing if the
	// key has or has ever had a grant on the bucket, so its repetition undoes no revocation.
	Initial bool `json:"initial,omitempty"`
	// KeyName is the name of the access key. It is set only in responses.
	KeyName string `json:"key_name,omitempty"`
}

// HasPermissions reports whether the grant has any of read, write and owner.
func (g Grant) HasPermissions() bool { return g.Read || g.Write || g.Owner }

// Without returns a grant to the same key with those of read, write and owner that other lacks.
func (g Grant) Without(other Grant) Grant {
	return Grant{
		Key:   g.Key,
		Read:  g.Read && !other.Read,
		Write: g.Write && !other.Write,
		Owner: g.Owner && !other.Owner,
	}
}

// FormatPermissions lists the grant's permissions, as in "read, write" or "none".
func (g Grant) FormatPermissions() string { return cmp.Or(g.joinPermissions(", "), "none") }

func (g Grant) joinPermissions(separator string) string {
	var names []string
	for i, has := range [...]bool{g.Read, g.Write, g.Owner} {
		if has {
			names = append(names, [...]string{"read", "write", "owner"}[i])
		}
	}
	return strings.Join(names, separator)
}

// CreateBucketRequest is a request to create a bucket.
type CreateBucketRequest struct {
	Name string `json:"name"`
	// Owner is the ID or name of the owning access key. It may be empty if exactly one key exists.
	Owner string `json:"owner,omitempty"`
}

// TransferBucketRequest is a request to give a bucket to another owner.
type TransferBucketRequest struct {
	Owner string `json:"owner"` // the ID or name of an access key, or user/NAME
}

// Package bucket stores buckets with their settings and grants, and decides who may access them. They live in global
// tables, which are replicated to every node, so a lookup normally needs no round trip.
//
// A successful lookup is served from the local copy, under a lease that bounds the copy's staleness (see
// table.Tables.AwaitLease). A revocation therefore takes effect on every node within the lease duration. A
// node without a lease fails lookups and aborts its running requests, except for the reads that a bucket's
// OfflineReads setting allows. A miss is confirmed with a quorum of the voters, so that a bucket or key that
// another node has just created is found. These confirmations are rate limited for unauthenticated requests.
//
// Package identity resolves the sender of a request, and [Bucket.Decide] makes every access decision. The package
// knows no application: one that needs protected buckets gets a [Reservation].
//
// [Store] holds the buckets, and [ClusterStore] the settings, files and locks of the whole cluster.
//
// A Paxos register per bucket name decides who owns the name, so only one of two concurrent creations
// succeeds. The decision is then published to the bucket's row. The name can also be an alias; see [NameStore].
//
// The register is also the authority on the settings that govern writes: versioning, whether object lock is enabled,
// the change feeds and the write lock. Replicas enforce a copy in the write lock row, and clients see a copy in the
// bucket's row. Every change is decided first, and then published to both rows in one write.
//
// If its coordinator fails in between, a voter ends the change after a few minutes. The change could be of any age,
// because earlier versions left it unfinished, so the voter chooses the outcome that discards no data: it withdraws a
// suspension of versioning, and completes the other settings. Until then, no other request publishes the suspension.
//
// Changes to the settings and grants of a bucket are serialized across the cluster, so that none undoes another; see
// [Store.EditSettings]. Each takes about ten round trips.
//
// Deleting a bucket uses its write lock, a row that every replica checks in the transaction of each object or
// K2V write:
//
//  1. The name's register decides to lock the bucket.
//  2. The lock is written to a write quorum of every partition.
//  3. The bucket is verified to be empty, by a read quorum of replicas that have stored the lock.
//  4. The register decides the deletion, unless the lock has changed since step 1.
//
// A write and a concurrent deletion therefore cannot both succeed. If a deletion is interrupted, any node
// releases the lock after a few minutes.
//
// Even the refused deletion of a bucket in use takes the lock, so every failure to release it is an outage. A check for
// emptiness before step 1 would spare such buckets the lock, and cost every other deletion one more round trip.
//
// Each node indexes its bucket rows by ID, owner, grantee and a few settings, so that the cost of a request or
// a poll does not depend on the number of other buckets; see [Set].
//
// The package also provides small replicated files and cluster-wide locks, which are used, for example, to
// share the endpoints' TLS certificates and to let one node at a time renew them.
//
// This package is not public API, and may change at any time.
package bucket

import (
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/identity"
	"granary/core/store/table"
)

// BucketID is the permanent identifier of a bucket; a recreated bucket gets a new ID. It is the partition key
// of the bucket's content.
type BucketID [16]byte

// String returns the id in hexadecimal.
func (b BucketID) String() string { return hex.EncodeToString(b[:]) }

// Bucket is a bucket with its settings.
type Bucket struct {
	ID      BucketID
	Name    string
	Owner   identity.KeyID
	Created time.Time // UTC, in milliseconds; differs from that of every earlier bucket of the name, unless restored
	Grants  []Grant   // sorted by Key
	// ReservedFor is the application of the Reservation that protects the owner's buckets, or empty.
	ReservedFor string
	// Place is set if CreatePlace created the bucket. A place does not count toward the quota of its owner.
	Place bool
	// Trash is set if the place keeps deleted and replaced objects for lifecycle.TrashDays; see Store.SetTrash.
	Trash bool
	// BypassTrash is never stored. An endpoint sets it in its own copy to authorize an operator's request, or the
	// emptying of the trash.
	BypassTrash bool
	// Consistency is the default consistency level of requests for the bucket's objects.
	Consistency table.Consistency
	// HasDefaultConsistency is set if nobody has chosen that level.
	HasDefaultConsistency bool
	// CORS holds the cross-origin resource sharing rules, or nil.
	CORS cors.Rules
	// Policy is the bucket policy, which allows or denies access in addition to Grants, or nil.
	Policy *policy.Policy
	// PolicyBindings keeps Policy from allowing anything to later holders of its principals' names. It is empty for a
	// policy that was written below feature level 4, and must not be modified.
	PolicyBindings []identity.Binding
	// PublicAccessBlock is the S3 Block Public Access configuration, or nil.
	PublicAccessBlock *policy.PublicAccessBlock
	// Ownership determines whether ACLs are enabled.
	Ownership Ownership
	// PublicRead is set if the bucket's canned ACL is public-read, which lets everyone list it.
	PublicRead bool
	// Encryption holds the options of the bucket's encryption configuration.
	Encryption Encryption
	// Website is the static website hosting configuration, or nil if hosting is disabled.
	Website *website.Config
	// Tags holds the bucket's tags. They do not affect the behavior of this package.
	Tags tagging.Set
	// Lifecycle holds the lifecycle rules, or nil.
	Lifecycle lifecycle.Rules
	// Versioning is the bucket's versioning state.
	Versioning Versioning
	// MFADeleteDisabled records that a versioning configuration explicitly disabled MFA delete, which S3 reports
	// from then on. MFA delete is never enabled.
	MFADeleteDisabled bool
	// ObjectLock is the object lock configuration, or nil if object lock is not enabled.
	ObjectLock *ObjectLock
	// MaxRetentionDays limits the length of new retention periods. Zero means that only the cluster's maximum
	// applies.
	MaxRetentionDays int
	// PrivateWebhooks holds the notification rules that operators have set, one for each URL.
	PrivateWebhooks []NotificationRule
	// NotificationRules is the S3 notification configuration, whose rules name shared webhooks.
	NotificationRules []NotificationRule
	// OfflineReads allows nodes that are cut off to serve the bucket from their own copy.
	OfflineReads OfflineReads
	// StorageClass is the class of new objects whose request names none, or STANDARD. It is empty for STANDARD.
	StorageClass string
	// Quota limits the bucket's size and object count.
	Quota Quota
	// Replication is the destination of bucket replication, or nil if replication is disabled.
	Replication *ReplicationTarget
	// Source is the remote bucket that serves objects not yet imported (read-through), or nil.
	Source *ImportSource
}

// Quota limits the total size and the number of objects. A zero field means no limit.
type Quota struct {
	Bytes   int64 `cbor:"1,keyasint,omitempty"`
	Objects int64 `cbor:"2,keyasint,omitempty"`
}

// Grant holds the permissions of an access key on a bucket.
type Grant struct {
	Key   identity.KeyID
	Read  bool // get, head, list
	Write bool // put, delete, multipart
	Owner bool // delete the bucket and change its grants; does not imply Read or Write
	// EmptyTrash lets a member empty the trash of a shared place after signing in. It allows no S3 request.
	EmptyTrash bool

	keyEnd uint64 // see grantEntry.KeyEnd
}

// Sentinel errors, for use with errors.Is.
var (
	ErrNoSuchBucket       = errors.New("no such bucket")
	ErrBucketExists       = errors.New("bucket already exists")
	ErrBucketOwned        = errors.New("bucket already owned by you")
	ErrBucketNotEmpty     = errors.New("bucket is not empty")
	ErrInvalidName        = errors.New("invalid bucket name")
	ErrInvalidQuota       = errors.New("invalid quota")
	ErrInvalidVersioning  = errors.New("invalid versioning")
	ErrInvalidReplication = errors.New("invalid replication target")
	ErrPublicBlocked      = errors.New("the public access block (BlockPublicPolicy) refuses a public policy")
)

// ErrRecreated is the kind of ErrNoSuchBucket in which another bucket has taken the name. A caller that works on one
// particular bucket can treat both alike. A client that has only named the bucket must be asked to retry, because this
// node may have resolved the name from an outdated row.
var ErrRecreated = fmt.Errorf("it has just been deleted and created again: %w", ErrNoSuchBucket)

package statusapi

import (
	"context"
	"sync/atomic"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/nodeinfo"
	"granary/core/cluster/membership"
	"granary/core/internal/lib/password"
	"granary/core/internal/service/assignment"
	"granary/core/internal/service/merge"
	"granary/core/internal/service/quota"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/service/alert"
	"granary/core/service/health"
	"granary/core/service/verify"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// Handler serves the operations on the status. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	Env     rt.Env
	Cluster Cluster
	Buckets Buckets
	Keys    KeyStore
	// ProcessInfo returns the configuration and disk state of the process that hosts the node.
	ProcessInfo func(context.Context) nodeinfo.Process
	// Ready returns nil if S3 requests are being served, and otherwise the reason.
	Ready func() error
	// Blocks is the node's block store. If nil, there are no blocks to scrub.
	Blocks BlockMaintainer
	// Rows is the node's metadata tables. If nil, the API cannot scrub rows or reclaim space.
	Rows TableMaintainer
	// Usage reports bucket usage. If nil, responses omit usage.
	Usage UsageSource
	// Webhooks reports on event notification delivery. It may be nil.
	Webhooks WebhookStatusSource
	// Replicator configures and reports on bucket replication. It is nil if the node does not replicate
	// buckets.
	Replicator Replicator
	// Health surveys the space usage of the nodes. It may be nil.
	Health *health.Monitor
	// Verifier reads and compares replicas. It is nil if the node has no health monitor.
	Verifier *verify.Verifier
	// Alerts stores the alert destinations and reports on deliveries to them. It may be nil.
	Alerts *alert.Worker
	// Merger merges the replicas of a rolled-back cluster. It may be nil.
	Merger *merge.Merger
	// Passwords counts failed attempts. It may be nil.
	Passwords *password.Hasher
	// GarbageBytes returns the size of overwritten and deleted objects that still occupy space.
	GarbageBytes func() int64
	// Jobs is the registry of the node's background jobs. It may be nil.
	Jobs *job.Registry
	// Console holds the origins at which browsers reach the node. An empty URL means that no console is
	// served.
	Console    nodeinfo.ConsoleOrigins
	Delays     DelayGuard
	BucketInfo BucketDescriber

	garbage atomic.Pointer[garbageSample]
}

// Cluster holds the methods of *membership.Cluster that this package uses.
type Cluster interface {
	// Status describes the cluster as this node sees it.
	Status() membership.Status
}

// Buckets holds the methods of *bucket.Store that this package uses.
type Buckets interface {
	// LocalBuckets lists the buckets, ordered by name.
	LocalBuckets() ([]bucket.Bucket, error)
	// CountBuckets returns the number of buckets in a set.
	CountBuckets(bucket.Set) (int, error)
	// Search lists the buckets that match a query.
	Search(bucket.SearchQuery) ([]bucket.Bucket, error)
	// Recoveries lists the interrupted changes of buckets that this node has ended.
	Recoveries() []bucket.Recovery
	// StaleStatements lists the bucket policies that allow access to a deleted principal.
	StaleStatements() ([]bucket.StaleStatement, error)
}

// KeyStore holds the methods of *identity.Store that this package uses.
type KeyStore interface {
	// Keys lists the access keys, ordered by ID.
	Keys() ([]identity.Key, error)
	// Key looks up an access key by ID.
	Key(context.Context, identity.KeyID) (identity.Key, error)
	// Tokens lists the admin tokens.
	Tokens() ([]identity.AdminToken, error)
}

// BlockMaintainer reports on the integrity of a node's blocks. *repair.Service implements it.
type BlockMaintainer interface {
	// CorruptDisks lists the disks that have returned corrupt blocks since their last clean scrub.
	CorruptDisks() []repair.CorruptDisk
	// TrimBacklog describes the full copies that wait to be replaced with fragments.
	TrimBacklog() local.TrimBacklog
	// CountUnavailable counts the referenced blocks that no reachable replica holds and that are not marked
	// lost.
	CountUnavailable() (int64, error)
}

// TableMaintainer reports on the integrity of a node's metadata. *table.Tables implements it.
type TableMaintainer interface {
	// CorruptRows returns the number of corrupt rows that the latest scrub or a later request found.
	CorruptRows() (int64, error)
	// CountLostRows returns a lower bound of the number of rows that no replica can repair.
	CountLostRows() int
	// UnsupportedRowError describes the first row with an unknown format since the node started, or is nil.
	UnsupportedRowError() error
}

// UsageSource reports the object and byte counts of buckets. *quota.Enforcer implements it.
type UsageSource interface {
	// Usage returns the object and byte counts of a bucket.
	Usage(context.Context, bucket.BucketID) (quota.Usage, error)
}

// WebhookStatusSource reports on the delivery of event notifications. *notification.Worker implements it.
type WebhookStatusSource interface {
	// Lags returns the webhooks to which the deliveries of the given nodes are behind.
	Lags(context.Context, []rt.NodeID) []assignment.Lag
}

// Replicator reports on bucket replication. *replication.Worker implements it.
type Replicator interface {
	// Lags returns the buckets whose replication on the given nodes is behind or has stopped.
	Lags(context.Context, []rt.NodeID) []assignment.Lag
}

// DelayGuard delays dangerous operations while any bucket has object lock. *lockapi.Handler implements it.
type DelayGuard interface {
	DelayedRequestWarnings() (warnings health.Warnings)
}

// BucketDescriber describes buckets. *bucketapi.Handler implements it.
type BucketDescriber interface {
	DescribeBucketWithUsage(ctx context.Context, b bucket.Bucket) bucketapi.Bucket
}

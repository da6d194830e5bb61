package lockapi

import (
	"context"
	"time"

	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/store/bucket"
)

// Handler serves the operations on object lock limits and delayed requests. Its fields must not change once it
// is in use. It is safe for concurrent use.
type Handler struct {
	Env     rt.Env
	Cluster Cluster
	Buckets Buckets
	// ObjectLockDelay is how long a token must wait for a protected operation while any bucket has object
	// lock. Zero means DefaultObjectLockDelay.
	ObjectLockDelay time.Duration
	// Sessions holds the console sessions that came from this node's sign-in links.
	Sessions *route.Sessions
}

// Cluster holds the methods of *membership.Cluster that this package uses.
type Cluster interface {
	// Status describes the cluster as this node sees it.
	Status() membership.Status
	// RetentionTime returns the value that the compliance clock, which times object lock retention
	// independently of wall clocks, has reached on a majority of the nodes.
	RetentionTime() time.Duration
	// RetentionEnd converts a date to a value of the compliance clock (see RetentionTime) that the clock
	// cannot reach before that date.
	RetentionEnd(time.Time) (time.Duration, error)
}

// Buckets holds the methods of *bucket.Store that this package uses.
type Buckets interface {
	// Search lists the buckets that match a query.
	Search(bucket.SearchQuery) ([]bucket.Bucket, error)
	// ClusterMaxRetention returns the maximum retention of all buckets, in days.
	ClusterMaxRetention() (int, error)
	// SetClusterMaxRetention sets the maximum retention of all buckets, in days.
	SetClusterMaxRetention(ctx context.Context, days int) error
	// DelayedRequests lists the unexpired admin requests that are delayed by object lock.
	DelayedRequests() ([]bucket.DelayedRequest, error)
	// PutDelayedRequest stores a delayed request on all nodes.
	PutDelayedRequest(context.Context, bucket.DelayedRequest) error
	// ClaimDelayedRequest reserves a delayed request for exclusive use until release is called.
	ClaimDelayedRequest(context.Context, bucket.DelayedRequest) (release func(), err error)
	// DeleteDelayedRequest removes a delayed request.
	DeleteDelayedRequest(ctx context.Context, id string) error
	// AwaitLease blocks until this node has seen all bucket and key changes older than a few seconds.
	AwaitLease(context.Context) error
}

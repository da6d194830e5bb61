// Package replication implements asynchronous bucket replication to another cluster or any S3 endpoint.
//
// Each bucket is handled by one node: its first replica that is up and holds all acknowledged data. That node
// consumes the bucket's change feed (see object.Store.ListChanges), which starts with a backfill of all existing
// keys. A change only identifies a key: the node compares source and destination and brings the destination
// to the key's current state. Every step is therefore idempotent, and concurrent work by two nodes is safe. A
// change is acknowledged once the destination has it. A key that fails is retried with exponential backoff
// and does not block other keys.
//
// If both buckets are versioned, every version is replicated, oldest first. Each replicated version records
// its source version ID in its user metadata, so that it can be matched later.
//
// The comparison covers the whole state of an object: content, headers, tags and lock. Anything that the
// destination cannot store is reported, either as a failed key or in Status.Unsupported.
//
// K2V items are replicated too if the destination has a K2V endpoint; see items.go.
//
// This package is not public API, and may change at any time.
package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/service/assignment"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
)

// JobName is the name of the bucket replication job.
const JobName = "replication"

const (
	// pollInterval is the interval between scans for buckets to replicate, and between polls of an idle
	// change feed.
	pollInterval = 5 * time.Second
	// keysPerBucketMax is the number of keys replicated concurrently per bucket, and keysPerNodeMax the
	// number across all buckets.
	keysPerBucketMax = 16
	keysPerNodeMax   = 32
)

// Config holds the dependencies of a Worker. All fields are required.
type Config struct {
	Env      rt.Env // its wall clock is used to sign requests
	KV       kv.Store
	Objects  *object.Store
	Buckets  *bucket.Store
	Topology assignment.Topology
	Endpoint *rpc.Endpoint
	HTTP     outbound.Client
	Jobs     *job.Registry
	Items    *k2v.Store
	// DialItems returns a client for the K2V endpoint of a destination, without making a request.
	DialItems func(bucket.ReplicationTarget, outbound.Client) RemoteItems
	// DepartedNodes returns the nodes that were declared lost, and the other removed nodes.
	DepartedNodes func() (lost, removed []rt.NodeID)
}

// Worker replicates the buckets assigned to one node.
type Worker struct {
	Config
	job       *job.Job
	group     *rt.Group
	nodeSlots *rt.Semaphore // limits the keys being replicated to keysPerNodeMax

	lock        rt.Locker
	replicators map[bucket.BucketID]*bucketReplicator
}

// New returns a node's Worker and registers its job and RPC handler.
func New(c Config) *Worker {
	w := &Worker{Config: c, job: c.Jobs.NewJob(JobName, "objects copied"), nodeSlots: rt.NewSemaphore(c.Env,
		keysPerNodeMax),
		lock: c.Env.NewLock(), replicators: map[bucket.BucketID]*bucketReplicator{}}
	rpc.Handle(c.Endpoint, methodStatus, w.handleStatus)
	rpc.Handle(c.Endpoint, methodLags, w.handleLags)
	return w
}

// Start runs the job in group g.
func (w *Worker) Start(g *rt.Group) {
	w.group = g
	w.job.BeginPass(0)
	w.job.Start(g, w.startReplicators)
}

// SetDestination sets a bucket's replication destination, or disables replication if to is nil. All existing
// objects are then compared with the destination. It also resumes replication that a loss of nodes has suspended.
//
// Errors: bucket.ErrInvalidReplication, including when the destination fails a test; any error from storing the
// bucket's setting or starting the backfill.
func (w *Worker) SetDestination(ctx context.Context, b bucket.Bucket, to *bucket.ReplicationTarget) error {
	if to != nil {
		to = w.withDepartedNodes(*to)
		if err := to.Validate(b.Name); err != nil {
			return err
		}
		err := w.checkDestination(ctx, &b, *to)
		if err == nil {
			err = w.checkItemDestination(ctx, &b, *to)
		}
		if err != nil {
			return fmt.Errorf("%w: %s cannot be used: %v", bucket.ErrInvalidReplication, to, err)
		}
	}
	if err := w.Buckets.SetReplication(ctx, b, to); err != nil {
		return err
	}
	defer w.job.Wake()
	hasFeed, err := w.isChangeFeedEnabled(b.ID)
	if err != nil || to == nil || !hasFeed {
		return err // without a feed, the bucket's replicator starts the backfill
	}
	return w.Objects.StartBackfill(ctx, b.ID, bucket.Replicator)
}

// startReplicators starts a replicator for each bucket that is assigned to this node and has none, and
// returns the errors of the running replicators.
func (w *Worker) startReplicators(ctx context.Context) (time.Duration, error) {
	err := w.Buckets.AwaitLease(ctx)
	if err != nil {
		return pollInterval, err
	}
	all, err := w.Buckets.BucketsWithFeeds()
	if err != nil {
		return pollInterval, err
	}
	var failed []error
	for i := range all {
		if c := w.replicatorFor(all[i].ID); c != nil {
			failed = append(failed, c.jobError())
			continue
		}
		hasFeed, err := w.isChangeFeedEnabled(all[i].ID)
		failed = append(failed, err)
		if (hasFeed || all[i].Replication != nil) && assignment.IsAssignedHere(w.Env, w.Topology, all[i].ID) {
			w.startReplicator(all[i])
		}
	}
	return pollInterval, errors.Join(failed...)
}

// isChangeFeedEnabled reports whether replication is registered as a consumer of a bucket's changes.
func (w *Worker) isChangeFeedEnabled(b bucket.BucketID) (bool, error) {
	all, err := w.Buckets.ConsumersOf(b)
	return all&bucket.Replicator != 0, err
}

// replicatorFor returns a bucket's running replicator, or nil if there is none.
func (w *Worker) replicatorFor(b bucket.BucketID) *bucketReplicator {
	w.lock.Lock()
	defer w.lock.Unlock()
	return w.replicators[b]
}

func (w *Worker) startReplicator(b bucket.Bucket) {
	c := &bucketReplicator{w: w, id: b.ID, name: b.Name, slots: rt.NewSemaphore(w.Env, keysPerBucketMax),
		lock: w.Env.NewLock(), busy: map[object.Key]bool{}, failed: map[object.Key]*keyFailure{}}
	w.lock.Lock()
	w.replicators[b.ID] = c
	w.lock.Unlock()
	w.group.Go("copy bucket", func(ctx context.Context) error {
		defer func() {
			w.lock.Lock()
			delete(w.replicators, b.ID)
			w.lock.Unlock()
		}()
		c.run(ctx)
		return nil
	})
}

// Package replication implements asynchronous bucket replication to another cluster or any S3 endpoint.
//
// Each bucket is handled by one node: its first replica that is up and holds all acknowledged data. That node
// consumes the bucket's change feed (see changefeed.Feed.ListChanges), which starts with a backfill of all existing
// keys. A change only identifies a key: the node compares source and destination and brings the destination
// to the key's current state. Every step is therefore idempotent, and concurrent work by two nodes is safe. A
// change is acknowledged once the destination has it. A key that fails is retried with exponential backoff
// and does not block other keys.
//
// If both buckets are versioned, every version is replicated, oldest first. Each replicated version records
// its source version ID in its user metadata, so that it can be matched later.
//
// The comparison covers the whole state of an object: content, headers, tags and lock. Anything that the
// destination cannot store is reported, either as a failed key or in Status.Unsupported. DESIGN.md describes how
// newer objects at the destination, renames, unreadable versions and a recovery are handled.
//
// K2V items are replicated too if the destination has a K2V endpoint; see items.go.
//
// This package is not public API, and may change at any time.
package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/feature"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/transfer"
	"granary/core/service/bucketworker"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
)

// JobName is the name of the bucket replication job.
const JobName = "replication"

var jobSpec = job.Declare(job.Spec{
	Name:        JobName,
	Unit:        "objects copied",
	CanThrottle: true,
})

const (
	// pollInterval is the minimum interval between scans for buckets to replicate, and between polls of a change
	// feed that yields no work and is not signaled.
	pollInterval = 5 * time.Second
	// idleCheckInterval is how often the destination of a bucket without changes is checked. Until then the bucket
	// is left alone, unless bucketworker.Watcher reports a reason.
	idleCheckInterval = 24 * time.Hour
	// signalDelay is the shortest pause between two scans of a feed, during which further changes accumulate.
	signalDelay = 100 * time.Millisecond
	// keysPerBucketMax is the number of keys of any size that are replicated concurrently per bucket, and
	// keysPerNodeMax the number across all buckets. Worker.window admits further small ones.
	keysPerBucketMax = transfer.Workers
	keysPerNodeMax   = 2 * keysPerBucketMax
)

// Config holds the dependencies of a Worker. All fields are required.
type Config struct {
	Env      rt.Env // its wall clock is used to sign requests
	KV       kv.Store
	Objects  *object.Store
	Changes  *changefeed.Feed
	Buckets  *bucket.Store
	Keys     *identity.Store
	Topology bucketworker.Topology
	Watcher  bucketworker.Watcher
	Endpoint *rpc.Endpoint
	HTTP     outbound.Client
	Jobs     *job.Registry
	Features feature.Gates
	Items    *k2v.Store
	// DialItems returns a client for the K2V endpoint of a destination, without making a request.
	DialItems func(bucket.ReplicationTarget, outbound.Client) RemoteItems
	// DepartedNodes returns the nodes that were declared lost, and the other removed nodes.
	DepartedNodes func() (lost, removed []rt.NodeID)
	// CheckResumed returns the reason why nothing may be sent to a target at present, or nil.
	CheckResumed func(context.Context, bucket.ReplicationTarget) error
}

// Worker replicates the buckets assigned to one node.
type Worker struct {
	Config
	job       *job.Job
	group     *rt.Group
	nodeSlots *rt.Semaphore // limits the keys being replicated to keysPerNodeMax
	window    transfer.Window

	lock        rt.Locker
	replicators map[bucket.BucketID]*bucketReplicator
	active      map[bucket.BucketID]*bucketReplicator // includes all replicators that have a backlog or an error
	// epoch is that of the last scan for buckets. It is zero if the scan must be repeated.
	epoch bucketworker.Epoch
}

// New returns a node's Worker and registers its job and RPC handler.
func New(c Config) *Worker {
	w := &Worker{
		Config: c,
		job:    c.Jobs.NewJob(jobSpec),
		nodeSlots: rt.NewSemaphore(c.Env,
			keysPerNodeMax),
		lock:        c.Env.NewLock(),
		replicators: map[bucket.BucketID]*bucketReplicator{},
		active:      map[bucket.BucketID]*bucketReplicator{},
	}
	rpc.Handle(c.Endpoint, methodStatus, w.handleStatus)
	rpc.Handle(c.Endpoint, methodLags, w.handleLags)
	c.Watcher.OnSignal(func(b bucket.BucketID) {
		if r := w.replicatorFor(b); r != nil {
			r.wake()
		}
	})
	return w
}

// Start runs the job in group g.
func (w *Worker) Start(g *rt.Group) {
	w.group = g
	w.job.BeginPass(0)
	w.job.Start(g, w.superviseReplicators)
}

// SetDestination sets a bucket's replication destination, or disables replication if to is nil. All existing
// objects are then compared with the destination. For this bucket, it also ends a pause that only the loss of nodes
// has caused.
//
// Errors: bucket.ErrInvalidReplication, including when the destination fails a test; any error from storing the
// bucket's setting or starting the backfill.
func (w *Worker) SetDestination(ctx context.Context, b bucket.Bucket, to *bucket.ReplicationTarget) error {
	if to != nil {
		to = w.withDepartedNodes(*to)
		to.Restored = false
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
	return w.Changes.StartBackfill(ctx, b.ID, bucket.Replicator)
}

// superviseReplicators scans the buckets if the epoch has changed, and returns the errors of the running replicators.
func (w *Worker) superviseReplicators(ctx context.Context) (time.Duration, error) {
	if err := w.Buckets.AwaitLease(ctx); err != nil {
		return pollInterval, err
	}
	epoch, err := w.Watcher.Epoch()
	if err == nil && w.swapEpoch(epoch) != epoch {
		if err = rt.Guard(w.Env, "start replicators", w.startReplicators); err != nil {
			w.swapEpoch(bucketworker.Epoch{})
		}
	}
	failed := []error{err}
	var changesLeft int64
	for _, c := range w.listActive() {
		failed = append(failed, c.jobError())
		changesLeft += c.changesLeft.Load()
	}
	w.job.SetRemainingWork(changesLeft)
	return rt.UntilTick(w.Env, pollInterval), errors.Join(failed...)
}

func (w *Worker) swapEpoch(epoch bucketworker.Epoch) (old bucketworker.Epoch) {
	w.lock.Lock()
	defer w.lock.Unlock()
	old, w.epoch = w.epoch, epoch
	return old
}

// markActive must be called after a replicator has recorded a backlog or an error.
func (w *Worker) markActive(c *bucketReplicator) {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.active[c.id] = c
}

// listActive returns the replicators that have a backlog or an error, sorted by bucket.
func (w *Worker) listActive() []*bucketReplicator {
	w.lock.Lock()
	defer w.lock.Unlock()
	for _, c := range sortReplicators(w.active) {
		if c.isUpToDate() {
			delete(w.active, c.id)
		}
	}
	return sortReplicators(w.active)
}

func sortReplicators(all map[bucket.BucketID]*bucketReplicator) []*bucketReplicator {
	return slices.SortedFunc(maps.Values(all), func(a, b *bucketReplicator) int {
		return cmp.Or(strings.Compare(a.name, b.name), slices.Compare(a.id[:], b.id[:]))
	})
}

// startReplicators wakes the running replicators, and starts one for each bucket that is assigned to this node and
// has none.
func (w *Worker) startReplicators() error {
	w.lock.Lock()
	running := sortReplicators(w.replicators)
	w.lock.Unlock()
	for _, c := range running {
		c.wake()
	}

	all, err := w.Buckets.BucketsWithFeeds()
	if err != nil {
		return err
	}

	var failed []error
	for i := range all {
		if w.replicatorFor(all[i].ID) != nil {
			continue
		}
		hasFeed, err := w.isChangeFeedEnabled(all[i].ID)
		failed = append(failed, err)
		if (hasFeed || all[i].Replication != nil) && bucketworker.IsAssignedHere(w.Env, w.Topology, all[i].ID) {
			w.startReplicator(all[i])
		}
	}
	return errors.Join(failed...)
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
	slots := rt.NewSemaphore(w.Env, int64(w.Env.BatchLimit("replication: keys per bucket", keysPerBucketMax)))
	c := &bucketReplicator{
		w:                   w,
		id:                  b.ID,
		name:                b.Name,
		slots:               slots,
		awaitedCopies:       map[object.Key]object.Key{},
		overwriteCountdowns: map[object.Key]string{},
		lock:                w.Env.NewLock(),
		busy:                map[object.Key]bool{},
		failed:              map[object.Key]*keyFailure{},
		postponed:           map[string]*keyFailure{},
		skipped:             map[skippedVersion]bool{},
		copies:              newCopyIndex(w.Env),
		wakeObjects:         w.Env.NewWaiter(),
		wakeItems:           w.Env.NewWaiter(),
	}
	w.lock.Lock()
	w.replicators[b.ID] = c
	w.lock.Unlock()
	w.group.Go("copy bucket", func(ctx context.Context) error {
		defer func() {
			w.lock.Lock()
			delete(w.replicators, b.ID)
			delete(w.active, b.ID)
			w.epoch = bucketworker.Epoch{} // the last scan may have counted on this replicator
			w.lock.Unlock()
		}()
		c.run(ctx)
		return nil
	})
}

// Package replication copies buckets to other stores: another cluster, or any S3 endpoint.
//
// Each bucket is the work of one node: the first of its replicas that is up and has all acknowledged data.
// The work is a list of changes, see object.Store.Changes. It begins with all that is in the bucket. A change
// says only which key to look at: the copier compares both sides, and brings the other one to the present
// state of the key. So it may repeat anything, and two nodes that do it at once do no harm. A change leaves
// the list when the other side has it. What fails stays on it, and is tried again later and later. It holds
// up no other key.
//
// If both buckets keep versions, each version is copied, the oldest first. A copy names its version in its
// metadata, so that the copier finds it again.
package replication

import (
	"context"
	"errors"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/service/assignment"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// Job is the name of the job.
const Job = "copy"

const (
	// look is the time between two looks for buckets to copy, and between two for changes.
	look = 5 * time.Second
	// tasksMax is how many keys of a bucket are copied at a time, and nodeMax how many of all buckets.
	tasksMax = 16
	nodeMax  = 32
)

// Config has the parts of a Worker. All are needed.
type Config struct {
	Env      rt.Env // its wall clock signs requests
	KV       kv.Store
	Objects  *object.Store
	Buckets  *bucket.Store
	Topology assignment.Topology
	Endpoint *rpc.Endpoint
	HTTP     outbound.Client
	Jobs     *job.Registry
}

// Worker is the job of a node.
type Worker struct {
	Config
	job    *job.Job
	group  *rt.Group
	places *rt.Semaphore // of keys that are copied

	lock   rt.Locker
	copies map[bucket.BucketID]*copying
}

// New returns the job of a node, and registers what it answers.
func New(c Config) *Worker {
	w := &Worker{Config: c, job: c.Jobs.New(Job, "objects copied"), places: rt.NewSemaphore(c.Env, nodeMax),
		lock: c.Env.NewLock(), copies: map[bucket.BucketID]*copying{}}
	rpc.Handle(c.Endpoint, methodState, w.handleState)
	return w
}

// Start begins the work.
func (w *Worker) Start(g *rt.Group) {
	w.group = g
	w.job.Begin(0)
	w.job.Start(g, w.step)
}

// Set says where a bucket is copied to; nil: nowhere. All that is in the bucket is compared with what is
// there.
//
// Errors: those of bucket.Store.SetCopyTo.
func (w *Worker) Set(ctx context.Context, b bucket.Bucket, to *bucket.CopyTo) error {
	if err := w.Buckets.SetCopyTo(ctx, b, to); err != nil {
		return err
	}
	defer w.job.Wake()
	noted, err := w.noted(b.ID)
	if err != nil || to == nil || !noted {
		return err // else the task of the bucket does the rest
	}
	return w.Objects.Relist(ctx, b.ID, bucket.Copier)
}

// step starts a task for each bucket that is this node's work and has none.
func (w *Worker) step(ctx context.Context) (time.Duration, error) {
	err := w.Buckets.Fresh(ctx)
	if err != nil {
		return look, err
	}
	all, err := w.Buckets.All()
	if err != nil {
		return look, err
	}
	var failed []error
	for i := range all {
		if c := w.of(all[i].ID); c != nil {
			failed = append(failed, c.trouble())
			continue
		}
		noted, err := w.noted(all[i].ID)
		failed = append(failed, err)
		if (noted || all[i].CopyTo != nil) && assignment.IsLocal(w.Env, w.Topology, all[i].ID) {
			w.begin(all[i])
		}
	}
	return look, errors.Join(failed...)
}

// noted reports whether the changes of a bucket are noted for this job.
func (w *Worker) noted(b bucket.BucketID) (bool, error) {
	all, err := w.Buckets.ConsumersOf(b)
	return all&bucket.Copier != 0, err
}

// of returns the task of a bucket, nil if there is none.
func (w *Worker) of(b bucket.BucketID) *copying {
	w.lock.Lock()
	defer w.lock.Unlock()
	return w.copies[b]
}

func (w *Worker) begin(b bucket.Bucket) {
	c := &copying{w: w, id: b.ID, name: b.Name, slots: rt.NewSemaphore(w.Env, tasksMax),
		lock: w.Env.NewLock(), busy: map[object.Key]bool{}, failed: map[object.Key]*failure{}}
	w.lock.Lock()
	w.copies[b.ID] = c
	w.lock.Unlock()
	w.group.Go("copy bucket", func(ctx context.Context) error {
		defer func() {
			w.lock.Lock()
			delete(w.copies, b.ID)
			w.lock.Unlock()
		}()
		c.run(ctx)
		return nil
	})
}

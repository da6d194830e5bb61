// Package expiration runs the daily background job that applies S3 lifecycle rules: expirations and
// transitions.
//
// Each bucket is handled by one node: its first replica that is up and holds all acknowledged data. That node
// scans its local rows page by page and deletes with conditional writes, so objects modified since the scan
// are kept and concurrent scans by two nodes are safe. A restarted node resumes from its saved cursor. If the
// node stays offline, the next replica takes over within an hour.
//
// This package is not public API, and may change at any time.
package expiration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/service/bucketworker"
	"granary/core/store/bucket"
	"granary/core/store/object/expiry"
)

// JobName is the name of the lifecycle expiration job.
const JobName = "lifecycle"

var jobSpec = job.Declare(job.Spec{
	Name:        JobName,
	Unit:        "buckets scanned",
	CanThrottle: true,
	Speed:       1 << 20, // of expiry.Stats.Traffic
})

const (
	// pollsPerDay is how often per lifecycle day the job checks for buckets to scan: hourly, unless the day
	// is shortened.
	pollsPerDay = 24
	// startDelay is the time after every start in which no pass runs. The node may have been restored from an image
	// with outdated rules, and its operator needs time to pause the job.
	startDelay = 15 * time.Minute
	// saveInterval is the minimum time between commits of the cursor. A commit per page would make an idle node
	// sync its disk twice a day for every bucket.
	saveInterval = time.Minute
	// pagePause is the pause between two pages of a scan.
	pagePause = 100 * time.Millisecond
)

// Objects deletes expired objects. *expiry.Expirer implements it.
type Objects interface {
	// ExpirePage deletes the expired objects, versions and uploads in the page of a bucket that starts at cursor
	// from.
	ExpirePage(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (expiry.Stats, error)
}

// Buckets is the part of *bucket.Store that provides buckets and their lifecycle rules.
type Buckets interface {
	// IDs yields the IDs of the buckets in this node's copy in ascending order, starting at from.
	IDs(from bucket.BucketID) iter.Seq2[bucket.BucketID, error]
	// Search lists the matching buckets in this node's copy.
	Search(bucket.SearchQuery) ([]bucket.Bucket, error)
	// ByName looks up a bucket by its name.
	ByName(context.Context, string) (bucket.Bucket, error)
	// ByNameFromQuorum is like ByName, but also sees a change that was acknowledged a moment ago.
	ByNameFromQuorum(context.Context, string) (bucket.Bucket, error)
	// AwaitLease waits until this node has every bucket change that is more than a few seconds old.
	AwaitLease(context.Context) error
}

// Config holds the dependencies of a Worker. All fields except Day are required.
type Config struct {
	Env      rt.Env // its wall clock determines the current day, and must never be ahead
	KV       kv.Store
	Objects  Objects
	Buckets  Buckets
	Topology bucketworker.Topology
	Jobs     *job.Registry
	Day      lifecycle.DayLength // length of a lifecycle day; zero means a calendar day
	// CheckResumed returns the reason why nothing may expire at present, or nil.
	CheckResumed func() error
}

// Worker runs the lifecycle expiration job on one node.
type Worker struct {
	Config
	job          *job.Job
	started      bool
	firstPassAt  time.Duration // on the Env.Now clock
	resumed      bool          // the current pass began before the node started
	cursor       scanCursor
	saveAt       time.Duration            // earliest time at which the cursor is saved again
	bucketName   string                   // name of the bucket being scanned; empty until the first page after startup
	bucketFailed bool                     // a page of the current bucket failed, so the next pass scans it again
	done         map[bucket.BucketID]bool // buckets finished today, since the node started
	lastErr      error                    // last error of the current pass

	lock      rt.Locker
	requested []scanRequest // in order of arrival
}

var cursorRecord = record.Declare[scanCursor](keyspace.LifecycleCursor,
	codec.Register(0x80, 1, "lifecycle cursor"), nil)

// scanCursor is the persistent position of a pass over the buckets, which are scanned in ID order.
type scanCursor struct {
	Day    int64           `cbor:"1,keyasint"` // lifecycle days since the Unix epoch
	Bucket bucket.BucketID `cbor:"2,keyasint"`
	// Next is the start of the bucket's next page, or nil if the bucket is finished.
	Next []byte `cbor:"3,keyasint,omitempty"`
}

// New returns a node's Worker and registers its job.
func New(c Config) *Worker {
	return &Worker{
		Config: c,
		job:    c.Jobs.NewJob(jobSpec),
		done:   map[bucket.BucketID]bool{},
		lock:   c.Env.NewLock(),
	}
}

// Start runs the job in group g.
func (w *Worker) Start(g *rt.Group) { w.job.Start(g, w.expireNextPage) }

// pollInterval returns the interval between checks for buckets to scan.
func (w *Worker) pollInterval() time.Duration { return max(w.Day.Duration()/pollsPerDay, time.Second) }

// expireNextPage processes one page of a bucket, if any is due, and returns how long to sleep before the next
// call.
func (w *Worker) expireNextPage(ctx context.Context) (rest time.Duration, err error) {
	if !w.started {
		w.started = true
		delay := min(w.pollInterval(), startDelay)
		w.firstPassAt = w.Env.Now() + delay
		w.cursor, w.resumed, err = cursorRecord.Load(w.KV)
		return delay, err
	}

	if err := w.Buckets.AwaitLease(ctx); err != nil { // the rules may have changed
		return 0, err
	}
	if err := w.CheckResumed(); err != nil {
		return min(w.pollInterval(), time.Minute), err
	}

	if worked, err := w.scanRequestedPage(ctx); worked {
		return pagePause, err
	}
	if wait := w.firstPassAt - w.Env.Now(); wait > 0 { // a request for one bucket has woken the job
		return wait, w.lastErr
	}

	now := w.Env.Wall()
	today := w.Day.DaysSinceEpoch(now)
	// start a new day only between passes, since a pass may outlast its day
	if today != w.cursor.Day && w.cursor.Bucket == (bucket.BucketID{}) {
		w.cursor = scanCursor{Day: today}
		clear(w.done)
		w.job.BeginPass(0)
	}

	b, err := w.nextBucket(ctx)
	if err != nil {
		return 0, err
	}
	if b == nil {
		w.job.SetRemainingWork(0)
		failed := w.lastErr
		w.lastErr, w.cursor.Bucket = nil, bucket.BucketID{}
		return w.endPass(), failed
	}

	// A restored store may have begun a pause and got in sync since the first check.
	if err := w.CheckResumed(); err != nil {
		return 0, err
	}

	if b.ID != w.cursor.Bucket {
		w.cursor.Bucket = b.ID
		w.cursor.Next = nil
		w.bucketFailed = false
	}

	w.bucketName = b.Name
	began := w.Env.Now()
	page, err := w.Objects.ExpirePage(ctx, b, now, w.cursor.Next)
	w.cursor.Next = page.Next
	w.job.SetRemainingWork(page.ObjectsLeft)
	if errors.Is(err, errRulesChanged) {
		w.bucketFailed = true
	} else if err != nil { // continue after the failed page, so that it does not block the rest
		w.lastErr, w.bucketFailed = fmt.Errorf("bucket %q: %w", b.Name, err), true
	}

	// A bucket with a failed page is not done, so that a later pass on the same day returns to it.
	if page.Next == nil && !w.bucketFailed {
		w.done[b.ID] = true
		w.job.AddDone(1)
	}
	w.recordMetrics(page)
	return pagePause, cmp.Or(w.saveCursor(ctx), w.restAfterPage(ctx, page, began))
}

// endPass returns the delay before the next pass. A resumed pass has skipped the buckets before its cursor, which may
// be days old. The next one then follows at once, because the node may not run until the next poll.
func (w *Worker) endPass() time.Duration {
	if w.resumed {
		w.resumed = false
		return pagePause
	}
	return w.pollInterval()
}

// restAfterPage yields to clients and enforces the speed limit, after a page whose processing began at the given time.
// The job waits only between pages, so that it never acts on rules that it read before a long pause.
func (w *Worker) restAfterPage(ctx context.Context, page expiry.Stats, began time.Duration) error {
	return w.job.Rest(ctx, job.Work{Bytes: page.Traffic, Took: w.Env.Now() - began, Yield: job.YieldToClients})
}

// nextBucket returns the bucket of the next page with its current rules, or nil if the pass is finished.
func (w *Worker) nextBucket(ctx context.Context) (*bucket.Bucket, error) {
	// continue with the current bucket unless it was deleted or reassigned
	if w.cursor.Next != nil && w.bucketName != "" {
		b, err := w.Buckets.ByName(ctx, w.bucketName)
		if err == nil && b.ID == w.cursor.Bucket && bucketworker.IsAssignedHere(w.Env, w.Topology, b.ID) {
			return &b, nil
		}
	}

	for id, err := range w.Buckets.IDs(w.cursor.Bucket) {
		if err != nil {
			return nil, err
		}
		finished := w.done[id] || (id == w.cursor.Bucket && w.cursor.Next == nil)
		if finished || !bucketworker.IsAssignedHere(w.Env, w.Topology, id) {
			continue
		}
		found, err := w.Buckets.Search(bucket.SearchQuery{In: bucket.WithID(id)})
		if err != nil {
			return nil, err
		}
		if len(found) > 0 {
			return &found[0], nil
		}
	}
	return nil, nil
}

func (w *Worker) recordMetrics(page expiry.Stats) {
	if page.Transitions > 0 {
		w.Env.Count("lifecycle_transitions_total", float64(page.Transitions))
		w.Env.Count("lifecycle_transition_bytes_total", float64(page.TransitionBytes))
	}
	for _, c := range []struct {
		what string
		n    int64
	}{{"object", page.Objects}, {"version", page.Versions}, {"upload", page.Uploads}} {
		if c.n > 0 {
			w.Env.Count("lifecycle_expired_total", float64(c.n), "kind", c.what)
		}
	}
}

func (w *Worker) saveCursor(ctx context.Context) error {
	if w.Env.Now() < w.saveAt {
		return nil
	}
	w.saveAt = w.Env.Now() + saveInterval
	return cursorRecord.Save(ctx, w.KV, w.cursor)
}

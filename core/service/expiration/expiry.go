// Package expiration deletes what the lifecycle rules of buckets say is to go, once a day.
//
// Each bucket is the work of one node: the first of its replicas that is up and has all acknowledged data. It
// walks its own rows, page by page, and deletes by conditional writes. So two nodes that do it at once do no
// harm, and what was changed meanwhile stays. A node that stops goes on where it was. If it stays away, the
// next replica takes over within the hour.
package expiration

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/service/assignment"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// Job is the name of the job.
const Job = "lifecycle"

const (
	// pollsPerDay is how often the job checks for buckets to walk: hourly, unless the day is shortened.
	pollsPerDay = 24
	// pause is the time between two pages.
	pause = 100 * time.Millisecond
)

// Objects deletes; *object.Store implements it.
type Objects interface {
	// Expire deletes what is to go of the next part of a bucket.
	Expire(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (object.Expired, error)
}

// Buckets has the rules; *bucket.Store implements it.
type Buckets interface {
	// All lists the buckets that this node knows.
	All() ([]bucket.Bucket, error)
	// ByName finds a bucket.
	ByName(context.Context, string) (bucket.Bucket, error)
	// Fresh returns when this node knows all changes that are older than some seconds.
	Fresh(context.Context) error
}

// Config has the parts of a Worker. All but Day are needed.
type Config struct {
	Env      rt.Env // its wall clock says which day it is
	KV       kv.Store
	Objects  Objects
	Buckets  Buckets
	Topology assignment.Topology
	Jobs     *job.Registry
	Day      lifecycle.Day // zero: a calendar day
}

// Worker is the job of a node.
type Worker struct {
	Config
	job     *job.Job
	started bool
	at      place
	name    string                   // of the bucket at hand; empty: not known since the node started
	missed  bool                     // something of it failed, and waits for the next look
	done    map[bucket.BucketID]bool // today, since the node started
	failed  error                    // the last one of this look
}

var (
	keyPlace  = []byte("\x02expiry/place")
	kindPlace = codec.Register(0x80, 1, "place of the lifecycle job")
)

// place is how far a look has come. Buckets are walked in the order of their ids.
type place struct {
	Day    int64           `cbor:"1,keyasint"` // since the Unix epoch
	Bucket bucket.BucketID `cbor:"2,keyasint"`
	// Next is where the next page of the bucket begins; nil: it is over.
	Next []byte `cbor:"3,keyasint,omitempty"`
}

// New returns the job of a node.
func New(c Config) *Worker {
	return &Worker{Config: c, job: c.Jobs.New(Job, "buckets walked"), done: map[bucket.BucketID]bool{}}
}

// Start begins the work.
func (w *Worker) Start(g *rt.Group) { w.job.Start(g, w.step) }

// pollInterval is the time between two checks for buckets to walk, and from the start to the first one.
func (w *Worker) pollInterval() time.Duration { return max(w.Day.Duration()/pollsPerDay, time.Second) }

// step expires a page, or says how long there is nothing to do.
func (w *Worker) step(ctx context.Context) (rest time.Duration, err error) {
	if !w.started {
		w.started = true
		return w.pollInterval(), w.load()
	}
	if err := w.Buckets.Fresh(ctx); err != nil { // the rules may have changed
		return 0, err
	}
	now := w.Env.Wall()
	today := w.Day.Number(now)
	if today != w.at.Day && w.at.Bucket == (bucket.BucketID{}) { // a look may last longer than its day
		w.at = place{Day: today}
		clear(w.done)
		w.job.Begin(0)
	}
	b, err := w.next(ctx)
	if err != nil {
		return 0, err
	}
	if b == nil {
		failed := w.failed
		w.failed, w.at.Bucket = nil, bucket.BucketID{}
		return w.pollInterval(), failed
	}
	if b.ID != w.at.Bucket {
		w.at.Bucket, w.at.Next, w.missed = b.ID, nil, false
	}
	w.name = b.Name
	page, err := w.Objects.Expire(ctx, b, now, w.at.Next)
	if w.at.Next = page.Next; err != nil { // what is behind it does not wait
		w.failed, w.missed = fmt.Errorf("bucket %q: %w", b.Name, err), true
	}
	if page.Next == nil && !w.missed {
		w.done[b.ID] = true
		w.job.Add(1)
	}
	w.count(page)
	return pause, w.save(ctx)
}

// next returns the bucket of the next page, with its present rules; nil: this look is over.
func (w *Worker) next(ctx context.Context) (*bucket.Bucket, error) {
	if w.at.Next != nil && w.name != "" { // the bucket at hand goes on, unless it is gone
		b, err := w.Buckets.ByName(ctx, w.name)
		if err == nil && b.ID == w.at.Bucket && assignment.IsLocal(w.Env, w.Topology, b.ID) {
			return &b, nil
		}
	}
	all, err := w.Buckets.All()
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b bucket.Bucket) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	for _, b := range all {
		order := bytes.Compare(b.ID[:], w.at.Bucket[:])
		open := order > 0 || order == 0 && w.at.Next != nil
		if open && !w.done[b.ID] && assignment.IsLocal(w.Env, w.Topology, b.ID) {
			return &b, nil
		}
	}
	return nil, nil
}

func (w *Worker) count(page object.Expired) {
	for _, c := range []struct {
		what string
		n    int64
	}{{"object", page.Objects}, {"version", page.Versions}, {"upload", page.Uploads}} {
		if c.n > 0 {
			w.Env.Count("lifecycle_expired_total", float64(c.n), "kind", c.what)
		}
	}
}

func (w *Worker) load() error {
	return w.KV.View(func(r kv.Reader) (err error) {
		if raw := r.Get(keyPlace); raw != nil {
			w.at, err = codec.Load[place](raw, kindPlace)
		}
		return err
	})
}

func (w *Worker) save(ctx context.Context) error {
	raw, err := codec.Seal(kindPlace, 1, w.at)
	if err != nil {
		return err
	}
	return w.KV.Update(ctx, func(tx kv.Writer) error { tx.Put(keyPlace, raw); return nil })
}

// CheckRecord checks the record of this package. known is false for records of other packages.
func CheckRecord(key, value []byte) (known bool, err error) {
	if !bytes.Equal(key, keyPlace) {
		return false, nil
	}
	_, err = codec.Load[place](value, kindPlace)
	return true, err
}

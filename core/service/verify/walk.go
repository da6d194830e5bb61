package verify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/service/assignment"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

const (
	// spotTime is the time after which a spot check begins no other round.
	spotTime = 45 * time.Second
	// settleTime is the least age of an object when it is read: its last copy comes after the answer.
	settleTime = 2 * time.Second
	// A listing that fails is tried again after listPause, up to spotTries or fullTries times.
	listPause            = 2 * time.Second
	spotTries, fullTries = 3, 30
	// keyTimeout bounds the search for a random key.
	keyTimeout = 5 * time.Second
)

// marker is a place in the listing of a bucket's versions.
type marker struct{ Key, Version string }

// target is a bucket to verify.
type target struct {
	ID   bucket.BucketID
	Name string
}

// progress is what a full verification needs to go on after a restart.
type progress struct {
	Report  *Report
	At      target // buckets are walked in the order of their names
	After   marker // of the last object that is counted
	Counted int64  // bytes of the objects up to there
	Total   int64  // objects, as estimated at the beginning
}

// walk is one verification. It belongs to the task of its job.
type walk struct {
	*Verifier
	progress
	rest []target // the buckets after At
	page []*pending
	next *marker // of the next page; nil: the bucket has none
	// tries counts the listings that failed in a row.
	tries int

	// A spot check walks a bucket from behind the key start to its end, and then wraps around.
	spot           bool
	start          string
	wrapped        bool
	end, bucketEnd time.Duration // by Env.Now
}

// step does the next small part of the work, and reports whether there is more.
func (w *walk) step(ctx context.Context) (more bool, err error) {
	w.leaveIfLate(w.end)
	switch {
	case len(w.page) > 0:
		if err := w.round(ctx); err != nil {
			return true, err
		}
		w.countDone()
		w.leaveIfLate(w.bucketEnd)
	case w.next != nil:
		err = w.list(ctx)
	case len(w.rest) == 0:
		return false, nil
	case w.spot && w.Env.Now() >= w.end:
		w.Report.Sample, w.rest = true, nil
	default:
		w.enterBucket(ctx)
	}
	return true, err
}

// enterBucket begins with the next bucket. In a spot check, that gets an equal share of the time left.
func (w *walk) enterBucket(ctx context.Context) {
	w.At, w.After, w.start, w.wrapped, w.tries = w.rest[0], marker{}, "", false, 0
	if w.spot {
		w.start = w.randomKey(ctx)
		w.bucketEnd = w.Env.Now() + (w.end-w.Env.Now())/time.Duration(len(w.rest))
	}
	w.rest, w.next = w.rest[1:], &marker{Key: w.start}
	w.Report.Buckets++
}

// randomKey returns the key of a random object of the bucket. It is empty if no replica tells one.
func (w *walk) randomKey(ctx context.Context) string {
	node, err := assignment.Node(w.Cluster, w.At.ID)
	if err != nil {
		return ""
	}
	ctx, cancel := w.Env.WithTimeout(ctx, keyTimeout)
	defer cancel()
	resp, err := methodKey.Call(ctx, w.Endpoint, node, &keyRequest{w.At.ID, w.Env.Rand("verify").Uint64()})
	if err != nil {
		w.Env.Warn("a spot check begins at the first key, not at a random one",
			"bucket", w.At.Name, "err", err)
		return ""
	}
	return string(resp.Key)
}

// leaveIfLate ends the bucket of a spot check after a time. Objects that are partly read count by that part.
func (w *walk) leaveIfLate(end time.Duration) {
	if !w.spot || w.Env.Now() < end || len(w.page) == 0 && w.next == nil {
		return
	}
	for _, o := range w.page {
		if o.done || o.From > 0 {
			w.count(o)
		}
	}
	w.Report.Sample, w.page, w.next = true, nil, nil
}

// list reads the next page of the bucket.
func (w *walk) list(ctx context.Context) error {
	page, err := w.Objects.ListVersions(ctx, w.At.ID, object.VersionsQuery{KeyMarker: w.next.Key,
		VersionMarker: w.next.Version, Max: objectsMax})
	if err != nil {
		return w.listFailed(ctx, err)
	}
	w.next, w.tries = nil, 0
	var wait time.Duration
	for _, v := range page.Versions {
		if w.wrapped && string(v.Key) > w.start {
			page.Truncated = false
			break
		}
		if v.Marker {
			continue
		}
		o := &pending{least: Redundancy{w.Report.Wanted, w.Report.Wanted}, Inspection: object.Inspection{
			Key: v.Key, Version: v.Version, ID: v.ID, Modified: v.Modified.UnixMilli(), Latest: v.Latest}}
		if v.Size > object.InlineMax {
			o.blocks = int((v.Size + block.SizeMax - 1) / block.SizeMax)
		}
		w.page, wait = append(w.page, o), max(wait, settleTime-w.Env.Wall().Sub(v.Modified))
	}
	if page.Truncated {
		w.next = &marker{page.NextKey, page.NextVersion}
	} else if w.start != "" && !w.wrapped {
		w.next, w.wrapped = &marker{}, true
	}
	return w.Env.Sleep(ctx, min(wait, settleTime))
}

// listFailed waits for the next try, or reports the bucket as unlisted.
func (w *walk) listFailed(ctx context.Context, cause error) error {
	w.tries++
	last := w.tries >= fullTries || w.spot && (w.tries >= spotTries || w.Env.Now()+listPause >= w.bucketEnd)
	if !last || ctx.Err() != nil {
		return w.Env.Sleep(ctx, listPause)
	}
	if w.Report.Unlisted++; w.Report.Unlisted <= namedMax {
		text := fmt.Sprintf("bucket %s: %.500v", w.At.Name, cause)
		w.Report.Errors = append(w.Report.Errors, strings.ToValidUTF8(text, "?"))
	}
	w.next = nil
	return nil
}

// countDone counts the objects at the beginning of the page that are done.
func (w *walk) countDone() {
	for ; len(w.page) > 0 && w.page[0].done; w.page = w.page[1:] {
		w.count(w.page[0])
	}
}

func (w *walk) count(o *pending) {
	w.Counted += o.bytes
	if w.After = (marker{string(o.Key), o.Version}); o.changed {
		w.Report.Changed++
		return
	}
	found := Object{Bucket: w.At.Name, Key: string(o.Key), Redundancy: o.least}
	if o.Version != object.NullVersion {
		found.Version = o.Version
	}
	w.Report.add(found)
}

// findBuckets finds the buckets that are still to be verified.
func (w *walk) findBuckets() error {
	all, err := w.Buckets.All()
	for _, b := range all {
		if b.Name > w.At.Name && (w.Report.Bucket == "" || b.Name == w.Report.Bucket) {
			w.rest = append(w.rest, target{b.ID, b.Name})
		}
	}
	if w.spot && len(w.rest) > 0 {
		first := w.Env.Rand("verify").IntN(len(w.rest))
		w.rest = slices.Concat(w.rest[first:], w.rest[:first])
	}
	return err
}

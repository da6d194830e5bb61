package expiration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/rt"
	"granary/core/service/bucketworker"
	"granary/core/store/bucket"
)

// scanRequest is a scan of one bucket that an operator has requested.
type scanRequest struct {
	bucket string
	next   []byte // start of the next page; nil for the first
}

// NodeFor returns the node that applies the lifecycle rules of a bucket.
//
// Errors: bucketworker.ErrUnassigned.
func (w *Worker) NodeFor(b bucket.BucketID) (rt.NodeID, error) {
	return bucketworker.NodeForBucket(w.Topology, b)
}

// RequestScan makes the job scan the named bucket from its start, ahead of the daily pass. This node must be a
// replica of the bucket. The request ends at the first error or when the node stops, and the daily pass does the
// rest. It is safe for concurrent use.
func (w *Worker) RequestScan(name string) {
	w.lock.Lock()
	isWaiting := func(r scanRequest) bool { return r.bucket == name }
	w.requested = append(slices.DeleteFunc(w.requested, isWaiting), scanRequest{bucket: name})
	w.lock.Unlock()
	w.job.Wake()
}

// scanRequestedPage processes the next page of the oldest requested scan, and reports whether there was one.
func (w *Worker) scanRequestedPage(ctx context.Context) (worked bool, err error) {
	w.lock.Lock()
	if len(w.requested) == 0 {
		w.lock.Unlock()
		return false, nil
	}
	r := w.requested[0]
	w.requested = w.requested[1:]
	w.lock.Unlock()

	b, err := w.Buckets.ByNameFromQuorum(ctx, r.bucket)
	if errors.Is(err, bucket.ErrNoSuchBucket) {
		return true, nil
	}
	if err == nil {
		err = w.CheckResumed() // a pause may have begun during the lookup
	}
	if err == nil {
		r.next, err = w.scanPage(ctx, &b, r.next)
	}
	if errors.Is(err, errRulesChanged) {
		w.RequestScan(r.bucket)
		return true, nil
	}
	if err != nil {
		w.lastErr = fmt.Errorf("bucket %q: %w", r.bucket, err)
		delete(w.done, b.ID) // the next poll tries again
		return true, w.lastErr
	}
	w.lock.Lock()
	defer w.lock.Unlock()
	if r.next == nil {
		w.job.AddDone(1)
	} else if !slices.ContainsFunc(w.requested, func(o scanRequest) bool { return o.bucket == r.bucket }) {
		w.requested = append(w.requested, r)
	}
	return true, nil
}

// scanPage applies the rules to the page of a bucket that starts at from, and returns the start of the next page.
func (w *Worker) scanPage(ctx context.Context, b *bucket.Bucket, from []byte) (next []byte, err error) {
	began := w.Env.Now()
	page, err := w.Objects.ExpirePage(ctx, b, w.Env.Wall(), from)
	w.recordMetrics(page)
	return page.Next, cmp.Or(err, w.restAfterPage(ctx, page, began))
}

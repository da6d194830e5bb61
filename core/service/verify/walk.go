package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/service/assignment"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/inspect"
	"granary/core/store/table/replica"
)

const (
	// spotCheckTime is the time after which a spot check, a time-limited sample verification, starts no
	// further batch.
	spotCheckTime = 45 * time.Second
	// settleTime is the minimum age of an object when it is verified, because its last copy is written after
	// the client's response.
	settleTime = 2 * time.Second
	// A failed listing is retried after listRetryDelay, for up to spotTries or fullTries attempts.
	listRetryDelay       = 2 * time.Second
	spotTries, fullTries = 3, 30
	// keyTimeout is the timeout for fetching a random start key.
	keyTimeout = 5 * time.Second
)

// listMarker is a position in a bucket's version listing.
type listMarker struct {
	Key     string `json:"key"`
	Version string `json:"version"`
}

// bucketRef identifies a bucket to verify.
type bucketRef struct {
	ID   bucket.BucketID `json:"id"`
	Name string          `json:"name"`
}

// savedProgress is the persistent state from which a full verification resumes after a restart.
type savedProgress struct {
	Report  *Report    `json:"report"`
	At      bucketRef  `json:"bucket"`        // current bucket; buckets are verified in name order
	After   listMarker `json:"after"`         // the last object added to the report
	Counted int64      `json:"counted_bytes"` // bytes of the objects up to and including After
	Total   int64      `json:"total_objects"` // number of objects, as estimated at the start
	// NextItem is the first K2V item of the current bucket that has not been added to the report.
	NextItem itemMarker `json:"next_item"`
}

// verification is the state of one full verification or spot check. Only its job's task uses it.
type verification struct {
	*Verifier
	savedProgress
	remaining []bucketRef // buckets to verify after At
	page      []*pendingObject
	next      *listMarker // start of the next page; nil if the bucket has no more pages
	// tries counts consecutive failed listings.
	tries    int
	unlisted bool // the current bucket has been reported as unlisted
	items    itemScan
	// result, if not nil, collects the page of ScanUnreadable.
	result *UnreadablePage

	// A spot check scans a bucket from just after the key start to its end, and then wraps around.
	spot                     bool
	start                    string
	wrapped                  bool
	deadline, bucketDeadline time.Duration // on the Env.Now clock
}

// advance verifies one batch, lists one page or moves to the next bucket, and reports whether more work
// remains. A bucket's objects and K2V items take turns, so that a spot check samples both.
func (w *verification) advance(ctx context.Context) (more bool, err error) {
	w.stopBucketAfterDeadline(w.deadline)
	itemsNext := w.items.pending && (w.items.turn && w.tries == 0 || !w.hasPendingObjects())
	w.items.turn = !itemsNext && w.hasPendingObjects()
	switch {
	case itemsNext:
		err = w.verifyNextItems(ctx)
		if w.items.pending {
			w.stopBucketAfterDeadline(w.bucketDeadline)
		}
	case len(w.page) > 0:
		if err := w.verifyNextBatch(ctx); err != nil {
			return true, err
		}
		w.addFinishedToReport()
		w.stopBucketAfterDeadline(w.bucketDeadline)
	case w.next != nil:
		err = w.listNextPage(ctx)
	case len(w.remaining) == 0:
		return false, nil
	case w.spot && w.Env.Now() >= w.deadline:
		w.Report.Sample, w.remaining = true, nil
	default:
		w.startNextBucket(ctx)
	}
	return true, err
}

func (w *verification) hasPendingObjects() bool { return len(w.page) > 0 || w.next != nil }

// startNextBucket moves on to the next bucket. A spot check gives it an equal share of the remaining time.
func (w *verification) startNextBucket(ctx context.Context) {
	w.At, w.After, w.start, w.wrapped, w.tries = w.remaining[0], listMarker{}, "", false, 0
	w.NextItem, w.items, w.unlisted = itemMarker{}, itemScan{pending: true}, false
	if w.spot {
		w.start = w.randomKey(ctx)
		w.bucketDeadline = w.Env.Now() + (w.deadline-w.Env.Now())/time.Duration(len(w.remaining))
	}
	w.remaining, w.next = w.remaining[1:], &listMarker{Key: w.start}
	w.Report.Buckets++
}

// randomKey returns the key of a random object in the current bucket, or "" if no replica provides one.
func (w *verification) randomKey(ctx context.Context) string {
	node, err := assignment.NodeForBucket(w.Cluster, w.At.ID)
	if err != nil {
		return ""
	}
	ctx, cancel := w.Env.WithTimeout(ctx, keyTimeout)
	defer cancel()
	resp, err := methodRandomKey.Call(ctx, w.Endpoint, node, &randomKeyRequest{w.At.ID, w.Env.Rand("verify").Uint64()})
	if err != nil {
		w.Env.Warn("failed to pick a random key: the spot check starts at the first key",
			"bucket", w.At.Name, "err", err)
		return ""
	}
	return string(resp.Key)
}

// stopBucketAfterDeadline stops a spot check's scan of the current bucket once the deadline has passed. A partly
// verified object is reported based on the verified part.
func (w *verification) stopBucketAfterDeadline(deadline time.Duration) {
	if !w.spot || w.Env.Now() < deadline || !w.hasPendingObjects() && !w.items.pending {
		return
	}
	for _, o := range w.page {
		if o.done || o.From > 0 {
			w.addObjectToReport(o)
		}
	}
	w.Report.Sample, w.page, w.next, w.items.pending = true, nil, nil, false
}

// listNextPage lists the next page of the current bucket's versions, and waits until they are settleTime old.
func (w *verification) listNextPage(ctx context.Context) error {
	page, err := w.Objects.ListVersions(ctx, w.At.ID, object.VersionsQuery{KeyMarker: w.next.Key,
		VersionMarker: w.next.Version, Max: roundObjectsMax})
	if err != nil {
		return w.handleListError(ctx, err)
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
		o := &pendingObject{redundancy: Redundancy{Copies: w.Report.Replicas, Zones: w.Report.Replicas},
			Request: inspect.Request{
				Key: v.Key, Version: v.Version, ID: v.ID, Modified: v.Written.UnixMilli(), Latest: v.Latest}}
		if v.Size > object.InlineMax {
			o.blocks = int((v.Size + block.SizeMax - 1) / block.SizeMax)
		}
		w.page, wait = append(w.page, o), max(wait, settleTime-w.Env.Wall().Sub(v.Written))
	}

	if page.Truncated {
		w.next = &listMarker{page.NextKey, page.NextVersion}
	} else if w.start != "" && !w.wrapped {
		w.next, w.wrapped = &listMarker{}, true
	}
	return w.Env.Sleep(ctx, min(wait, settleTime))
}

// handleListError waits before the next listing attempt or, after the last attempt, reports the bucket as
// unlisted.
func (w *verification) handleListError(ctx context.Context, cause error) error {
	if w.tries++; !w.isLastTry(w.tries) && !errors.Is(cause, replica.ErrLost) || ctx.Err() != nil {
		return w.Env.Sleep(ctx, listRetryDelay)
	}
	w.reportUnlisted(cause)
	w.next, w.items.pending = nil, false // the K2V index has the same replicas as the objects
	return nil
}

// isLastTry reports whether a listing that has failed the given number of times must be given up.
func (w *verification) isLastTry(tries int) bool {
	return tries >= fullTries || w.result != nil ||
		w.spot && (tries >= spotTries || w.Env.Now()+listRetryDelay >= w.bucketDeadline)
}

// reportUnlisted records that the current bucket could not be listed completely, unless that is known already.
func (w *verification) reportUnlisted(cause error) {
	if w.unlisted {
		return
	}
	if w.unlisted = true; w.result != nil {
		w.result.Unlisted = append(w.result.Unlisted, UnlistedBucket{w.At.Name, cause})
	}
	if w.Report.Unlisted++; w.Report.Unlisted <= reportExamplesMax {
		text := fmt.Sprintf("bucket %s: %.500v", w.At.Name, cause)
		w.Report.Errors = append(w.Report.Errors, strings.ToValidUTF8(text, "?"))
	}
}

// addFinishedToReport adds the finished objects at the start of the page to the report.
func (w *verification) addFinishedToReport() {
	for ; len(w.page) > 0 && w.page[0].done; w.page = w.page[1:] {
		w.addObjectToReport(w.page[0])
	}
}

func (w *verification) addObjectToReport(o *pendingObject) {
	w.Counted += o.bytes
	if w.result != nil && o.firstLoss != nil && !o.changed {
		w.result.Objects = append(w.result.Objects, *o.firstLoss)
	}
	if w.After = (listMarker{string(o.Key), o.Version}); o.changed {
		w.Report.Changed++
		return
	}
	found := ObjectRedundancy{Bucket: w.At.Name, Key: string(o.Key), Redundancy: o.redundancy}
	if o.Version != object.NullVersion {
		found.Version = o.Version
	}
	w.Report.addObject(found)
}

// collectRemainingBuckets collects the buckets that remain to be verified. A spot check starts at a random one.
func (w *verification) collectRemainingBuckets() error {
	var q bucket.SearchQuery
	if w.Report.Bucket != "" {
		q = bucket.SearchQuery{From: w.Report.Bucket, Limit: 1}
	}
	all, err := w.Buckets.Search(q)
	for _, b := range all {
		if b.Name > w.At.Name && (w.Report.Bucket == "" || b.Name == w.Report.Bucket) {
			w.remaining = append(w.remaining, bucketRef{b.ID, b.Name})
		}
	}
	if w.spot && len(w.remaining) > 0 {
		first := w.Env.Rand("verify").IntN(len(w.remaining))
		w.remaining = slices.Concat(w.remaining[first:], w.remaining[:first])
	}
	return err
}

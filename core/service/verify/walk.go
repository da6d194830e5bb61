package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/service/bucketworker"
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
	// TotalBytes is the size of the objects, as estimated at the start, or 0 if it is unknown.
	TotalBytes int64 `json:"total_bytes,omitempty"`
	// Partial describes the object that follows After, if its verification has begun.
	Partial *partialObject `json:"partial,omitempty"`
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
	// resumedBytes is the part of Report.Bytes that was taken from Partial instead of being read.
	resumedBytes int64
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
func (vf *verification) advance(ctx context.Context) (more bool, err error) {
	vf.stopBucketAfterDeadline(vf.deadline)
	itemsNext := vf.items.pending && ((vf.items.turn && vf.tries == 0) || !vf.hasPendingObjects())
	vf.items.turn = !itemsNext && vf.hasPendingObjects()
	switch {
	case itemsNext:
		err = vf.verifyNextItems(ctx)
		if vf.items.pending {
			vf.stopBucketAfterDeadline(vf.bucketDeadline)
		}
	case len(vf.page) > 0:
		if err := vf.verifyNextBatch(ctx); err != nil {
			return true, err
		}
		vf.addFinishedToReport()
		vf.recordPartialObject()
		vf.stopBucketAfterDeadline(vf.bucketDeadline)
	case vf.next != nil:
		err = vf.listNextPage(ctx)
	case len(vf.remaining) == 0:
		return false, nil
	case vf.spot && vf.Env.Now() >= vf.deadline:
		vf.Report.Sample, vf.remaining = true, nil
	default:
		vf.startNextBucket(ctx)
	}
	return true, err
}

func (vf *verification) hasPendingObjects() bool { return len(vf.page) > 0 || vf.next != nil }

// startNextBucket moves on to the next bucket. A spot check gives it an equal share of the remaining time.
func (vf *verification) startNextBucket(ctx context.Context) {
	vf.At = vf.remaining[0]
	vf.After = listMarker{}
	vf.start = ""
	vf.wrapped = false
	vf.tries = 0
	vf.NextItem = itemMarker{}
	vf.items = itemScan{pending: true}
	vf.unlisted = false
	if vf.spot {
		vf.start = vf.randomKey(ctx)
		vf.bucketDeadline = vf.Env.Now() + (vf.deadline-vf.Env.Now())/time.Duration(len(vf.remaining))
	}
	vf.remaining, vf.next = vf.remaining[1:], &listMarker{Key: vf.start}
	vf.Report.Buckets++
}

// randomKey returns the key of a random object in the current bucket, or "" if no replica provides one.
func (vf *verification) randomKey(ctx context.Context) string {
	node, err := bucketworker.NodeForBucket(vf.Cluster, vf.At.ID)
	if err != nil {
		return ""
	}
	ctx, cancel := vf.Endpoint.WithTimeout(ctx, keyTimeout, node)
	defer cancel()
	resp, err := methodRandomKey.Call(ctx, vf.Endpoint, node,
		&randomKeyRequest{vf.At.ID, vf.Env.Rand("verify").Uint64()})
	if err != nil {
		vf.Env.Warn("failed to pick a random key: the spot check starts at the first key",
			"bucket", vf.At.Name, "err", err)
		return ""
	}
	return string(resp.Key)
}

// stopBucketAfterDeadline stops a spot check's scan of the current bucket once the deadline has passed. A partly
// verified object is reported based on the verified part.
func (vf *verification) stopBucketAfterDeadline(deadline time.Duration) {
	if !vf.spot || vf.Env.Now() < deadline || (!vf.hasPendingObjects() && !vf.items.pending) {
		return
	}
	for _, o := range vf.page {
		if o.done || o.From > 0 {
			vf.addObjectToReport(o)
		}
	}
	vf.Report.Sample = true
	vf.page = nil
	vf.next = nil
	vf.items.pending = false
}

// listNextPage lists the next page of the current bucket's versions, and waits until they are settleTime old.
func (vf *verification) listNextPage(ctx context.Context) error {
	page, err := vf.Objects.Lister().ListVersions(ctx, vf.At.ID, object.VersionsQuery{
		KeyMarker:     vf.next.Key,
		VersionMarker: vf.next.Version,
		Max:           vf.Env.BatchLimit("verify: objects per batch", roundObjectsMax),
	})
	if err != nil {
		return vf.handleListError(ctx, err)
	}

	vf.next, vf.tries = nil, 0
	var wait time.Duration
	for _, v := range page.Versions {
		if vf.wrapped && string(v.Key) > vf.start {
			page.Truncated = false
			break
		}
		if v.Marker {
			continue
		}
		o := &pendingObject{
			redundancy: Redundancy{Copies: vf.Report.Replicas, Zones: vf.Report.Replicas},
			Request: inspect.Request{
				Key:      v.Key,
				Version:  v.Version,
				ID:       v.ID,
				Modified: v.Written.UnixMilli(),
				Latest:   v.Latest,
			},
		}
		if v.Size > object.InlineMax {
			o.blocks = int((v.Size + block.SizeMax - 1) / block.SizeMax)
		}
		vf.resumePartialObject(o)
		vf.page, wait = append(vf.page, o), max(wait, settleTime-vf.Env.Wall().Sub(v.Written))
	}

	if page.Truncated {
		vf.next = &listMarker{page.NextKey, page.NextVersion}
	} else if vf.start != "" && !vf.wrapped {
		vf.next, vf.wrapped = &listMarker{}, true
	}
	return vf.Env.Sleep(ctx, min(wait, settleTime))
}

// handleListError waits before the next listing attempt or, after the last attempt, reports the bucket as
// unlisted.
func (vf *verification) handleListError(ctx context.Context, cause error) error {
	vf.tries++
	if (!vf.isLastTry(vf.tries) && !errors.Is(cause, replica.ErrLost)) || ctx.Err() != nil {
		return vf.Env.Sleep(ctx, listRetryDelay)
	}
	vf.reportUnlisted(cause)
	vf.next, vf.items.pending = nil, false // the K2V index has the same replicas as the objects
	return nil
}

// isLastTry reports whether a listing that has failed the given number of times must be given up.
func (vf *verification) isLastTry(tries int) bool {
	return tries >= fullTries || vf.result != nil ||
		(vf.spot && (tries >= spotTries || vf.Env.Now()+listRetryDelay >= vf.bucketDeadline))
}

// reportUnlisted records that the current bucket could not be listed completely, unless that is known already.
func (vf *verification) reportUnlisted(cause error) {
	if vf.unlisted {
		return
	}
	vf.unlisted = true
	if vf.result != nil {
		vf.result.Unlisted = append(vf.result.Unlisted, UnlistedBucket{vf.At.Name, cause})
	}
	vf.Report.Unlisted++
	if vf.Report.Unlisted <= reportExamplesMax {
		text := fmt.Sprintf("bucket %s: %.500v", vf.At.Name, cause)
		vf.Report.Errors = append(vf.Report.Errors, strings.ToValidUTF8(text, "?"))
	}
}

// addFinishedToReport adds the finished objects at the start of the page to the report.
func (vf *verification) addFinishedToReport() {
	for ; len(vf.page) > 0 && vf.page[0].done; vf.page = vf.page[1:] {
		vf.addObjectToReport(vf.page[0])
	}
}

func (vf *verification) addObjectToReport(o *pendingObject) {
	vf.Counted += o.bytes
	if vf.result != nil && o.firstLoss != nil && !o.changed {
		vf.result.Objects = append(vf.result.Objects, *o.firstLoss)
	}
	vf.After = (listMarker{string(o.Key), o.Version})
	if o.changed {
		vf.Report.Changed++
		return
	}
	if o.firstLoss != nil && !o.firstLoss.Unanswered {
		suspect := object.SuspectedLoss{Bucket: vf.At.ID, Key: o.Key, Version: o.Version, ID: o.ID}
		if o.firstLoss.Block != nil {
			suspect.Block = *o.firstLoss.Block
		}
		vf.OnSuspectedLoss(suspect)
	}

	found := ObjectRedundancy{Bucket: vf.At.Name, Key: string(o.Key), Redundancy: o.redundancy}
	if o.Version != object.NullVersion {
		found.Version = o.Version
	}
	vf.Report.addObject(found)
	if o.outdated {
		vf.Report.addOutdated(ObjectName{Bucket: found.Bucket, Key: found.Key})
	}
}

// collectRemainingBuckets collects the buckets that remain to be verified. A spot check starts at a random one.
func (vf *verification) collectRemainingBuckets() error {
	var q bucket.SearchQuery
	if vf.Report.Bucket != "" {
		q = bucket.SearchQuery{From: vf.Report.Bucket, Limit: 1}
	}
	all, err := vf.Buckets.Search(q)
	for _, b := range all {
		if b.Name > vf.At.Name && (vf.Report.Bucket == "" || b.Name == vf.Report.Bucket) {
			vf.remaining = append(vf.remaining, bucketRef{b.ID, b.Name})
		}
	}
	if vf.spot && len(vf.remaining) > 0 {
		first := vf.Env.Rand("verify").IntN(len(vf.remaining))
		vf.remaining = slices.Concat(vf.remaining[first:], vf.remaining[:first])
	}
	return err
}

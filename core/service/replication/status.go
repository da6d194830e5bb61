package replication

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/bucketworker"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
)

// pendingKeysMax is the maximum number of pending keys listed in a Status.
const pendingKeysMax = 10

// Status reports the backlog and errors of a bucket's replication.
type Status struct {
	Backlog int64 `cbor:"1,keyasint,omitempty"` // number of changes not yet replicated
	// Since is the time of the oldest pending change, in ms since the Unix epoch, or 0 if there is none.
	Since   int64        `cbor:"2,keyasint,omitempty"`
	Pending []PendingKey `cbor:"3,keyasint,omitempty"` // the keys of the oldest pending changes
	// Backfilling is set until every key that existed when replication began has been queued. Backfilled
	// counts the keys queued so far.
	Backfilling bool   `cbor:"4,keyasint,omitempty"`
	Backfilled  int64  `cbor:"5,keyasint,omitempty"`
	Failed      int    `cbor:"6,keyasint,omitempty"` // keys that failed to replicate and will be retried
	Error       string `cbor:"7,keyasint,omitempty"` // error that blocks the whole bucket
	// Unsupported lists the features that the destination does not preserve: "versions", "locks", "tags",
	// "dates", "user metadata" or the name of a standard header.
	Unsupported []string   `cbor:"8,keyasint,omitempty"`
	Items       ItemStatus `cbor:"9,keyasint,omitzero"`
}

// PendingKey is a key whose current state has not been replicated yet.
type PendingKey struct {
	Key   object.Key `cbor:"1,keyasint"`
	Since int64      `cbor:"2,keyasint"`
	Error string     `cbor:"3,keyasint,omitempty"` // error of the last attempt; empty if the key has not been attempted
}

type statusRequest struct {
	Bucket bucket.BucketID `cbor:"1,keyasint"`
}

// methodStatus asks the node that replicates a bucket for its replication status.
var methodStatus = rpc.NewMethod[statusRequest, Status]("replication.status", rpc.Meta)

// Status returns the replication status of a bucket. It may be called on any node.
//
// Errors: no in-sync replica is reachable, or the call to the replicating node failed.
func (w *Worker) Status(ctx context.Context, b bucket.BucketID) (Status, error) {
	node, err := bucketworker.NodeForBucket(w.Topology, b)
	if err != nil {
		return Status{}, err
	}
	s, err := methodStatus.Call(ctx, w.Endpoint, node, &statusRequest{b})
	if err != nil {
		return Status{}, err
	}
	return *s, nil
}

func (w *Worker) handleStatus(ctx context.Context, _ rt.NodeID, q *statusRequest) (*Status, error) {
	s := &Status{}
	if c := w.replicatorFor(q.Bucket); c != nil {
		c.refreshItemStatus(ctx)
		s = c.localStatus()
	}

	hasFeed, err := w.isChangeFeedEnabled(q.Bucket)
	if err != nil {
		return nil, err
	}

	s.Backfilling = s.Backfilling || !hasFeed // the backfill has not started yet
	if s.Backlog, err = w.Changes.ChangeBacklog(ctx, q.Bucket, bucket.Replicator); err != nil {
		return nil, err
	}

	page, _, err := w.Changes.ListChanges(ctx, q.Bucket, bucket.Replicator, nil)
	if err != nil {
		return nil, err
	}

	seen := map[object.Key]bool{}
	for _, change := range page {
		if s.Since == 0 {
			s.Since = change.At.UnixMilli()
		}
		if change.Kind == model.BackfillCursor || seen[change.Key] || len(s.Pending) == pendingKeysMax {
			continue
		}
		seen[change.Key] = true
		pending := PendingKey{Key: change.Key, Since: change.At.UnixMilli()}
		if c := w.replicatorFor(q.Bucket); c != nil {
			pending.Error = c.changeError(change)
		}
		s.Pending = append(s.Pending, pending)
	}
	return s, nil
}

// localStatus returns the part of the Status that the replicator holds in memory.
func (br *bucketReplicator) localStatus() *Status {
	br.lock.Lock()
	defer br.lock.Unlock()
	s := &Status{Backfilling: br.backfilling, Backfilled: br.backfilled, Failed: len(br.failed), Items: br.items}
	if br.err != nil {
		s.Error = br.err.Error()
	} else if len(br.failed) >= failedKeysMax {
		s.Error = fmt.Sprintf("no other keys are attempted while %d keys have failed: correct the cause, or delete "+
			"those objects", failedKeysMax)
	}

	if br.dest != nil {
		if br.b.Versioning != bucket.Unversioned && !br.dest.versions {
			s.Unsupported = append(s.Unsupported, "versions")
		}
		if br.b.ObjectLock != nil && !br.dest.locks {
			s.Unsupported = append(s.Unsupported, "locks")
		}
		s.Unsupported = append(s.Unsupported, br.dest.listOmitted()...)
	}
	return s
}

// changeError returns the last error of a change's key, or else the reason why the change is postponed, or "".
func (br *bucketReplicator) changeError(change changefeed.Change) string {
	br.lock.Lock()
	defer br.lock.Unlock()
	if f := cmp.Or(br.failed[change.Key], br.postponed[string(change.Position)]); f != nil {
		return f.err.Error()
	}
	return ""
}

// updateLagMetrics exports the backlog and lag metrics. page must be the first page of the change feed.
func (br *bucketReplicator) updateLagMetrics(ctx context.Context, page []changefeed.Change, more bool) error {
	waiting, lag := int64(len(page)), time.Duration(0)
	var oldest time.Time
	if len(page) > 0 {
		oldest, lag = page[0].At, max(0, br.w.Env.Wall().Sub(page[0].At))
	}
	br.lock.Lock()
	br.oldest = oldest
	br.lock.Unlock()
	br.w.markActive(br)
	if more {
		var err error
		if waiting, err = br.w.Changes.ChangeBacklog(ctx, br.id, bucket.Replicator); err != nil {
			return err
		}
	}
	br.setGauges(waiting, lag)
	br.changesLeft.Store(waiting + br.countUnqueuedKeys())
	return nil
}

// countUnqueuedKeys estimates the number of keys that the backfill has yet to add to the change feed.
func (br *bucketReplicator) countUnqueuedKeys() int64 {
	status := br.localStatus()
	if !status.Backfilling {
		return 0
	}
	usage, _, _ := br.w.Objects.LocalUsage(br.id) // zero after an error, which the backfill itself reports
	return max(usage.Objects-status.Backfilled, 0)
}

// refreshLag updates the lag while no changes are being processed. If the feed cannot be read, the last known lag
// keeps growing.
func (br *bucketReplicator) refreshLag(ctx context.Context) {
	if page, next, err := br.w.Changes.ListChanges(ctx, br.id, bucket.Replicator, nil); err == nil {
		_ = br.updateLagMetrics(ctx, page, next != nil)
	}
}

// methodLags asks a node for the buckets whose replication is behind or has stopped.
var methodLags = rpc.NewMethod[bucketworker.LagRequest, bucketworker.LagReport]("replication.lags", rpc.Meta)

func (w *Worker) handleLags(context.Context, rt.NodeID, *bucketworker.LagRequest) (*bucketworker.LagReport, error) {
	report := &bucketworker.LagReport{}
	for _, c := range w.listActive() {
		c.lock.Lock()
		lag := bucketworker.Lag{Bucket: c.name, Consumer: "replication", Stopped: c.err != nil}
		if !c.oldest.IsZero() {
			lag.Age = w.Env.Wall().Sub(c.oldest)
		}
		if !c.itemsSince.IsZero() {
			lag.Age = max(lag.Age, w.Env.Wall().Sub(c.itemsSince))
		}
		if c.dest != nil {
			lag.Omitted = c.dest.listUnexpectedOmissions()
		}
		c.lock.Unlock()
		if lag.Stopped || len(lag.Omitted) > 0 || lag.Age >= bucketworker.LagThreshold {
			report.Lags = append(report.Lags, lag)
		}
	}
	return report, nil
}

// Lags returns the buckets whose replication on the given nodes is behind, has stopped or omits data.
//
// Cost: one call to each node.
func (w *Worker) Lags(ctx context.Context, nodes []rt.NodeID) []bucketworker.Lag {
	return bucketworker.CollectLags(ctx, w.Env, w.Endpoint, methodLags, nodes)
}

func (br *bucketReplicator) setGauges(waiting int64, lag time.Duration) {
	br.w.Env.Gauge("replication_pending_changes", float64(waiting), "bucket", br.name)
	br.w.Env.Gauge("replication_lag_seconds", lag.Seconds(), "bucket", br.name)
}

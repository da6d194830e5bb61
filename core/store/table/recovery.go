package table

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// ConditionalJob is the name of the job that recovers conditional writes abandoned by their coordinators.
const ConditionalJob = "conditional-writes"

const (
	// recoveryInterval is the mean time between scans for pending conditional writes. A write is recovered if
	// two consecutive scans find the same promised ballot.
	recoveryInterval = 5 * time.Second
	// pendingMax limits the number of pending conditional writes handled per scan or request.
	// recoveryConcurrency limits how many are recovered in parallel.
	pendingMax          = 1024
	recoveryConcurrency = 16
)

// recoveryJob completes conditional writes that were abandoned by their coordinators.
type recoveryJob struct {
	t    *Tables
	job  *job.Job
	seen map[string]replica.Ballot // promised ballot of each pending row in the previous scan
}

func newRecoveryJob(t *Tables, jobs *job.Registry) *recoveryJob {
	return &recoveryJob{t: t, job: jobs.NewJob(ConditionalJob, "conditional writes recovered")}
}

func (f *recoveryJob) nextInterval() time.Duration {
	return rt.Jitter(f.t.env.Rand("table/conditional"), recoveryInterval)
}

func (f *recoveryJob) recoverAbandonedWrites(ctx context.Context) error {
	now := map[string]replica.Ballot{}
	var stale []replica.RowQuery
	err := f.t.eachPending(rowkey.RangeOfPrefixes(0, 0xffff), func(row replica.RowQuery, a replica.Acceptor) bool {
		key := fmt.Sprintf("%d/%x/%x", row.Table, row.PK, row.Sort)
		if f.seen[key] == a.Promised {
			stale = append(stale, row)
		}
		now[key] = a.Promised
		return len(now) < pendingMax
	})
	f.seen = now
	if err != nil || len(stale) == 0 {
		return err
	}
	f.t.env.Sometimes("a conditional write was left open", true)
	f.job.BeginPass(int64(len(stale)))
	return f.t.resolvePendingRows(ctx, stale, func() { f.job.AddDone(1) })
}

// eachPending calls f for each local row in a key range that has a pending conditional write, until f returns
// false.
func (t *Tables) eachPending(in rowkey.Range, f func(replica.RowQuery, replica.Acceptor) bool) error {
	return t.store.View(func(r kv.Reader) error { return t.Registry().EachPending(r, in, f) })
}

// EachProposedRow calls f for each row of a table that this node has accepted as the proposal of a conditional
// write, and that may still be decided.
func EachProposedRow[T any](t *Tables, of replica.Table[T], f func(at replica.Address, v T)) (failed error) {
	err := t.eachPending(rowkey.RangeOfPrefixes(0, 0xffff), func(row replica.RowQuery, a replica.Acceptor) bool {
		if row.Table != of.ID() || a.Accepted == nil {
			return true
		}
		var v T
		if v, failed = of.Decode(a.Accepted.Rows[len(a.Accepted.Rows)-1].Value); failed == nil {
			f(replica.Address{PK: row.PK, Sort: row.Sort}, v)
		}
		return failed == nil
	})
	return errors.Join(err, failed)
}

// resolvePendingRows resolves the pending conditional writes of the given rows, calling done after each row.
func (t *Tables) resolvePendingRows(ctx context.Context, rows []replica.RowQuery, done func()) error {
	return rt.Each(ctx, t.env, "finish conditional write", recoveryConcurrency, len(rows),
		func(ctx context.Context, i int) error {
			ctx, cancel := t.env.WithTimeout(ctx, replica.WriteTimeout)
			defer cancel()
			d := &paxosClient{Tables: t, row: rows[i], subject: "row with a pending conditional write",
				countsUnsynced: t.pastInitialLevel()}
			f, err := d.retryPreempted(ctx, d.resolvePending)
			if err == nil {
				f.Close()
				done()
			}
			return err
		})
}

type resolvePendingRequest struct {
	Ranges []rowkey.Range              `cbor:"1,keyasint"`
	Source migration.SourceRequirement `cbor:"2,keyasint"` // migration state that the replica must be in
}

type resolvePendingResponse struct{}

// methodResolvePending asks a replica to resolve its pending conditional writes before the sender copies its rows.
var methodResolvePending = rpc.NewMethod[resolvePendingRequest, resolvePendingResponse]("table.resolve_pending",
	rpc.Bulk)

// errMorePending means that a replica has more pending conditional writes than one request can resolve.
var errMorePending = errors.New("more conditional writes are pending: retry the request")

func (t *Tables) handleResolvePending(ctx context.Context, _ rt.NodeID,
	req *resolvePendingRequest) (*resolvePendingResponse, error) {
	var rows []replica.RowQuery
	err := t.store.View(func(r kv.Reader) error {
		if err := migration.AdmitSyncSource(t.env, r, req.Source); err != nil {
			return err
		}
		for _, in := range req.Ranges {
			if err := t.Registry().EachPending(r, in, func(row replica.RowQuery, _ replica.Acceptor) bool {
				rows = append(rows, row)
				return len(rows) <= pendingMax
			}); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		err = t.resolvePendingRows(ctx, rows[:min(len(rows), pendingMax)], func() {})
	}
	if err == nil && len(rows) > pendingMax {
		err = errMorePending
	}
	return &resolvePendingResponse{}, err
}

// TakeOver copies the rows of the given key ranges from a peer, like repair.Repairer.TakeOver, after asking
// the peer to resolve its pending conditional writes. Paxos promises and accepted proposals need not be
// copied: their outcome is then stored in the rows, and a write quorum has promised a ballot above any that this
// node has forgotten.
//
// Errors: the same as Sync; *quorum.Error if a pending write cannot be resolved.
func (t *Tables) TakeOver(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range,
	source migration.SourceRequirement,
	pace repair.ThrottleFunc) (repair.SyncStats, error) {
	req := &resolvePendingRequest{Ranges: ranges, Source: source}
	if _, err := methodResolvePending.Call(ctx, t.endpoint, peer, req); err != nil {
		// With an even number of replicas, the peer may need this node's vote, and this node cannot confirm the
		// peer's state while it lacks a row that Learn omits, such as a tombstone below the purge mark. A copy brings
		// the row for the next attempt. It does not count as complete, so its own error does not matter.
		var done repair.SyncStats
		if errors.Is(err, rpc.ErrRemote) && slices.ContainsFunc(ranges, t.hasSmallerReadQuorum) {
			done, _ = t.Repairer.TakeOver(ctx, peer, ranges, source, pace)
		}
		return done, fmt.Errorf("resolve pending conditional writes: %w", err)
	}
	return t.Repairer.TakeOver(ctx, peer, ranges, source, pace)
}

// hasSmallerReadQuorum reports whether a read quorum of a partition's replicas may be too small for a write quorum.
func (t *Tables) hasSmallerReadQuorum(partition rowkey.Range) bool {
	first, _ := partition.Prefixes()
	view, err := t.topology.View(first)
	return err == nil && view.ReadSet().Read < view.ReadSet().Write
}

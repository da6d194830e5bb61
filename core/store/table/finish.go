package table

import (
	"context"
	"errors"
	"fmt"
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

// ConditionalJob is the name of the job that finishes conditional writes whose coordinators stopped.
const ConditionalJob = "conditional-writes"

const (
	// finishEvery is the mean time between two looks at the open rows. A row that is open in the same state
	// twice is finished.
	finishEvery = 5 * time.Second
	// openMax bounds the open rows that are finished together, and finishTasks the rows at a time.
	openMax     = 1024
	finishTasks = 16
)

// finisher is that job.
type finisher struct {
	t    *Tables
	job  *job.Job
	seen map[string]replica.Ballot // the promises of the last look
}

func newFinisher(t *Tables, jobs *job.Registry) *finisher {
	return &finisher{t: t, job: jobs.New(ConditionalJob, "rows whose conditional writes were finished")}
}

func (f *finisher) pause() time.Duration {
	return rt.Jitter(f.t.env.Rand("table/conditional"), finishEvery)
}

func (f *finisher) pass(ctx context.Context) error {
	now := map[string]replica.Ballot{}
	var stale []replica.RowQuery
	err := f.t.eachOpen(rowkey.Under(0, 0xffff), func(row replica.RowQuery, a replica.Acceptor) bool {
		key := fmt.Sprintf("%d/%x/%x", row.Table, row.PK, row.Sort)
		if f.seen[key] == a.Promised {
			stale = append(stale, row)
		}
		now[key] = a.Promised
		return len(now) < openMax
	})
	f.seen = now
	if err != nil || len(stale) == 0 {
		return err
	}
	f.t.env.Sometimes("a conditional write was left open", true)
	f.job.Begin(int64(len(stale)))
	return f.t.settleRows(ctx, stale, func() { f.job.Add(1) })
}

// eachOpen calls f for this node's open rows in a key range, until it returns false.
func (t *Tables) eachOpen(in rowkey.Range, f func(replica.RowQuery, replica.Acceptor) bool) error {
	return t.store.View(func(r kv.Reader) error { return t.Registry().EachOpen(r, in, f) })
}

// Proposed calls f for the rows of a table that this node has accepted under conditions, and that may be
// decided yet.
func Proposed[T any](t *Tables, of *replica.Table[T], f func(at replica.Address, v T)) (failed error) {
	err := t.eachOpen(rowkey.Under(0, 0xffff), func(row replica.RowQuery, a replica.Acceptor) bool {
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

// settleRows has everything decided that is open for some rows.
func (t *Tables) settleRows(ctx context.Context, rows []replica.RowQuery, done func()) error {
	return rt.Each(ctx, t.env, "finish conditional write", finishTasks, len(rows),
		func(ctx context.Context, i int) error {
			ctx, cancel := t.env.WithTimeout(ctx, replica.WriteTimeout)
			defer cancel()
			d := &decider{Tables: t, row: rows[i], subject: "open row"}
			f, err := d.retryPreempted(ctx, d.settle)
			if err == nil {
				f.Close()
				done()
			}
			return err
		})
}

type settleRequest struct {
	Ranges []rowkey.Range   `cbor:"1,keyasint"`
	Source migration.Source `cbor:"2,keyasint"` // what the replica must be
}

type settleResponse struct{}

// methodSettle goes from a node that will copy rows to a replica: it finishes the conditional writes that are
// open there (bootstrap).
var methodSettle = rpc.NewMethod[settleRequest, settleResponse]("table.settle", rpc.Bulk)

// errManyOpen means that more conditional writes are open than one request can finish.
var errManyOpen = errors.New("more conditional writes are open: ask again")

func (t *Tables) handleSettle(ctx context.Context, _ rt.NodeID, req *settleRequest) (*settleResponse, error) {
	var rows []replica.RowQuery
	err := t.store.View(func(r kv.Reader) error {
		if err := migration.AdmitSync(t.env, r, req.Source); err != nil {
			return err
		}
		for _, in := range req.Ranges {
			if err := t.Registry().EachOpen(r, in, func(row replica.RowQuery, _ replica.Acceptor) bool {
				rows = append(rows, row)
				return len(rows) <= openMax
			}); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		err = t.settleRows(ctx, rows[:min(len(rows), openMax)], func() {})
	}
	if err == nil && len(rows) > openMax {
		err = errManyOpen
	}
	return &settleResponse{}, err
}

// TakeOver copies the rows of key ranges from a peer, as repair.Repairer.TakeOver does. First it has the peer
// finish the conditional writes that are open there. Promises and accepted proposals are not copied: what
// they stood for is in the rows then, and a write quorum without this node has promised something higher.
//
// Errors: as Sync; *quorum.Error if something open cannot be decided.
func (t *Tables) TakeOver(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range, source migration.Source,
	pace repair.Pace) (repair.Stats, error) {
	req := &settleRequest{Ranges: ranges, Source: source}
	if _, err := methodSettle.Call(ctx, t.endpoint, peer, req); err != nil {
		return repair.Stats{}, fmt.Errorf("finish conditional writes: %w", err)
	}
	return t.Repairer.TakeOver(ctx, peer, ranges, source, pace)
}

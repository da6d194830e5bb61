package table

import (
	"bytes"
	"context"
	"errors"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/internal/conditional"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// ConditionalWrite describes a compare-and-swap: a write of one row that takes effect only if the row's current
// state satisfies a condition.
type ConditionalWrite struct {
	Subject string // describes the write in error messages
	// Row identifies the row to write. Its Query must return the row and its dependent rows.
	Row replica.RowQuery
	// ID identifies the new state. Only repetitions of one request may share it. Began is when the request started
	// to upload the data that the rows reference, or 0 if they reference none; see replica.Batch.
	ID    [16]byte
	Began hlc.Stamp
	// Dependents, if not nil, describes the dependents of the new state that are not among the rows of Build.
	Dependents *StoredDependents
	// Check evaluates the condition against the current state, and returns an error if the write must not
	// proceed. WriteIf returns that error.
	Check func(*FetchResult) error
	// Build returns the rows to write, given the version (head) assigned to the new state. The row that Row
	// identifies must come last.
	Build func(replica.Head) ([]replica.Row, error)
	// Lasting sets replica.Proposal.Lasting. The row must then record its position; see replica.VoteHooks.Lasted. Only
	// tests set it, to leave behind the proposals that earlier versions have stored.
	Lasting bool
	// Probe holds rows that replicas refuse whenever the bucket's state makes them refuse the rows of Build. They are
	// validated before there is a proposal, and never stored. Without a probe, a write that only one outdated replica
	// has accepted can take effect behind a Barrier.
	Probe []replica.Row
	// UseReserve sets replica.PaxosRequest.UseReserve.
	UseReserve bool
}

// ErrConflict means that a conditional write lost against concurrent conditional writes of the same row until
// its deadline expired. The write definitely had no effect.
var ErrConflict = conditional.ErrConflict

// ErrOverwritten is the cause of an unknown outcome when later writes have erased the evidence of whether a
// conditional write took effect. The row is definitely no longer in the state that ConditionalWrite.Check
// accepted.
var ErrOverwritten = conditional.ErrOverwritten

// ConditionalJob is the name of the job that recovers conditional writes abandoned by their coordinators.
const ConditionalJob = conditional.JobName

// WriteIf writes a row if c.Check accepts its current state, and returns the head of the new state once a write
// quorum has stored the rows.
//
// Conditional writes of a row are linearizable, both with each other and with plain writes. If Check returns
// an error, the condition was false at some point during the call, and the row was not written. Check and
// Build are never called after WriteIf has returned, although a cancelled write continues with a proposal
// that it has already made.
//
// Errors: the error from Check; *replica.Refusal; ErrConflict; *quorum.Error, which matches quorum.ErrUnknown
// if the write may have taken effect or still may.
// Cost: without contention, one round trip to the farthest replica and one to a write quorum; three round trips to a
// write quorum if a replica is unresponsive; one round trip if Check fails.
// Source: conditional/DESIGN.md.
func (t *Tables) WriteIf(ctx context.Context, c ConditionalWrite) (replica.Head, error) {
	return runConditional(ctx, t, c, func(ctx context.Context, d *conditional.Decision) (replica.Head, error) {
		return d.Head(), d.Store(ctx)
	})
}

// DecideIf is like WriteIf, but returns as soon as the write is decided, so that a dependent write can overlap its last
// round trip. The caller must not acknowledge its request unless stored yields no error.
func (t *Tables) DecideIf(ctx context.Context, c ConditionalWrite) (stored *rt.Future[struct{}], err error) {
	return runConditional(ctx, t, c, func(ctx context.Context, d *conditional.Decision) (*rt.Future[struct{}], error) {
		done := rt.NewFuture[struct{}](t.env)
		limit, _ := t.env.Remaining(ctx)
		t.group.Go("store decision", func(node context.Context) error {
			ctx, cancel := t.env.WithTimeout(rpc.WithPriority(node, rpc.PriorityOf(ctx)), limit)
			defer cancel()
			done.Set(struct{}{}, rt.Guard(t.env, "store decision", func() error { return d.Store(ctx) }))
			return nil
		})
		return done, nil
	})
}

// WriteVersionIf is like WriteIf, but for a state that remains as a version after it has been replaced; see
// replica.VoteHooks.Versioned.
//
// stored is true if a write quorum has merged all rows before any newer state, as for a plain write. Otherwise the
// write has succeeded too, but a later one may have erased its rows. The caller must then write the version to a quorum
// before it acknowledges the request.
//
// Source: conditional/DESIGN.md, "Stored writes".
func (t *Tables) WriteVersionIf(ctx context.Context, c ConditionalWrite) (head replica.Head, stored bool, err error) {
	type result struct {
		head   replica.Head
		stored bool
	}
	r, err := runConditional(ctx, t, c, func(ctx context.Context, d *conditional.Decision) (result, error) {
		return result{head: d.Head(), stored: d.StoreVersion(ctx)}, nil
	})
	return r.head, r.stored, err
}

// runConditional decides a write and then calls store, both in a task that outlives the cancellation of ctx.
func runConditional[R any](ctx context.Context, t *Tables, c ConditionalWrite,
	store func(context.Context, *conditional.Decision) (R, error)) (none R, _ error) {
	release, err := t.throttle.Admit(ctx, 1, func(int) []byte { return c.Row.PK })
	if err != nil {
		return none, quorum.CoordinatorError("write", c.Subject, err, false)
	}
	defer release()
	c, revoke := c.withRevocableCallbacks(t.env)
	defer revoke()
	write := conditional.Write{
		Subject:    c.Subject,
		Row:        c.Row,
		ID:         c.ID,
		Began:      c.Began,
		Build:      c.Build,
		Check:      func(read conditional.Read) error { return c.Check(read.(rowRead).FetchResult) },
		Probe:      c.Probe,
		Lasting:    c.Lasting,
		UseReserve: c.UseReserve,
	}

	type result struct {
		value R
		err   error
	}
	r, sent, err := runDetached(ctx, t, func(ctx context.Context) (r result) {
		d, err := t.coordinatorFor(c).Decide(ctx, write)
		if err != nil {
			return result{err: err}
		}
		r.value, r.err = store(ctx, d)
		return r
	})
	if err != nil {
		return none, quorum.CoordinatorError("write", c.Subject, err, sent)
	}
	return r.value, r.err
}

// withDecidedWrites returns a function that calls fetch, and completes its result with the decided conditional writes
// of a row.
func (t *Tables) withDecidedWrites(ctx context.Context, row replica.RowQuery, subject string, opts ReadOptions,
	fetch func() (*FetchResult, error)) func() (*FetchResult, error) {
	writeBack := conditional.WriteBackNone
	switch {
	case opts.forWrite:
		writeBack = conditional.WriteBackAll
	case opts.Consistency == Monotonic:
		writeBack = conditional.WriteBackVersions
	}

	reader := t.coordinator.NewReader(row, subject, writeBack)
	return func() (*FetchResult, error) {
		read, settled, err := reader.Read(ctx, func() (conditional.Read, error) {
			f, err := fetch()
			return rowRead{f, row}, err
		})
		if err != nil {
			return nil, err
		}
		f := read.(rowRead).FetchResult
		f.decided = settled
		return f, nil
	}
}

// PreemptWrites interrupts the conditional writes of an unvoted row, and returns the head of its state. A write that
// has already called Build either is part of that state, or calls Check again before it can take effect. Its condition
// may therefore depend on another row, if whoever changes that row calls PreemptWrites afterwards.
//
// Errors: *quorum.Error; context errors. Cost: 2 round trips.
func (t *Tables) PreemptWrites(ctx context.Context, row replica.RowQuery, subject string) (replica.Head, error) {
	ctx, cancel := t.env.WithTimeout(ctx, replica.WriteTimeout)
	defer cancel()
	return t.coordinator.Preempt(ctx, row, subject)
}

// eachPending calls f for each local row that has a pending conditional write, until f returns false.
func (t *Tables) eachPending(f func(replica.RowQuery, replica.Acceptor) bool) error {
	all := rowkey.RangeOfPrefixes(0, 0xffff)
	return t.store.View(func(r kv.Reader) error { return t.Store.Registry().EachPending(r, all, f) })
}

// EachProposedRow calls f for each row of a table that this node has accepted as the proposal of a conditional
// write, and that may still be decided.
func EachProposedRow[T any](t *Tables, of replica.Table[T], f func(at replica.Address, v T)) (failed error) {
	err := t.eachPending(func(row replica.RowQuery, a replica.Acceptor) bool {
		if row.Table != of.ID() || a.Accepted == nil {
			return true
		}
		var v T
		v, failed = of.Decode(a.Accepted.Rows[len(a.Accepted.Rows)-1].Value)
		if failed == nil {
			f(replica.Address{PK: row.PK, Sort: row.Sort}, v)
		}
		return failed == nil
	})
	return errors.Join(err, failed)
}

// HasPendingWrite reports whether this node has promised a ballot that is still open, for any row of a table whose
// partition key begins with prefix.
func (t *Tables) HasPendingWrite(id replica.TableID, prefix []byte) (found bool, err error) {
	err = t.eachPending(func(row replica.RowQuery, _ replica.Acceptor) bool {
		found = row.Table == id && bytes.HasPrefix(row.PK, prefix)
		return !found
	})
	return found, err
}

// newCoordinator returns a coordinator of conditional writes that reaches the replicas through r.
func (t *Tables) newCoordinator(r conditional.Replicas) *conditional.Coordinator {
	return conditional.New(conditional.Config{
		Env:           t.env,
		Clock:         t.clock,
		Registry:      t.Store.Registry(),
		Replicas:      r,
		Topology:      t.topology,
		Quorum:        t.quorum,
		ExpectedDelay: t.expectedDelay,
	})
}

// rowReplicas implements conditional.Replicas.
type rowReplicas struct{ t *Tables }

func (r rowReplicas) Call(ctx context.Context, to rt.NodeID, req *replica.PaxosRequest) (*replica.FetchResponse,
	error) {
	return r.t.checkReplyStamps(methodPaxos.Call(ctx, r.t.endpoint, to, req))
}

func (r rowReplicas) ReadNearest(ctx context.Context, row replica.RowQuery, subject string) (conditional.Read, error) {
	f, err := r.t.FetchRow(ctx, row, subject, ReadOptions{Consistency: Eventual})
	return rowRead{f, row}, err
}

func (r rowReplicas) ReadMonotonic(ctx context.Context, row replica.RowQuery, subject string) (conditional.Read,
	error) {
	f, err := r.t.FetchRow(ctx, row, subject, ReadOptions{Consistency: Monotonic, forWrite: true})
	return rowRead{f, row}, err
}

func (r rowReplicas) NewRead(view migration.View, row replica.RowQuery, subject string,
	round *conditional.Round) conditional.Read {
	f := r.t.newFetched(view, row.PK, row.Query.Name, subject)
	f.round = round
	return rowRead{f, row}
}

// rowRead implements conditional.Read. A coordinator creates no Read of its own, so all that it returns have this type.
type rowRead struct {
	*FetchResult
	row replica.RowQuery
}

func (r rowRead) View() migration.View             { return r.view }
func (r rowRead) Replies() []conditional.Reply     { return r.replies }
func (r rowRead) Row() []byte                      { return r.rows[rowKey{r.row.Table, string(r.row.Sort)}].Value }
func (r rowRead) AddReply(reply conditional.Reply) { _ = r.addReply(reply) }
func (r rowRead) AddRows(rows []replica.Row) error { return r.joinAll(rows) }
func (r rowRead) Abandon()                         { r.round.Close() }

func (r rowRead) Batch() []replica.Row {
	pruned := r.prunedCopy()
	return pruned.buildRepairBatch(pruned.sortedRows())
}

func (r rowRead) Holders() (quorate bool, others []rt.NodeID, err error) {
	tally, others, err := r.tallyHolders(true)
	return err == nil && tally.Verdict(false) == quorum.Acked, others, err
}

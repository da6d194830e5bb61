package table

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Item is a part of a write that is acknowledged on its own.
type Item struct {
	// Voted makes the rows that depend on the stamp, the voted one last. A retry calls it again with a higher
	// stamp, even after a cancelled Write has returned, so the caller must not change what it reads. nil: the
	// item has no such rows.
	Voted func(hlc.Stamp) ([]replica.Row, error)
	// Unvoted says that replicas do not vote on these rows. They only check that the stamp is not too old.
	Unvoted bool
	// With are rows without votes, of the same partition key, stored in the same transaction.
	With []replica.Row
}

// voted reports whether replicas vote on the item.
func (i *Item) voted() bool { return i.Voted != nil && !i.Unvoted }

// Write is a row batch: items of one partition key. Each replica gets them in one RPC.
type Write struct {
	// Subject names the write in errors.
	Subject string
	PK      []byte
	Items   []Item
	// Global says that the rows are of global tables.
	Global bool
	// Origin is Coordinator, or WriteBack or ReadRepair for rows that were read from replicas. If a replica
	// answers TooOld to a write-back, it knows that the rows are gone.
	Origin replica.Origin
	// Began is as in Batch.
	Began hlc.Stamp
	// Speculative, if not nil, sends the write before the blocks that it refers to are durable.
	Speculative *Speculative
}

// Result is the outcome of one item. Stamp is that of the voted row as acknowledged.
type Result struct {
	Stamp hlc.Stamp
	Err   error
}

type writeRequest struct {
	PK    []byte          `cbor:"1,keyasint"`
	Items [][]replica.Row `cbor:"2,keyasint"` // per item, the voted row last if there is one
	// Merge says that the origin is ReadRepair, Back that it is WriteBack.
	Merge bool `cbor:"3,keyasint,omitempty"`
	// Over is the newest stamp that the batch's stamp had to exceed. A replica has accepted it, so a stamp
	// just above it is not an error of a clock.
	Over hlc.Stamp `cbor:"4,keyasint,omitempty"`
	// Plan is what the coordinator knows of the layouts.
	Plan migration.Plan `cbor:"5,keyasint,omitzero"`
	Back bool           `cbor:"6,keyasint,omitempty"`
	// Began is as in Write.
	Began hlc.Stamp `cbor:"7,keyasint,omitempty"`
	// VoteAgain is as in Batch.
	VoteAgain bool `cbor:"8,keyasint,omitempty"`
}

func (q *writeRequest) origin() replica.Origin {
	switch {
	case q.Merge:
		return replica.ReadRepair
	case q.Back:
		return replica.WriteBack
	}
	return replica.Coordinator
}

type writeResponse struct {
	Answers []wireAnswer `cbor:"1,keyasint,omitempty"` // per item
}

type wireAnswer struct {
	Vote wireVote  `cbor:"1,keyasint"`
	Head hlc.Stamp `cbor:"2,keyasint,omitempty"`
	Code string    `cbor:"3,keyasint,omitempty"`
	Msg  string    `cbor:"4,keyasint,omitempty"`
}

// wireVote is a vote on the wire: its index in wireVotes.
type wireVote uint8

// wireVotes may only grow at its end.
var wireVotes = []quorum.Vote{quorum.Failed, quorum.Refused, quorum.Stored, quorum.Superseded, quorum.Newest,
	quorum.TooOld}

func onWire(v quorum.Vote) wireVote { return wireVote(slices.Index(wireVotes, v)) }

// vote returns Failed for a vote of a later version.
func (v wireVote) vote() quorum.Vote {
	if int(v) < len(wireVotes) {
		return wireVotes[v]
	}
	return quorum.Failed
}

// methodWrite goes from a coordinator to a replica: it merges a batch of rows in one transaction, durable
// when it answers, or refuses it.
var methodWrite = rpc.NewMethod[writeRequest, writeResponse]("table.write", rpc.Meta)

// handleWrite applies a row batch in one local transaction.
func (t *Tables) handleWrite(ctx context.Context, from rt.NodeID, req *writeRequest) (*writeResponse, error) {
	if len(req.Items) == 0 || len(req.PK) == 0 {
		return nil, fmt.Errorf("empty row batch: %w", replica.ErrMalformedRow)
	}
	b := replica.Batch{PK: req.PK, Items: req.Items, Origin: req.origin(), Began: req.Began, Plan: req.Plan,
		VoteAgain: req.VoteAgain, StampMax: t.stampMax(req.Over)}
	answers, err := t.Merge(ctx, b)
	if err != nil {
		return nil, t.Suspect(from, err)
	}
	resp := &writeResponse{Answers: make([]wireAnswer, len(answers))}
	for i, a := range answers {
		resp.Answers[i] = wireAnswer{Vote: onWire(a.Vote), Head: a.Head}
		if r, ok := a.Err.(*replica.Refusal); ok {
			resp.Answers[i].Code, resp.Answers[i].Msg = r.Code, r.Msg
		}
	}
	return resp, nil
}

// stampMax returns the newest stamp that a coordinator can have made by now. over is what it had to exceed.
func (t *Tables) stampMax(over hlc.Stamp) hlc.Stamp {
	return max(t.clock.Wall(), t.clock.Last(), over).Add(hlc.SkewMax)
}

// lastWord is how long after its deadline a write may take to report which answers it missed.
const lastWord = 100 * time.Millisecond

// Write sends the batch to every replica of every live set, and returns when each item is decided.
//
// If ctx is cancelled, Write returns at once and reports the outcome as unknown. The write itself continues
// up to ctx's deadline, so a client that hangs up leaves no half-sent write.
//
// Errors, per item: *Refusal, *quorum.Error, or the reason why nothing was sent.
func (t *Tables) Write(ctx context.Context, w Write) []Result {
	results, sent, err := outlive(ctx, t, func(ctx context.Context) []Result { return t.write(ctx, w) })
	if err != nil {
		return t.undecided(w, err, sent)
	}
	return results
}

// outlive runs a write in a task of the node, so that it goes on up to ctx's deadline if ctx is cancelled.
// sent is whether the write may have begun when there is an error.
func outlive[R any](ctx context.Context, t *Tables, write func(context.Context) R) (r R, sent bool,
	err error) {
	limit, err := replica.WriteTimeout, ctx.Err()
	if d, ok := t.env.Remaining(ctx); ok {
		limit = min(limit, d)
	}
	if err == nil && limit <= 0 {
		err = context.DeadlineExceeded
	}
	if err != nil {
		return r, false, err
	}
	done := rt.NewFuture[R](t.env)
	t.group.Go("table write", func(node context.Context) error {
		wctx, cancel := t.env.WithTimeout(WithConsistency(node, ConsistencyOf(ctx)), limit)
		defer cancel()
		var result R
		err := rt.Guard(t.env, "table write", func() error { result = write(wctx); return nil })
		done.Set(result, err)
		return nil
	})
	r, err = done.Get(ctx)
	if errors.Is(err, context.DeadlineExceeded) { // the write's deadline too; it knows better what was missed
		last, cancel := t.env.WithTimeout(t.env.Background(), lastWord)
		defer cancel()
		r, err = done.Get(last)
	}
	return r, true, err
}

// ownError is the error of an operation that this node itself ended.
func ownError(op, subject string, why error, unknown bool) *quorum.Error {
	return &quorum.Error{Op: op, Subject: subject, Unknown: unknown,
		Causes: []quorum.Cause{{Node: "this node", Err: why}}}
}

// undecided is the outcome of a write that this node itself ended.
func (t *Tables) undecided(w Write, why error, unknown bool) []Result {
	results := make([]Result, len(w.Items))
	for i := range results {
		results[i].Err = ownError("write", w.Subject, why, unknown)
	}
	return results
}

// WriteOne is Write for a single item.
func (t *Tables) WriteOne(ctx context.Context, w Write) (hlc.Stamp, error) {
	r := t.Write(ctx, w)[0]
	return r.Stamp, r.Err
}

func (t *Tables) write(ctx context.Context, w Write) []Result {
	results := make([]Result, len(w.Items))
	pending := make([]int, len(w.Items))
	for i := range pending {
		pending[i] = i
	}
	var exceed hlc.Stamp
	for earlier := false; len(pending) > 0; earlier = true {
		view, stamp, req, err := t.prepare(ctx, w, pending, exceed)
		if err != nil {
			if earlier {
				err = t.undecided(w, err, true)[0].Err
			}
			for _, i := range pending {
				results[i].Err = err
			}
			return results
		}
		pending, exceed = t.attempt(ctx, attempt{Write: w, view: view, req: req, stamp: stamp,
			earlier: earlier}, pending, results)
	}
	return results
}

// prepare makes the request for one attempt at the pending items, and the view that it goes to.
func (t *Tables) prepare(ctx context.Context, w Write, pending []int, exceed hlc.Stamp) (view migration.View,
	stamp hlc.Stamp, req *writeRequest, err error) {
	if view, err = t.viewOf(w); err != nil {
		return view, 0, nil, err
	}
	if stamp, err = t.clock.After(ctx, exceed); err != nil {
		return view, 0, nil, err
	}
	if req, err = w.request(pending, stamp); err == nil {
		req.Over, req.Plan = exceed, view.Plan()
	}
	return view, stamp, req, err
}

// request makes the batch of the pending items for a stamp. The voted row of an item comes last, so that its
// hooks see the item's other rows.
func (w Write) request(pending []int, stamp hlc.Stamp) (*writeRequest, error) {
	req := &writeRequest{PK: w.PK, Items: make([][]replica.Row, len(pending)), Merge: w.Origin == replica.ReadRepair,
		Back: w.Origin == replica.WriteBack, Began: w.Began}
	for n, i := range pending {
		item := w.Items[i]
		rows := append(make([]replica.Row, 0, 1+len(item.With)), item.With...)
		if item.Voted != nil {
			stamped, err := item.Voted(stamp)
			if err != nil {
				return nil, err
			}
			rows = append(rows, stamped...)
		}
		req.Items[n] = rows
	}
	return req, nil
}

func (r *writeRequest) size() (n int64) {
	for _, rows := range r.Items {
		for _, row := range rows {
			n += int64(len(row.Value) + len(row.Sort) + 16)
		}
	}
	return n
}

// attempt is a write with one stamp.
type attempt struct {
	Write
	view    migration.View
	req     *writeRequest
	stamp   hlc.Stamp
	earlier bool // another attempt came before
	// final says that a monotonic read of an earlier read set may have returned the rows. So they keep their
	// stamp.
	final bool
}

// attempt broadcasts an attempt and fills in the results that are decided. It returns the items that need a
// higher stamp, and the newest stamp that they must exceed.
func (t *Tables) attempt(ctx context.Context, a attempt, pending []int, results []Result) (again []int,
	exceed hlc.Stamp) {
	tallies := t.broadcast(ctx, &a, pending)
	for n, i := range pending {
		switch verdict := tallies[n].Verdict(true); {
		case verdict == quorum.Acked && quorum.InTime(t.env, ctx):
			results[i] = Result{Stamp: a.stamp}
		case verdict == quorum.RetryNewer && ctx.Err() == nil && a.Items[i].Voted != nil && !a.final:
			t.env.Sometimes("write retried with a higher stamp", true)
			exceed = max(exceed, tallies[n].Head())
			again = append(again, i)
		default:
			results[i] = Result{Stamp: a.stamp, Err: t.writeError(a, tallies[n])}
		}
	}
	return again, exceed
}

// broadcast sends an attempt to all replicas, and returns how each pending item was answered. If replicas
// refuse it because its layout is old, and that decides, broadcast fetches their layout. It then sends the
// same rows with the same stamp to the sets that are live in that one.
func (t *Tables) broadcast(ctx context.Context, a *attempt, pending []int) []*quorum.Tally {
	// A monotonic read may have seen the stamp, so only certainty allows a higher one.
	monotonic := ConsistencyOf(ctx) == Monotonic
	for {
		tallies := make([]*quorum.Tally, len(pending))
		for n, i := range pending {
			tallies[n] = quorum.NewTally(a.view, a.Items[i].voted())
			if monotonic {
				tallies[n].Certain()
			}
			if a.Speculative != nil { // the caller wants to know whether nothing happened
				tallies[n].Exact()
			}
		}
		targets, view, req := a.view.Targets(), a.view, a.req
		send := t.sending(a, len(targets))
		round := quorum.Start(t.quorum, t.topology.Nearest(targets), 0, replica.WriteTimeout,
			func(ctx context.Context, to rt.NodeID) (*writeResponse, error) {
				resp, err := send(ctx, to, req)
				if err != nil {
					t.HintMissed(to, view)
				}
				return resp, err
			})
		// After a silence, no replica is waited for that could only confirm that the stamp was superseded.
		for reply := range round.Gather(ctx, t.topology.HedgeDelay(targets), tallies...) {
			t.count(reply, tallies)
		}
		round.Detach(req.size())
		if acked(tallies) || !t.replan(ctx, a, tallies[0].Failures()) {
			return tallies
		}
	}
}

// sending returns the function that sends an attempt to one of its replicas.
func (t *Tables) sending(a *attempt, replicas int) func(context.Context, rt.NodeID,
	*writeRequest) (*writeResponse, error) {
	if a.Speculative != nil {
		return t.speculate(a.Speculative, replicas).send
	}
	return func(ctx context.Context, to rt.NodeID, req *writeRequest) (*writeResponse, error) {
		return methodWrite.Call(ctx, t.endpoint, to, req)
	}
}

func acked(tallies []*quorum.Tally) bool {
	for _, tally := range tallies {
		if tally.Verdict(false) != quorum.Acked {
			return false
		}
	}
	return true
}

// replan plans an attempt again with the layout of a replica that refused it. It reports whether the plan
// changed.
func (t *Tables) replan(ctx context.Context, a *attempt, fails []quorum.Failure) bool {
	current := func() (migration.View, error) { return t.viewOf(a.Write) }
	if !quorum.Learn(ctx, t.topology, fails, quorum.Replanned(a.view.Plan(), current)) {
		return false
	}
	view, err := current()
	if err != nil {
		return false
	}
	again := *a.req
	if again.Plan = view.Plan(); again.Plan.Anchor != a.req.Plan.Anchor {
		again.VoteAgain = true
		a.final = ConsistencyOf(ctx) == Monotonic
	}
	a.view, a.req, a.earlier = view, &again, true
	t.env.Sometimes("write planned again with a newer layout", true)
	return true
}

// count adds a replica's answers to the tallies of the items.
func (t *Tables) count(reply quorum.Reply[*writeResponse], tallies []*quorum.Tally) {
	for n, tally := range tallies {
		answer := answerOf(reply, n)
		if answer.Head > t.clock.Horizon() { // no stamp of a retry would be valid
			answer = quorum.Answer{Vote: quorum.Failed, Err: t.Suspect(reply.Node, hlc.ErrAhead)}
		}
		t.env.Sometimes("a replica answered too old", answer.Vote == quorum.TooOld)
		t.env.Sometimes("a replica answered superseded", answer.Vote == quorum.Superseded)
		tally.Add(reply.Node, answer)
	}
}

// certain reports whether a call that failed with err did nothing, and never will.
func certain(err error) bool {
	return errors.Is(err, rpc.ErrUnsent) || errors.Is(err, replica.ErrFull) ||
		errors.Is(err, migration.ErrOldLayout) || errors.Is(err, ErrPrecondition)
}

func answerOf(reply quorum.Reply[*writeResponse], n int) quorum.Answer {
	if reply.Err != nil && certain(reply.Err) {
		return quorum.Answer{Vote: quorum.Refused, Err: reply.Err}
	}
	if reply.Err != nil {
		return quorum.Answer{Vote: quorum.Failed, Err: reply.Err}
	}
	if n >= len(reply.Value.Answers) {
		return quorum.Answer{Vote: quorum.Failed, Err: fmt.Errorf("answer lacks item %d: %w", n,
			replica.ErrMalformedRow)}
	}
	a := reply.Value.Answers[n]
	answer := quorum.Answer{Vote: a.Vote.vote(), Head: a.Head}
	if answer.Vote == quorum.Refused {
		answer.Err = &replica.Refusal{Code: a.Code, Msg: a.Msg}
	}
	return answer
}

// writeError explains an unacknowledged write: by the refusal if replicas refused it, else by the missed
// quorum or deadline.
func (t *Tables) writeError(a attempt, tally *quorum.Tally) error {
	for _, f := range tally.Failures() {
		var refusal *replica.Refusal
		if errors.As(f.Err, &refusal) {
			return refusal
		}
	}
	t.quorum.Missed("write")
	err := tally.Missed(a.Subject, t.topology.Describe, a.earlier)
	if err.Of == 0 { // enough replicas answered, but after the deadline
		err.Causes = append(err.Causes, quorum.Cause{Node: "this node", Err: context.DeadlineExceeded})
	}
	return err
}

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
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// ConditionalWrite describes a compare-and-swap: a write of one row that takes effect only if the row's current
// state satisfies a condition.
type ConditionalWrite struct {
	Subject string // describes the write in error messages
	// Row identifies the row to write. Its Query must return the row and its dependent rows.
	Row replica.RowQuery
	// ID uniquely identifies the new state. Began is when the request started to upload the data that the
	// rows reference, or 0 if they reference none; see replica.Batch.
	ID    [16]byte
	Began hlc.Stamp
	// Check evaluates the condition against the current state, and returns an error if the write must not
	// proceed. WriteIf returns that error.
	Check func(*FetchResult) error
	// Build returns the rows to write, given the version (head) assigned to the new state. The row that Row
	// identifies must come last.
	Build func(replica.Head) ([]replica.Row, error)
}

// ErrConflict means that a conditional write lost against concurrent conditional writes of the same row until
// its deadline expired. The write definitely had no effect.
var ErrConflict = errors.New("conditional write conflict: retry the request")

// ErrOverwritten is the cause of an unknown outcome when later writes have erased the evidence of whether a
// conditional write took effect. The row is definitely no longer in the state that ConditionalWrite.Check
// accepted.
var ErrOverwritten = errors.New("the row was overwritten by later writes")

// conflictBackoff is the mean delay before a conditional write that lost to a concurrent one is retried.
var conflictBackoff = rt.Backoff{Min: 20 * time.Millisecond, Max: 500 * time.Millisecond}

// WriteIf writes a row if c.Check accepts its current state, and returns the head of the new state.
//
// Conditional writes of a row are linearizable, both with each other and with plain writes. If Check returns
// an error, the condition was false at some point during the call, and the row was not written. Check and
// Build are never called after WriteIf has returned, although a cancelled write continues with a proposal
// that it has already made.
//
// Errors: the error from Check; *replica.Refusal; ErrConflict; *quorum.Error, which matches quorum.ErrUnknown
// if the write may have taken effect or still may.
// Cost: one round trip to the farthest replica without contention; two round trips to a write quorum if a
// replica is unresponsive; one round trip if Check fails.
// Source: DESIGN.md, "Conditional writes".
func (t *Tables) WriteIf(ctx context.Context, c ConditionalWrite) (replica.Head, error) {
	head, _, err := t.writeIf(ctx, c, false)
	return head, err
}

// writeIf implements WriteIf and WriteLasting.
func (t *Tables) writeIf(ctx context.Context, c ConditionalWrite, lasting bool) (_ replica.Head, unanimous bool,
	_ error) {
	type result struct {
		head      replica.Head
		unanimous bool
		err       error
	}
	c, revoke := c.withRevocableCallbacks(t.env)
	defer revoke()
	r, sent, err := runDetached(ctx, t, func(ctx context.Context) (r result) {
		d := paxosClient{Tables: t, row: c.Row, subject: c.Subject}
		write := &proposer{paxosClient: d, ConditionalWrite: c, lasting: lasting}
		r.head, r.err = write.run(ctx)
		r.unanimous = write.unanimous
		return r
	})
	if err != nil {
		return r.head, false, coordinatorError("write", c.Subject, err, sent)
	}
	return r.head, r.unanimous, r.err
}

// proposer is the Paxos proposer of one conditional write in progress.
type proposer struct {
	paxosClient
	ConditionalWrite
	// proposal is this write's outstanding proposal, which may have been decided. It is nil if the write
	// cannot have taken effect.
	proposal *replica.Proposal
	// usedSlowPath is set once the proposal has been sent in a regular Accept phase.
	usedSlowPath bool
	// refusal is the error with which a replica refused the proposal, or nil.
	refusal error
	// lasting is set for WriteLasting, whose additional rows outlive the conditionally written row. unanimous
	// is set if all replicas accepted the proposal in one round.
	lasting, unanimous bool
}

// errUndecided means that a conditional write has no outcome yet and needs another attempt.
var errUndecided = errors.New("not decided yet")

func (c *proposer) run(ctx context.Context) (replica.Head, error) {
	// A failed read does not fail the write. It only rules out the fast path, and Prepare reads the row
	// again.
	current, err := c.readAndCheck(ctx)
	if err != nil {
		return replica.Head{}, err
	}
	if current != nil {
		head, err := c.tryFastPath(ctx, current)
		current.Close()
		if err != errUndecided {
			return head, err
		}
	}

	// Run full Paxos attempts until the outcome is known. c.proposal carries over from one to the next,
	// because another node may recover and decide a proposal that seemed to have lost.
	for backoff := conflictBackoff.Min; quorum.BeforeDeadline(c.env, ctx); {
		began := c.env.Now()
		head, err := c.trySlowPath(ctx)
		switch err {
		case errUndecided:
			// The ballot was spent on a recovery. No competitor preempted it, so there is no reason to back
			// off.
			continue
		case errPreempted:
		default:
			return head, err
		}

		backoff = max(backoff, c.env.Now()-began) // a competing attempt needs about as long to finish
		if err := c.env.Sleep(ctx, rt.Jitter(c.env.Rand("table/conditional"), backoff)); err != nil {
			break
		}
		backoff = conflictBackoff.Next(backoff)
	}
	return replica.Head{}, c.timeoutError()
}

// timeoutError returns the error of a conditional write whose deadline has expired.
func (c *proposer) timeoutError() error {
	if c.proposal == nil && len(c.causes) == 0 {
		return fmt.Errorf("write %s: %w", c.subject, ErrConflict)
	}
	return c.quorumError()
}

// quorumError returns the failures of the last round as a *quorum.Error. The outcome is unknown if a proposal
// is outstanding.
func (c *proposer) quorumError() error {
	e := &quorum.Error{Op: "write", Subject: c.subject, Unknown: c.proposal != nil}
	for _, f := range c.causes {
		// Callers treat a Refusal anywhere in the error chain as final. But an outstanding proposal that one
		// replica refused can still be recovered from another, so only the refusal's text is kept.
		if e.Unknown && errors.As(f.Err, new(*replica.Refusal)) {
			f.Err = errors.New(f.Err.Error())
		}
		e.Causes = append(e.Causes, quorum.ReplicaCause{Node: c.topology.Describe(f.Node), Err: f.Err})
	}
	return e
}

// readAndCheck reads the row from the nearest replica, usually this node, and evaluates the condition. A
// false condition is confirmed with a monotonic read before its error is returned. If a read fails, both
// results are nil.
func (c *proposer) readAndCheck(ctx context.Context) (*FetchResult, error) {
	f, err := c.FetchRow(ctx, c.row, c.subject, ReadOptions{Consistency: Eventual})
	if err != nil {
		return nil, nil
	}

	// A stale row is a safe basis for a fast proposal, which replicas accept only on top of their own state.
	if c.Check(f) == nil {
		return f, nil
	}
	f.Close()

	// A refusal is final, so it must rest on a state that is current, and that no later read can miss.
	if f, err = c.FetchRow(ctx, c.row, c.subject, ReadOptions{Consistency: Monotonic}); err != nil {
		return nil, nil
	}
	if err := c.Check(f); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// buildProposal sets c.proposal to a successor of the state in f.
func (c *proposer) buildProposal(b replica.Ballot, f *FetchResult) error {
	state, err := f.paxosState(c.row)
	if err != nil {
		return err
	}
	head := state.NextHead(f.purged, b.Stamp, c.ID)
	rows, err := c.Build(head)
	c.proposal, c.usedSlowPath = &replica.Proposal{Ballot: b, Head: head, Rows: rows, Lasting: c.lasting}, false
	return err
}

// tryFastPath proposes without a Prepare phase, which decides the write if all replicas accept. It tries
// twice: on top of the given state, and then on top of the newer state found in the replies. Unvoted tables
// have no fast path, because without a head a replica cannot detect that the coordinator missed a plain
// write.
func (c *proposer) tryFastPath(ctx context.Context, current *FetchResult) (replica.Head, error) {
	if s, err := c.Registry().Schema(c.row.Table); err != nil || !s.Voted() {
		return replica.Head{}, errUndecided
	}

	for range 2 {
		// The fast quorum is all replicas of one set, so there is none during a migration.
		view, err := c.currentView()
		if err != nil || len(view.Live) != 1 {
			return replica.Head{}, errUndecided
		}
		b, err := c.nextBallot(ctx)
		if err == nil {
			err = c.buildProposal(b, current)
		}
		if err != nil {
			return replica.Head{}, err
		}

		seen, err := c.sendFastAccept(ctx, view, b)
		if err == nil {
			c.unanimous = !c.usedSlowPath
			return c.proposal.Head, nil
		}
		if seen == nil {
			// The proposal may still be decided. Keep it, so that the slow path finds out.
			return replica.Head{}, errUndecided
		}

		// So many replicas rejected the proposal that it can never be decided, which makes a refusal
		// definite.
		abandoned := c.proposal.Head
		if c.proposal = nil; c.refusal != nil {
			return replica.Head{}, c.refusal
		}
		if !seen.isConclusive(c.row, abandoned) || c.Check(seen) != nil {
			// The replies need not be from a quorum, so only the slow path may report a false condition.
			return replica.Head{}, errUndecided
		}
		current = seen
	}
	return replica.Head{}, errUndecided
}

// sendFastAccept sends a fast proposal to all replicas. If a write quorum accepts it but another replica
// rejects it or is unresponsive, a regular Accept round decides it. If it can no longer be decided at all,
// it returns the join of the replicas' rows along with errPreempted.
func (c *proposer) sendFastAccept(ctx context.Context, view migration.View, b replica.Ballot) (seen *FetchResult,
	err error) {
	set := view.Live[0]
	round := c.sendToAll(view, replica.PaxosRequest{Phase: replica.FastAccept, Ballot: b, Proposal: c.proposal,
		Began: c.Began})
	defer round.FinishInBackground(c.proposal.Size())
	seen = c.newFetched(view, c.row.PK, c.row.Query.Name, c.subject)
	c.promised = map[rt.NodeID]replica.Ballot{}
	for _, n := range set.Nodes {
		c.promised[n] = b
	}

	// Collect replies until a decision is impossible, or a write quorum is reached without unanimity, or the rest
	// are overdue. A failed call counts as neither answer, since the replica may have accepted. A decision is
	// possible if a read quorum may have accepted, because a recovery may find no other replica in sync.
	accepted, refused, begun := map[rt.NodeID]bool{}, map[rt.NodeID]bool{}, c.env.Now()
	quorate := func() bool { return set.HasWriteQuorum(func(n rt.NodeID) bool { return accepted[n] }) }
	possible := func() bool { return set.HasReadQuorum(func(n rt.NodeID) bool { return !refused[n] }) }
	answered := func(n rt.NodeID) bool { return accepted[n] || refused[n] }
	for round.Outstanding() > 0 && possible() && !(quorate() && len(refused) > 0) {
		wait := begun + c.expectedDelay(set.Nodes, answered) - c.env.Now()
		if wait <= 0 {
			break
		}
		reply, err := round.Next(ctx, wait)
		if err != nil {
			break
		}

		c.observeStamps(reply)
		if reply.Err == nil {
			c.promised[reply.Node] = b.Max(reply.Value.Promised)
		}
		switch answer := paxosVoteOf(reply); answer.Vote {
		case quorum.Newest:
			accepted[reply.Node] = true
		case quorum.Refused:
			if r := (*replica.Refusal)(nil); errors.As(answer.Err, &r) {
				c.refusal = r
			}
			refused[reply.Node] = true
		case quorum.TooOld:
			refused[reply.Node] = true
		}
		if reply.Err == nil && reply.Value.InSync {
			_ = seen.addReply(reply)
		}
	}

	switch {
	case !possible():
		return seen, errPreempted
	case !quorate():
		// The silent replicas may have accepted. Returning no rows keeps the caller from abandoning the
		// proposal.
		return nil, errPreempted
	case len(accepted) < len(set.Nodes):
		// A write quorum does not decide a fast proposal. But it has promised b, which takes the place of
		// Prepare.
		c.usedSlowPath = true
		if accepted, err = c.runAccept(ctx, view, replica.PaxosRequest{Ballot: b, Proposal: c.proposal,
			Began: c.Began}); err != nil {
			return nil, err
		}
	}

	// The write is decided. Readers find it in the acceptors, so the client need not wait for Learn.
	if !quorum.BeforeDeadline(c.env, ctx) {
		return nil, context.DeadlineExceeded
	}
	c.env.Sometimes("a conditional write took one round", len(accepted) == len(set.Nodes))
	c.sendLearn(view, b, c.proposal, accepted).FinishInBackground(0)
	return nil, nil
}

// trySlowPath runs one full Paxos attempt: it prepares a new ballot, evaluates the condition against the
// current state, and proposes the write.
//
// Errors: errPreempted if a competing attempt won; errUndecided if the caller should retry immediately with a
// new ballot.
func (c *proposer) trySlowPath(ctx context.Context) (replica.Head, error) {
	view, err := c.currentView()
	if err != nil {
		return replica.Head{}, err
	}
	b, err := c.nextBallot(ctx)
	if err != nil { // an earlier proposal may still be decided
		return replica.Head{}, coordinatorError("write", c.subject, err, c.proposal != nil)
	}

	f, used, err := c.runPrepare(ctx, view, b)
	if err != nil {
		return replica.Head{}, errPreempted
	}
	defer f.Close()
	state, err := f.paxosState(c.row)
	if err != nil {
		return replica.Head{}, err
	}

	// Look for this write's own earlier proposal first. If it was decided, it has probably made the condition
	// false, and evaluating that would report a successful write as refused.
	if done, err := c.checkProposalOutcome(state); done || err != nil {
		c.closeBallot(view, b, f).FinishInBackground(0)
		return c.proposal.Head, err
	}

	// A refusal promises that the write never takes effect, so an outstanding proposal must be withdrawn
	// first.
	if err := c.Check(f); err != nil {
		if c.proposal != nil { // the row changed without a new head, or the condition depends on the time
			return replica.Head{}, c.withdrawProposal(ctx, view, b, f, err)
		}
		c.closeBallot(view, b, f).FinishInBackground(0)
		return replica.Head{}, err
	}
	if c.refusal != nil {
		return replica.Head{}, c.withdrawProposal(ctx, view, b, f, c.refusal)
	}

	// A ballot carries a single value, and Prepare has spent this one on a recovered proposal.
	if used {
		return replica.Head{}, errUndecided
	}
	if c.proposal == nil {
		if err := c.buildProposal(b, f); err != nil {
			return replica.Head{}, err
		}
	}

	c.usedSlowPath = true
	accepted, err := c.runAccept(ctx, view, replica.PaxosRequest{Ballot: b, Proposal: c.proposal, Began: c.Began})
	if err != nil {
		// Other replicas may have accepted what one refused. Remember the refusal, and let the next attempt
		// either find the proposal decided or withdraw it.
		i := slices.IndexFunc(c.causes, func(f quorum.ReplicaFailure) bool {
			return errors.As(f.Err, new(*replica.Refusal))
		})
		if i >= 0 {
			c.refusal = c.causes[i].Err
		}
		return replica.Head{}, errPreempted
	}
	c.sendLearn(view, b, c.proposal, accepted).FinishInBackground(0)
	return c.proposal.Head, nil
}

// withdrawProposal ensures that the outstanding proposal can never be decided, and then returns refusal. This
// requires a write quorum to close ballot b before any of its members has promised a higher ballot, under
// which another node could recover the proposal.
//
// Errors: refusal; errPreempted if the withdrawal is not certain.
func (c *proposer) withdrawProposal(ctx context.Context, view migration.View, b replica.Ballot, f *FetchResult,
	refusal error) error {
	round := c.closeBallot(view, b, f)
	defer round.FinishInBackground(0)
	highest := b
	err := c.awaitQuorum(ctx, view, round, func(reply quorum.Reply[*fetchResponse]) {
		highest = highest.Max(reply.Value.Promised)
	})
	if err != nil || highest != b {
		return errPreempted
	}
	return refusal
}

// checkProposalOutcome determines from the current state whether the outstanding proposal was decided. It clears
// c.proposal if the proposal was not decided and never can be.
//
// Errors: *quorum.Error with ErrOverwritten if the proposal may have been decided and then replaced by a
// plain write.
func (c *proposer) checkProposalOutcome(state replica.PaxosState) (done bool, err error) {
	if c.proposal == nil {
		return false, nil
	}
	proposed := c.proposal.Head
	happened, known := state.Head.ProposalOutcome(proposed)
	switch {
	case state.IsDirectSuccessor(proposed): // still undecided, and only this write can decide the proposal
		return false, nil
	case happened, state.ConfirmsLasting(c.proposal):
		return true, nil
	case known:
		c.proposal = nil // a competing proposal was decided instead
		return false, nil
	case !c.usedSlowPath && !c.sawHigherPromise && !c.lasting:
		// Not all replicas accepted the fast proposal, so it can only have been decided by another node's
		// recovery, and a replica of this quorum would then have promised that node's ballot. This does not
		// hold for a lasting proposal, which can still be recovered after a plain write.
		c.proposal = nil
		return false, nil
	}
	return false, coordinatorError("write", c.subject, ErrOverwritten, true)
}

package conditional

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Write describes a compare-and-swap of one row.
type Write struct {
	Subject string // describes the write in error messages
	Row     replica.RowQuery
	ID      [16]byte  // identifies the new state; only repetitions of one request may share it
	Began   hlc.Stamp // see replica.Batch
	// Probe holds rows that replicas validate before they promise a ballot, and never store. It may be nil.
	Probe []replica.Row
	// Lasting sets replica.Proposal.Lasting.
	Lasting bool
	// UseReserve sets replica.PaxosRequest.UseReserve.
	UseReserve bool
	// Check evaluates the condition on a Read that Replicas has returned, and returns an error if it is false. It may
	// be called several times, and on stale states.
	Check func(Read) error
	// Build returns the rows to write, given the head of the new state. The row itself must come last. It may be
	// called several times, but only the rows of the last call can be decided.
	Build func(replica.Head) ([]replica.Row, error)
}

// ErrConflict means that a write lost against concurrent conditional writes of the same row until its deadline
// expired. The write definitely had no effect.
var ErrConflict = errors.New("conditional write conflict: retry the request")

// ErrOverwritten is the cause of an unknown outcome when later writes have erased the evidence of whether a
// write took effect. The row is definitely no longer in the state that Write.Check accepted.
var ErrOverwritten = errors.New("the row was overwritten by later writes")

// errUndecided means that a write has no outcome yet, and needs another attempt without a delay.
var errUndecided = errors.New("not decided yet")

// conflictBackoff is the mean delay before a write that lost to a concurrent one is retried.
var conflictBackoff = rt.Backoff{Min: 20 * time.Millisecond, Max: 500 * time.Millisecond}

// Decide has the replicas agree on a write if w.Check accepts the row's current state. It keeps trying until the
// deadline of ctx, which must be at most replica.WriteTimeout away, and which also applies to storing the result.
//
// Errors: the error from Check or Build; *replica.Refusal; ErrConflict; *quorum.Error, which matches quorum.ErrUnknown
// if the write may have taken effect or still may.
// Source: DESIGN.md, "A write".
func (c *Coordinator) Decide(ctx context.Context, w Write) (*Decision, error) {
	p := &proposer{client: c.newClient(w.Row, w.Subject), write: w}
	p.useReserve = w.UseReserve
	head, err := p.run(ctx)
	if err != nil {
		return nil, err
	}

	decided := replica.Proposal{Ballot: p.decidedAt.Max(p.proposal.Ballot), Head: head, Rows: p.proposal.Rows}
	return &Decision{client: p.client, proposal: decided}, nil
}

// proposer is the Paxos proposer of one write in progress.
type proposer struct {
	*client
	write Write
	// proposal is this write's outstanding proposal, which may have been decided. It is nil if the write
	// cannot have taken effect.
	proposal *replica.Proposal
	// refusal is the error with which a replica refused the proposal, or nil.
	refusal error
	// decidedAt is the ballot under which this proposer has decided its proposal, or zero if a recovery has.
	decidedAt replica.Ballot
}

func (p *proposer) run(ctx context.Context) (replica.Head, error) {
	// A failed read does not fail the write. It only rules out the fast path, and Prepare reads the row
	// again.
	current, err := p.readAndCheck(ctx)
	if err != nil {
		return replica.Head{}, err
	}
	if current != nil {
		head, err := p.tryFastPath(ctx, current)
		current.Close()
		if err != errUndecided {
			return head, err
		}
	}

	// Run full Paxos attempts until the outcome is known. p.proposal carries over from one to the next,
	// because another node may recover and decide a proposal that seemed to have lost.
	for backoff := conflictBackoff.Min; quorum.BeforeDeadline(p.Env, ctx); {
		began := p.Env.Now()
		head, err := p.trySlowPath(ctx)
		if err == errUndecided {
			continue // the ballot was spent on a recovery, and no competitor preempted it
		}
		if err != errPreempted {
			return head, err
		}

		backoff = max(backoff, p.Env.Now()-began) // a competing attempt needs about as long to finish
		if err := p.Env.Sleep(ctx, rt.Jitter(p.Env.Rand("table/conditional"), backoff)); err != nil {
			break
		}
		backoff = conflictBackoff.Next(backoff)
	}
	return replica.Head{}, p.timeoutError()
}

// timeoutError returns the error of a write whose deadline has expired. The outcome is unknown if a proposal is
// outstanding.
func (p *proposer) timeoutError() error {
	if p.proposal == nil && len(p.causes) == 0 {
		return fmt.Errorf("write %s: %w", p.subject, ErrConflict)
	}

	e := &quorum.Error{Op: "write", Subject: p.subject, Unknown: p.proposal != nil}
	for _, f := range p.causes {
		// Callers treat a Refusal anywhere in the error chain as final. But an outstanding proposal that one
		// replica refused can still be recovered from another, so only the refusal's text is kept.
		if e.Unknown && isRefusal(f) {
			f.Err = errors.New(f.Err.Error())
		}
		e.Causes = append(e.Causes, quorum.ReplicaCause{Node: p.Topology.Describe(f.Node), Err: f.Err})
	}
	return e
}

// isRefusal reports whether a replica failed because its table's validation rejected the rows.
func isRefusal(f quorum.ReplicaFailure) bool { return errors.As(f.Err, new(*replica.Refusal)) }

// readAndCheck reads the row from the nearest replica, usually this node, and evaluates the condition. A
// false condition is confirmed with a monotonic read before its error is returned. If a read fails, both
// results are nil.
func (p *proposer) readAndCheck(ctx context.Context) (Read, error) {
	read, err := p.Replicas.ReadNearest(ctx, p.row, p.subject)
	if err != nil {
		return nil, nil
	}

	// A stale row is a safe basis for a fast proposal, which replicas accept only on top of their own state.
	if p.write.Check(read) == nil {
		return read, nil
	}
	read.Close()

	// A refusal is final, so it must rest on a state that is current, and that no later read can miss.
	if read, err = p.Replicas.ReadMonotonic(ctx, p.row, p.subject); err != nil {
		return nil, nil
	}
	if err := p.write.Check(read); err != nil {
		read.Close()
		return nil, err
	}
	return read, nil
}

// buildProposal sets p.proposal to a successor of the state in read.
func (p *proposer) buildProposal(b replica.Ballot, read Read) error {
	state, err := p.stateOf(read)
	if err != nil {
		return err
	}

	head := state.NextHead(purgeMark(read), b.Stamp, p.write.ID)
	rows, err := p.write.Build(head)
	p.proposal = &replica.Proposal{Ballot: b, Head: head, Rows: rows, Lasting: p.write.Lasting}
	return err
}

// sendProposal runs the Accept phase for p.proposal.
func (p *proposer) sendProposal(ctx context.Context, view migration.View, b replica.Ballot) error {
	return p.runAccept(ctx, view, replica.PaxosRequest{Ballot: b, Proposal: p.proposal, Began: p.write.Began})
}

// prepareBallot runs the Prepare phase of a write. One that has been refused only needs its ballot to withdraw, and so
// sends no probe.
func (p *proposer) prepareBallot(ctx context.Context, view migration.View, b replica.Ballot) (read Read, used bool,
	err error) {
	if p.refusal != nil {
		return p.runPrepare(ctx, view, b, nil)
	}
	read, used, err = p.runPrepare(ctx, view, b, p.write.Probe)
	if err != nil {
		p.recordRefusal()
	}
	return read, used, err
}

// recordRefusal sets p.refusal if a replica has refused the last unsuccessful round.
func (p *proposer) recordRefusal() {
	if i := slices.IndexFunc(p.causes, isRefusal); i >= 0 {
		p.refusal = p.causes[i].Err
	}
}

// trySlowPath runs one full Paxos attempt: it prepares a new ballot, evaluates the condition against the
// current state, and proposes the write.
//
// Errors: errPreempted if a competing attempt won or a quorum is unavailable; errUndecided. Any other is final.
func (p *proposer) trySlowPath(ctx context.Context) (replica.Head, error) {
	view, err := p.currentView()
	if err != nil {
		return replica.Head{}, err
	}
	b, err := p.nextBallot(ctx)
	if err != nil { // an earlier proposal may still be decided
		return replica.Head{}, quorum.CoordinatorError("write", p.subject, err, p.proposal != nil)
	}

	read, used, err := p.prepareBallot(ctx, view, b)
	if err != nil {
		return replica.Head{}, errPreempted // p.causes keeps the reason for timeoutError
	}
	defer read.Close()
	state, err := p.stateOf(read)
	if err != nil {
		return replica.Head{}, err
	}

	// Look for this write's own earlier proposal first. If it was decided, it has probably made the condition
	// false, and evaluating that would report a successful write as refused.
	if done, err := p.checkProposalOutcome(state); done || err != nil {
		p.closeBallot(view, b, read).FinishInBackground(0)
		return p.proposal.Head, err
	}

	// A refusal promises that the write never takes effect, so an outstanding proposal must be withdrawn
	// first.
	if err := p.write.Check(read); err != nil {
		if p.proposal != nil { // the row changed without a new head, or the condition depends on the time
			return replica.Head{}, p.withdrawProposal(ctx, view, b, read, err)
		}
		p.closeBallot(view, b, read).FinishInBackground(0)
		return replica.Head{}, err
	}
	if p.refusal != nil {
		return replica.Head{}, p.withdrawProposal(ctx, view, b, read, p.refusal)
	}

	// A ballot carries a single value, and Prepare has spent this one on a recovered proposal.
	if used {
		return replica.Head{}, errUndecided
	}
	if p.proposal == nil {
		if err := p.buildProposal(b, read); err != nil {
			return replica.Head{}, err
		}
	}

	if err := p.sendProposal(ctx, view, b); err != nil {
		// Other replicas may have accepted what one refused. Remember the refusal, and let the next attempt
		// either find the proposal decided or withdraw it.
		p.recordRefusal()

		// The next Prepare would recover the proposal from a replica whose rules are out of date, without validation.
		if p.refusalsPreventDecision(view) {
			return replica.Head{}, p.withdrawProposal(ctx, view, b, read, p.refusal)
		}
		return replica.Head{}, errPreempted
	}
	p.decidedAt = b
	return p.proposal.Head, nil
}

// refusalsPreventDecision reports whether so many replicas have refused the last round that no live set can have a
// write quorum for it. Neither this coordinator nor a reader can then have taken its proposal for decided.
func (p *proposer) refusalsPreventDecision(view migration.View) bool {
	mayHaveAccepted := func(n rt.NodeID) bool {
		return !slices.ContainsFunc(p.causes, func(f quorum.ReplicaFailure) bool { return f.Node == n && isRefusal(f) })
	}
	return !slices.ContainsFunc(view.Live, func(s layout.QuorumSet) bool { return s.HasWriteQuorum(mayHaveAccepted) })
}

// withdrawProposal ensures that the outstanding proposal can never be decided, and then returns refusal.
//
// Errors: refusal; errPreempted if the withdrawal is not certain.
func (p *proposer) withdrawProposal(ctx context.Context, view migration.View, b replica.Ballot, read Read,
	refusal error) error {
	return cmp.Or(p.closeBallotAtQuorum(ctx, view, b, read), refusal)
}

// checkProposalOutcome determines from the state that Prepare found whether the outstanding proposal was decided. It
// clears p.proposal if the proposal was not decided and never can be.
//
// Errors: *quorum.Error with ErrOverwritten if the proposal may have been decided and then replaced by a
// plain write; *quorum.Error if it was decided although a replica had refused it. Both match quorum.ErrUnknown.
func (p *proposer) checkProposalOutcome(state replica.PaxosState) (done bool, err error) {
	if p.proposal == nil {
		return false, nil
	}

	proposed := p.proposal.Head
	happened, known := state.Head.ProposalOutcome(proposed)
	if p.amendsReplacedValue(state) {
		known = false // the ancestors of state were decided elsewhere, and would not include the proposal
	}
	switch {
	case state.IsDirectSuccessor(proposed): // still undecided, and only this write can decide the proposal
		return false, nil
	case p.refusal != nil && (happened || state.ConfirmsLasting(p.proposal)):
		// A recovery may have bypassed the refusal, for example in a bucket that has since been deleted. Only the text
		// of the refusal is kept, as in timeoutError.
		return false, quorum.CoordinatorError("write", p.subject, errors.New(p.refusal.Error()), true)
	case happened, state.ConfirmsLasting(p.proposal):
		return true, nil
	case known:
		p.proposal = nil // a competing proposal was decided instead
		return false, nil
	}

	// Even a fast proposal that a replica has rejected may have been decided. Another node could recover it at any
	// time until the plain write was on a write quorum, which may have been after this attempt's Prepare.
	return false, quorum.CoordinatorError("write", p.subject, ErrOverwritten, true)
}

// amendsReplacedValue reports whether the outstanding proposal amends a value that a newer one has replaced in state.
// See replica.VoteHooks.Amends.
func (p *proposer) amendsReplacedValue(state replica.PaxosState) bool {
	schema, err := p.Registry.Schema(p.row.Table)
	if err != nil {
		return false
	}
	proposed, err := schema.State(p.proposal.Rows[len(p.proposal.Rows)-1].Value)
	if err != nil || proposed.Amends == (replica.Head{}) {
		return false
	}
	return cmp.Or(state.Amends, state.Head).Compare(proposed.Amends) > 0
}

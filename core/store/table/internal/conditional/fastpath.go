package conditional

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// A conditional write is decided by Paxos. On the slow path, a Prepare phase collects promises for a ballot,
// the number of the attempt, and an Accept phase then proposes the new row. The fast path saves the first
// phase: a replica accepts only if the proposal directly succeeds its own head, which identifies the state of
// its row. Another node that finds an accepted proposal may complete it, which is called recovery. In a voted
// table, such as that of the objects, every write changes the head.

// tryFastPath proposes without a Prepare phase, which decides the write if all replicas accept. It tries
// twice: on top of the given state, and then on top of the newer state found in the replies.
//
// Errors: errUndecided if the write must continue on the slow path. Any other is final.
func (p *proposer) tryFastPath(ctx context.Context, current Read) (replica.Head, error) {
	// Plain writes of an unvoted row leave its head as it is, so a replica cannot tell that the coordinator missed one.
	s, err := p.Registry.Schema(p.row.Table)
	isVoted := err == nil && s.Voted()
	if !isVoted {
		return replica.Head{}, errUndecided
	}

	for range 2 {
		// The fast quorum is all replicas of one set, so there is none during a migration.
		view, err := p.currentView()
		hasOneSet := err == nil && len(view.Live) == 1
		if !hasOneSet {
			return replica.Head{}, errUndecided
		}

		// current may be stale. That is safe, because a replica with another state rejects the proposal.
		b, err := p.nextBallot(ctx)
		if err == nil {
			err = p.buildProposal(b, current)
		}
		if err != nil {
			return replica.Head{}, err
		}

		seen, err := p.sendFastProposal(ctx, view, b)
		if err == nil {
			return p.proposal.Head, nil
		}
		if seen == nil {
			// The proposal may still be decided. Keep it, so that the slow path finds out.
			return replica.Head{}, errUndecided
		}

		// So many replicas rejected the proposal that it can never be decided, which makes a refusal definite.
		// A refusal is an objection to the write itself, and not to its ballot or base.
		abandoned := p.proposal.Head
		p.proposal = nil
		if p.refusal != nil {
			return replica.Head{}, p.refusal
		}

		// The replies need not be from a quorum, so only the slow path may report a false condition.
		if !p.isConclusive(seen, abandoned) || p.write.Check(seen) != nil {
			return replica.Head{}, errUndecided
		}
		current = seen
	}
	return replica.Head{}, errUndecided
}

// sendFastProposal sends p.proposal to all replicas as a fast proposal, and succeeds if it is decided. If a write
// quorum accepts it but another replica rejects it or is unresponsive, a regular Accept round decides it.
//
// After an error, seen is nil if the proposal may still be decided. Otherwise it is the join of the replicas' rows.
func (p *proposer) sendFastProposal(ctx context.Context, view migration.View, b replica.Ballot) (seen Read, err error) {
	round := p.sendToAll(view, replica.PaxosRequest{
		Phase:    replica.FastAccept,
		Ballot:   b,
		Proposal: p.proposal,
		Began:    p.write.Began,
	})
	defer round.FinishInBackground(p.proposal.Size())
	seen = p.Replicas.NewRead(view, p.row, p.subject, nil)
	votes := p.gatherFastVotes(ctx, view.Live[0], round, seen)

	accepted := votes.accepted
	switch {
	case !votes.mayBeDecided():
		return seen, errPreempted
	case !votes.hasWriteQuorum():
		return nil, errPreempted // the silent replicas may have accepted
	case len(accepted) < len(votes.set.Nodes):
		// A write quorum does not decide a fast proposal. But it has promised b, which takes the place of
		// Prepare.
		if err := p.sendProposal(ctx, view, b); err != nil {
			return nil, err
		}
	}

	if !quorum.BeforeDeadline(p.Env, ctx) {
		return nil, context.DeadlineExceeded
	}
	p.Env.Sometimes("a conditional write took one round", len(accepted) == len(votes.set.Nodes))
	p.decidedAt = b
	return nil, nil
}

// fastVotes holds the answers to a fast proposal. A replica whose call failed is in neither map, because it may have
// accepted.
type fastVotes struct {
	set                layout.QuorumSet
	accepted, rejected map[rt.NodeID]bool
}

func (v fastVotes) hasWriteQuorum() bool {
	return v.set.HasWriteQuorum(func(n rt.NodeID) bool { return v.accepted[n] })
}

// mayBeDecided reports whether a read quorum may have accepted. A recovery that finds no other replica in sync cannot
// rule the proposal out, and decides it.
func (v fastVotes) mayBeDecided() bool {
	return v.set.HasReadQuorum(func(n rt.NodeID) bool { return !v.rejected[n] })
}

// isSettled reports whether further answers cannot change the next step: a decision is impossible, or it needs an
// Accept round for which enough replicas have promised.
func (v fastVotes) isSettled() bool {
	if !v.mayBeDecided() {
		return true
	}
	return v.hasWriteQuorum() && len(v.rejected) > 0
}

// gatherFastVotes collects the answers to a fast proposal until they are settled or the rest are overdue. It joins the
// replicas' rows into seen.
func (p *proposer) gatherFastVotes(ctx context.Context, set layout.QuorumSet, round *Round, seen Read) fastVotes {
	votes := fastVotes{set: set, accepted: map[rt.NodeID]bool{}, rejected: map[rt.NodeID]bool{}}
	var replied []rt.NodeID
	hasReplied := func(n rt.NodeID) bool { return slices.Contains(replied, n) }
	for began := p.Env.Now(); round.Outstanding() > 0 && !votes.isSettled(); {
		usual := p.ExpectedDelay(set.Nodes, hasReplied)
		if usual == 0 {
			break
		}

		// Round-trip estimates do not include commit latency. No reply is overdue before those of a write quorum,
		// which the slow path needs too, and if these were late, the others may be as late again.
		var wait time.Duration // no limit
		if set.HasWriteQuorum(hasReplied) {
			wait = max((usual - (p.Env.Now() - began)).Abs(), time.Nanosecond)
		}
		reply, err := round.Next(ctx, wait)
		if err != nil {
			break
		}

		replied = append(replied, reply.Node)
		p.observeStamps(reply)
		switch answer := voteOf(reply); answer.Vote {
		case quorum.Newest:
			votes.accepted[reply.Node] = true
		case quorum.Refused, quorum.TooOld:
			votes.rejected[reply.Node] = true
			if refusal, ok := errors.AsType[*replica.Refusal](answer.Err); ok {
				p.refusal = refusal
			}
		}

		if reply.Err == nil && reply.Value.InSync {
			seen.AddReply(reply)
		}
	}
	return votes
}

// isConclusive reports whether the replies give the same guarantee as a monotonic read: no proposal but the abandoned
// one is pending, and a write quorum holds the state.
func (p *proposer) isConclusive(read Read, abandoned replica.Head) bool {
	decided, sure, err := p.findDecidedProposal(read, abandoned)
	if err != nil {
		return false
	}
	if decided != nil || !sure {
		return false
	}
	quorate, _, err := read.Holders()
	return err == nil && quorate
}

package table

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// writeToQuorum is the quorum write. It reports whether a write quorum, such as two of three replicas, has stored
// each item of the attempt. Every read quorum contains one of those replicas, so every later read finds the write.
//
// There is one tally for each item, which compares its votes with the quorum in layout.QuorumSet.HasWriteQuorum.
// The replica's side is handleWrite, and the quorum read is fetchFromSet.
func (t *Tables) writeToQuorum(ctx context.Context, a *writeAttempt, tallies []*quorum.Tally) bool {
	// Send the write to all other replicas at once. This node's own replica follows the first of them.
	replicas := a.view.Targets()
	gate := t.newAdmissionGate(a, replicas)
	send := t.newReplicaWriter(a, len(replicas), gate, rpc.PriorityOf(ctx))
	round := quorum.StartRound(t.quorum, t.topology.Nearest(replicas), 0, replica.WriteTimeout, send)

	// Count the votes as they arrive, until each item has a quorum or cannot get one. After the hedge delay, an
	// item that a replica has found superseded stops waiting too. It is retried, unless an overdue vote settles it.
	var last rt.NodeID
	var latency time.Duration
	began := t.env.Now()
	for reply := range round.Gather(ctx, t.topology.HedgeDelay(replicas), tallies...) {
		t.tallyReply(reply, tallies)
		last, latency = reply.Node, t.env.Now()-began
	}
	t.awaitOverdueVotes(ctx, round, a.view.ReadSet().Nodes, tallies, began+overdueVoteFactor*latency)
	if gate != nil {
		gate.awaitOwnReplica(ctx, round, tallies, last)
		if !gate.ended.Load() && allAcked(tallies) {
			t.lateCommit.gate.Store(gate)
		}
	}
	if a.isOnce && slices.ContainsFunc(tallies, isRefused) {
		t.collectRefusals(ctx, round, replicas, tallies)
	}

	// Return at the quorum. The slower replicas still receive the write.
	round.FinishInBackground(a.req.size())
	return allAcked(tallies)
}

const (
	// overdueVoteFactor limits the wait for an overdue vote to this multiple of the time that the other votes took.
	overdueVoteFactor = 4
	// retryReserve is the time before a write's deadline that is kept for its retries.
	retryReserve = replica.WriteTimeout / 2
)

// awaitOverdueVotes postpones the retry of items that a connected voter can still acknowledge, at most until the
// monotonic time until. A client may have read and replaced such an item, which a higher timestamp would bring back.
//
// Source: core/cluster/quorum/DESIGN.md, "A retry can repeat a write".
func (t *Tables) awaitOverdueVotes(ctx context.Context, round *quorum.Round[*writeResponse], voters []rt.NodeID,
	tallies []*quorum.Tally, until time.Duration) {
	isUndecided := func(tally *quorum.Tally) bool { return tally.Verdict(false) == quorum.Waiting }
	isExpected := func(id rt.NodeID) bool {
		return !tallies[0].Answered(id) && (id == t.env.Self() || t.endpoint.Connected(id))
	}

	// During a layout change, an item that has won its vote still needs the other replica sets, and is not retried.
	cannotRetry := func(tally *quorum.Tally) bool { return tally.Verdict(true) == quorum.Waiting }

	for round.Err() == nil && slices.ContainsFunc(tallies, isUndecided) {
		wait := until - t.env.Now()
		if left, ok := t.env.Remaining(ctx); ok {
			wait = min(wait, left-retryReserve)
		}
		if slices.ContainsFunc(tallies, cannotRetry) {
			wait = 0 // until the deadline
		} else if wait <= 0 || !slices.ContainsFunc(voters, isExpected) {
			return
		}

		reply, err := round.Next(ctx, wait)
		if err != nil {
			return
		}
		t.tallyReply(reply, tallies)
	}
}

// isRefused reports whether a replica's rules have kept an item from its quorum.
func isRefused(tally *quorum.Tally) bool {
	return tally.Verdict(false) == quorum.Exhausted && findRefusal(tally) != nil
}

// collectRefusals ends a round with the answers of all replicas, which show whether any has stored a refused item. The
// caller may write it again only if none has. A call that is still dialling ends as unsent.
func (t *Tables) collectRefusals(ctx context.Context, round *quorum.Round[*writeResponse], replicas []rt.NodeID,
	tallies []*quorum.Tally) {
	for round.Outstanding() > 0 {
		reply, err := quorum.Reply[*writeResponse]{}, rt.ErrTimeout
		if t.expectedDelay(replicas, tallies[0].Answered) > 0 {
			reply, err = round.Next(ctx, secondOpinionWait)
		}
		if errors.Is(err, rt.ErrTimeout) {
			round.Close()
			reply, err = round.Next(ctx, 0)
		}
		if err != nil {
			return
		}
		t.tallyReply(reply, tallies)
	}
}

func allAcked(tallies []*quorum.Tally) bool {
	return !slices.ContainsFunc(tallies, func(tally *quorum.Tally) bool { return tally.Verdict(false) != quorum.Acked })
}

// newReplicaWriter returns the function that delivers an attempt to one replica. A replica whose call fails, even
// after the quorum is reached, gets a hint, so that it catches up before the next regular anti-entropy pass.
// gate may be nil.
func (t *Tables) newReplicaWriter(a *writeAttempt, replicas int, gate *admissionGate,
	priority rpc.Priority) func(context.Context, rt.NodeID) (*writeResponse, error) {
	// replanAttempt may change a while calls are in flight.
	view := a.view
	req := a.req
	dependents := a.Dependents

	if gate != nil {
		replicas-- // this node's replica takes no part in a speculation
	}
	send := t.senderFor(a, replicas)
	write := func(ctx context.Context, to rt.NodeID) (*writeResponse, error) {
		ctx = rpc.WithPriority(ctx, priority)
		if gate != nil && to == t.env.Self() {
			return gate.storeAdmitted(ctx, req, dependents)
		}

		resp, err := send(ctx, to, req)
		if err == nil {
			resp, err = t.resendWithDependents(ctx, to, req, dependents, resp)
		}
		if gate != nil {
			gate.recordReply(to, resp, err)
		}
		if err != nil {
			t.Repairer.HintMissedWrite(to, view)
		}
		return resp, err
	}
	if a.marker == nil {
		return write
	}

	// A replica is not to blame for the time that it waits for blocks, or in the gate.
	marker, isPrompt := a.marker, !a.Speculative.awaitsBlocks()
	return func(ctx context.Context, to rt.NodeID) (*writeResponse, error) {
		if isPrompt && to != t.env.Self() {
			t.voters.noteCall(to)
		}
		resp, err := write(ctx, to)
		if !errors.Is(err, ErrPrecondition) && !errors.Is(err, errNotAdmitted) && !t.voters.noteReply(to, resp, err) {
			marker.noteMiss(t, req.PK)
		}
		return resp, err
	}
}

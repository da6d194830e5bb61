package table

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// secondOpinionWait is how long the coordinator's replica waits for the remaining peers once one peer has rejected
// an item. It leaves most of replica.WriteTimeout for storing the other items, or for a retry.
const secondOpinionWait = 2 * time.Second

// ownCommitWaitMin is the shortest wait for the local commit of an acknowledged write that has a chance of success.
const ownCommitWaitMin = 500 * time.Microsecond

// errNotAdmitted is the reason why the coordinator's own replica has not stored a write.
var errNotAdmitted = errors.New("did not store it, because no other replica has accepted it")

// admissionGate holds back one write attempt from the coordinator's own replica until another replica has admitted,
// that is stored, its items.
//
// A replica checks each write against the bucket's settings, but the coordinator's own replica is exactly as out of
// date as the coordinator, so its check proves nothing. If it stored a write that all others refuse or never receive,
// the request would fail, and anti-entropy would nevertheless spread the rows later, without any check.
//
// Source: DESIGN.md, "The coordinator's replica stores last".
type admissionGate struct {
	t          *Tables
	replies    *rt.Queue[quorum.Reply[*writeResponse]] // has room for the reply of each peer
	pending    []rt.NodeID                             // the peers whose replies awaitPeers has not seen
	unanswered atomic.Int32                            // the number of calls to peers that have not returned
	ended      atomic.Bool                             // storeAdmitted has returned
	votesEarly bool                                    // the attempt is replaceable, and uses modeVote
	stamp      hlc.Stamp                               // the timestamp of the attempt

	holdsVote bool                           // the attempt uses modeHold
	voters    layout.QuorumSet               // the read set
	seen      []quorum.Reply[*writeResponse] // the replies of the peers that are no longer pending
}

// newAdmissionGate returns the gate for an attempt that goes to the given replicas, or nil if it needs none.
func (t *Tables) newAdmissionGate(a *writeAttempt, replicas []rt.NodeID) *admissionGate {
	if t.storesLocallyFirst {
		return nil
	}
	isSelf := func(id rt.NodeID) bool { return id == t.env.Self() }
	needsPeer := func(set layout.QuorumSet) bool { return !set.HasWriteQuorum(isSelf) }

	// Rows of any other origin were read from a replica, which has therefore admitted them.
	isNewWrite := a.Origin == replica.Coordinator && !a.Decided
	if !isNewWrite || !slices.ContainsFunc(replicas, isSelf) || !slices.ContainsFunc(a.view.Live, needsPeer) {
		return nil
	}
	g := &admissionGate{
		t:          t,
		replies:    rt.NewQueue[quorum.Reply[*writeResponse]](t.env, len(replicas)),
		pending:    slices.DeleteFunc(slices.Clone(replicas), isSelf),
		votesEarly: a.Replaceable && a.mode == modeVote,
		stamp:      a.stamp,
		holdsVote:  a.mode == modeHold,
		voters:     a.view.ReadSet(),
	}
	g.unanswered.Store(int32(len(g.pending)))
	return g
}

// recordReply passes on the result of the call to a peer. It does not block.
func (g *admissionGate) recordReply(peer rt.NodeID, resp *writeResponse, err error) {
	g.unanswered.Add(-1)
	g.replies.TryPut(quorum.Reply[*writeResponse]{Node: peer, Value: resp, Err: err})
}

// storeAdmitted waits for the peers, and then stores the items that one of them has admitted on this node's replica.
//
// For every other item, the response repeats the rejection of a peer. The coordinator thus retries an item that is
// merely too old, which it would not do if it took its own replica for unavailable.
//
// Errors: errNotAdmitted if no peer has answered; those of the local write.
func (g *admissionGate) storeAdmitted(ctx context.Context, req *writeRequest,
	dependents *StoredDependents) (*writeResponse, error) {
	defer g.ended.Store(true)
	req = g.voteEarly(req)
	answers := g.awaitPeers(ctx, len(req.Items))
	if answers == nil {
		return nil, errNotAdmitted
	}
	if g.holdsVote && slices.ContainsFunc(answers, func(a wireAnswer) bool { return !a.isRejection() }) {
		req = g.holdVote(ctx, req)
	}
	if !slices.ContainsFunc(answers, wireAnswer.isRejection) {
		return g.storeLocally(ctx, req, dependents)
	}

	admitted := *req
	admitted.Items, admitted.WasNewest = nil, nil
	var positions []int
	for i, answer := range answers {
		if !answer.isRejection() {
			admitted.Items, positions = append(admitted.Items, req.Items[i]), append(positions, i)
			admitted.WasNewest = append(admitted.WasNewest, req.WasNewest != nil && req.WasNewest[i])
		}
	}
	if len(positions) > 0 {
		local, err := g.storeLocally(ctx, &admitted, dependents)
		if err != nil {
			return nil, err
		}
		for n, i := range positions {
			answers[i] = local.Answers[n]
		}
	}
	return &writeResponse{Answers: answers}, nil
}

// voteEarly returns the request for this node's replica, with the votes that it would cast now.
//
// While the gate waits for a slow response, a client can read the write from a peer and replace it. A vote that is cast
// after that would force a retry, and the write would take effect twice.
func (g *admissionGate) voteEarly(req *writeRequest) *writeRequest {
	if !g.votesEarly {
		return req
	}
	own := *req // the calls to the peers share req
	own.WasNewest = g.t.Store.PreviewVotes(replica.Batch{PK: req.PK, Items: req.Items, Plan: req.Plan}, g.stamp)
	return &own
}

// storeLocally writes to this node's replica. A speculative write needs no preconditions here, because the peer that
// admitted it has confirmed them.
func (g *admissionGate) storeLocally(ctx context.Context, req *writeRequest,
	dependents *StoredDependents) (*writeResponse, error) {
	self := g.t.env.Self()
	resp, err := methodWrite.Call(ctx, g.t.endpoint, self, req)
	if err != nil {
		return nil, err
	}
	return g.t.resendWithDependents(ctx, self, req, dependents, resp)
}

// awaitPeers returns the most favorable answer that any peer has given for each item, or nil if no peer has answered.
// It returns as soon as all items are admitted.
func (g *admissionGate) awaitPeers(ctx context.Context, items int) (best []wireAnswer) {
	for len(g.pending) > 0 {
		var reply quorum.Reply[*writeResponse]
		var err error
		switch {
		case best == nil:
			reply, err = g.replies.Get(ctx)
		case !slices.ContainsFunc(best, wireAnswer.isRejection):
			return best
		case slices.ContainsFunc(g.pending, g.t.endpoint.Connected):
			// The peer that has rejected an item may be the one that is out of date.
			reply, err = g.replies.GetFor(ctx, secondOpinionWait)
		default:
			// The remaining peers are offline. Waiting for their dials would delay every refusal by seconds.
			return best
		}
		if err != nil {
			return best
		}

		g.noteSeen(reply)
		if reply.Err != nil || len(reply.Value.Answers) != items {
			continue
		}
		if best == nil {
			best = slices.Clone(reply.Value.Answers)
		}
		for i, answer := range reply.Value.Answers {
			if answer.Vote.toVote() > best[i].Vote.toVote() {
				best[i] = answer
			}
		}
	}
	return best
}

func (g *admissionGate) noteSeen(reply quorum.Reply[*writeResponse]) {
	g.pending = slices.DeleteFunc(g.pending, func(id rt.NodeID) bool { return id == reply.Node })
	g.seen = append(g.seen, reply)
}

// isRejection reports whether the replica has answered without storing the item.
func (a wireAnswer) isRejection() bool { return a.Vote.toVote() < quorum.Stored }

// awaitOwnReplica collects the answer of this node's replica to a gated write that the peers alone have decided.
func (g *admissionGate) awaitOwnReplica(ctx context.Context, round *quorum.Round[*writeResponse],
	tallies []*quorum.Tally, lastPeer rt.NodeID) {
	t, self := g.t, g.t.env.Self()
	isStored := func(tally *quorum.Tally) bool { return tally.StoredCount() > 0 }
	tallyNext := func(wait time.Duration) bool {
		reply, err := round.Next(ctx, wait)
		if err == nil {
			t.tallyReply(reply, tallies)
		}
		return err == nil
	}

	switch {
	case slices.ContainsFunc(tallies, isStored):
		if tallies[0].Answered(self) {
			return
		}

		// The client's next request reads the local replica first, and may need another round trip if that lacks the
		// write. The local commit is thus worth a fraction of a round trip, but a slow disk must not cost more.
		patience := t.endpoint.Estimate(lastPeer).RTT.Least / 4
		if left, ok := t.env.Remaining(ctx); patience < ownCommitWaitMin || (ok && left < 2*patience) {
			return
		}
		for end := t.env.Now() + patience; patience > 0 && !tallies[0].Answered(self) && tallyNext(patience); {
			patience = end - t.env.Now()
		}
	case round.Err() != nil:
		// The deadline has passed. The error should blame the silent peers, and not the replica that waits for them.
		for _, tally := range tallies {
			tally.Add(self, quorum.WriteAnswer{Vote: quorum.Failed, Err: errNotAdmitted})
		}
	case g.unanswered.Load() == 0:
		// All peers have answered, so the remaining replies, including the local refusal, follow at once. Without them,
		// the outcome would be reported as unknown even if no peer was reached.
		for tallyNext(0) {
		}
	}
}

const (
	// lateCommitWaitMax limits lateCommit.await. It is ample for a working disk, and well below replica.ReadTimeout.
	lateCommitWaitMax = 500 * time.Millisecond
	// lateCommitPollInterval is the pause between two checks. Polling spares every write a lock for the rare reader.
	lateCommitPollInterval = 2 * time.Millisecond
)

// lateCommit tracks the latest write that this node has acknowledged before its own replica had stored it. A store
// commits in order, so that write stands for the earlier ones too. It is safe for concurrent use.
type lateCommit struct {
	gate atomic.Pointer[admissionGate]
}

// await waits for up to lateCommitWaitMax until this node's replica has finished that write.
func (c *lateCommit) await(ctx context.Context, env rt.Env) {
	gate := c.gate.Load()
	if gate == nil {
		return
	}
	for range lateCommitWaitMax / lateCommitPollInterval {
		if gate.ended.Load() || env.Sleep(ctx, lateCommitPollInterval) != nil {
			return
		}
	}
}

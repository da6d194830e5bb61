package table

import (
	"context"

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
	// Send the write to all replicas at once.
	replicas := a.view.Targets()
	send := t.newReplicaWriter(a, len(replicas), rpc.PriorityOf(ctx))
	round := quorum.StartRound(t.quorum, t.topology.Nearest(replicas), 0, replica.WriteTimeout, send)

	// Count the votes as they arrive, until each item has a quorum or cannot get one. After the hedge delay, an
	// item that a replica has found superseded stops waiting too, so that it can be retried.
	for reply := range round.Gather(ctx, t.topology.HedgeDelay(replicas), tallies...) {
		t.tallyReply(reply, tallies)
	}

	// Return at the quorum. The slower replicas still receive the write.
	round.FinishInBackground(a.req.size())
	return allAcked(tallies)
}

func allAcked(tallies []*quorum.Tally) bool {
	for _, tally := range tallies {
		if tally.Verdict(false) != quorum.Acked {
			return false
		}
	}
	return true
}

// newReplicaWriter returns the function that delivers an attempt to one replica. A replica whose call fails, even
// after the quorum is reached, gets a hint, so that it catches up before the next regular anti-entropy pass.
func (t *Tables) newReplicaWriter(a *writeAttempt, replicas int,
	priority rpc.Priority) func(context.Context, rt.NodeID) (*writeResponse, error) {
	view, req, parts := a.view, a.req, a.Parts // replanAttempt may change a while calls are in flight
	send := t.senderFor(a, replicas)
	return func(ctx context.Context, to rt.NodeID) (*writeResponse, error) {
		ctx = rpc.WithPriority(ctx, priority)
		resp, err := send(ctx, to, req)
		if err == nil {
			resp, err = t.resendWithParts(ctx, to, req, parts, resp)
		}
		if err != nil {
			t.Repairer.HintMissedWrite(to, view)
		}
		return resp, err
	}
}

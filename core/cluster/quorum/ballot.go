package quorum

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/timing"
	"granary/core/rt"
)

// ErrPreempted, as the error of a WriteAnswer, indicates that the replica has promised a higher Paxos ballot.
var ErrPreempted = errors.New("preempted by a higher ballot")

// ExpectedDelay returns the time within which the nodes that have not yet answered would normally respond. It
// returns 0 if none of them is expected to respond.
type ExpectedDelay func(nodes []rt.NodeID, answered func(rt.NodeID) bool) time.Duration

// NewExpectedDelay returns an ExpectedDelay that expects responses from node self and from connected nodes
// within their hedge delay.
func NewExpectedDelay(self rt.NodeID, connected func(rt.NodeID) bool,
	hedgeDelay func([]rt.NodeID) time.Duration) ExpectedDelay {
	return func(nodes []rt.NodeID, answered func(rt.NodeID) bool) time.Duration {
		expected := slices.DeleteFunc(slices.Clone(nodes), func(n rt.NodeID) bool {
			return answered(n) || (n != self && !connected(n))
		})
		if len(expected) == 0 {
			return 0
		}
		return hedgeDelay(expected)
	}
}

// GatherBallot is a variant of Gather for one Paxos phase, which is sent to all nodes at once.
//
// A ballot that one of three replicas has rejected needs both of the others, one of which may be slow or
// down, whereas a higher ballot would not need that replica. Once the tally is [Tally.RetryWouldReachQuorum],
// GatherBallot therefore ends without a verdict when the remaining nodes are overdue. It waits for their
// expected delay, and for at least half of the time elapsed so far, because round-trip estimates do not
// include commit latency.
func (r *Round[R]) GatherBallot(ctx context.Context, expectedDelay ExpectedDelay,
	tally *Tally) iter.Seq[Reply[R]] {
	env := r.engine.env
	return func(yield func(Reply[R]) bool) {
		defer timing.From(ctx).Begin(timing.Commit).End()
		began := env.Now()
		for tally.Verdict(false) == Waiting && r.Outstanding() > 0 {
			var wait time.Duration
			if tally.RetryWouldReachQuorum() {
				usual := expectedDelay(r.nodes, tally.Answered)
				if usual == 0 {
					return
				}
				elapsed := env.Now() - began
				wait = max(usual-elapsed, elapsed/2)
			}

			reply, err := r.Next(ctx, wait)
			if err != nil && !errors.Is(err, rt.ErrTimeout) {
				r.err = err
			}
			if err != nil || !yield(reply) {
				return
			}
		}
	}
}

// RetryWouldReachQuorum reports whether the tally is unacknowledged even though the replicas that have answered would
// suffice for a retry, because some of them rejected this attempt only for its ballot, timestamp or layout.
func (t *Tally) RetryWouldReachQuorum() bool {
	rejected := func(id rt.NodeID) bool {
		a, _ := t.answerOf(id)
		return a.Vote == TooOld || errors.Is(a.Err, ErrPreempted) || errors.Is(a.Err, migration.ErrOldLayout)
	}
	for i, set := range t.sets {
		counts := t.countsInSet(i)
		if !set.HasWriteQuorum(func(id rt.NodeID) bool { return counts(id) || rejected(id) }) {
			return false
		}
	}
	return t.Verdict(false) != Acked
}

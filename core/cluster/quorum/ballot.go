package quorum

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/rt"
)

// ErrPreempted, as the error of an Answer, means that the replica has promised a higher ballot.
var ErrPreempted = errors.New("preempted by a higher ballot")

// ExpectedDelay returns how long those of the nodes that have not answered usually take at most. It is 0 if
// none of them can be expected to answer.
type ExpectedDelay func(nodes []rt.NodeID, answered func(rt.NodeID) bool) time.Duration

// NewExpectedDelay returns an ExpectedDelay that expects answers from node self and from connected nodes,
// within their hedge delay.
func NewExpectedDelay(self rt.NodeID, connected func(rt.NodeID) bool,
	hedgeDelay func([]rt.NodeID) time.Duration) ExpectedDelay {
	return func(nodes []rt.NodeID, answered func(rt.NodeID) bool) time.Duration {
		expected := slices.DeleteFunc(slices.Clone(nodes), func(n rt.NodeID) bool {
			return answered(n) || n != self && !connected(n)
		})
		if len(expected) == 0 {
			return 0
		}
		return hedgeDelay(expected)
	}
}

// GatherBallot is Gather for one phase of Paxos, which was sent to all nodes at once.
//
// A ballot that one replica of three has rejected needs both others, and one of them may be silent or slow. A
// higher ballot would not need that one. So once the tally is [Tally.Contested], GatherBallot ends without a
// verdict when the remaining nodes are overdue. They get their expected delay, and at least half as long
// again as the others took, since round trip estimates do not include the time for a commit.
func (r *Round[R]) GatherBallot(ctx context.Context, expectedDelay ExpectedDelay,
	tally *Tally) iter.Seq[Reply[R]] {
	env := r.engine.env
	return func(yield func(Reply[R]) bool) {
		began := env.Now()
		for tally.Verdict(false) == Waiting && r.Outstanding() > 0 {
			var wait time.Duration
			if tally.Contested() {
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

// Contested reports whether the tally is not acknowledged, although the replicas that have answered would be
// enough for another attempt: those among them that rejected this one want a higher ballot or a newer layout.
func (t *Tally) Contested() bool {
	rejected := func(id rt.NodeID) bool {
		a, _ := t.answer(id)
		return a.Vote == TooOld || errors.Is(a.Err, ErrPreempted) || errors.Is(a.Err, migration.ErrOldLayout)
	}
	for i, set := range t.sets {
		counts := t.counts(i)
		if !set.Writes(func(id rt.NodeID) bool { return counts(id) || rejected(id) }) {
			return false
		}
	}
	return t.Verdict(false) != Acked
}

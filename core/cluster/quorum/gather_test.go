package quorum

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/sim/sched"
)

var set3 = layout.QuorumSet{Version: 1, Nodes: three, Write: 2, Read: 2}

// gathered runs a round over three nodes, of which first are asked at once, and adds each reply as vote to
// tally. It returns the time that took, and how many nodes were asked.
func gathered(env *sched.Env, e *RoundRunner, ctx context.Context, first int, hedgeDelay time.Duration, vote Vote,
	delays map[rt.NodeID]int, tally *Tally) (took time.Duration, asked int, err error) {
	reply := after(env, delays)
	r := StartRound(e, three, first, time.Hour, func(ctx context.Context, id rt.NodeID) (int, error) {
		asked++
		if delays[id] < 0 {
			return 0, errors.New("broken")
		}
		return reply(ctx, id)
	})
	defer r.Close()
	began := env.Now()
	for reply := range r.Gather(ctx, hedgeDelay, tally) {
		tally.Add(reply.Node, reply.ToAnswer(vote))
	}
	return env.Now() - began, asked, r.Err()
}

// TestGather checks that Gather ends as soon as the tally has a verdict, and calls more nodes only when
// necessary.
func TestGather(t *testing.T) {
	const ms = time.Millisecond
	tests := []struct {
		name       string
		first      int
		hedgeDelay time.Duration
		vote       Vote
		delays     [3]int // in ms; -1: fails at once
		took       time.Duration
		asked      int
		verdict    Verdict
		err        error
	}{
		{
			name:       "two of three",
			first:      0,
			hedgeDelay: 0,
			vote:       Newest,
			delays:     [3]int{10, 20, 900},
			took:       20 * ms,
			asked:      3,
			verdict:    Acked,
		},
		{
			name:       "one fails",
			first:      0,
			hedgeDelay: 0,
			vote:       Newest,
			delays:     [3]int{-1, 20, 30},
			took:       30 * ms,
			asked:      3,
			verdict:    Acked,
		},
		{
			name:       "two fail",
			first:      0,
			hedgeDelay: 0,
			vote:       Newest,
			delays:     [3]int{-1, -1, 900},
			took:       0,
			asked:      3,
			verdict:    Exhausted,
		},
		{
			name:       "a hedge",
			first:      2,
			hedgeDelay: 50 * ms,
			vote:       Newest,
			delays:     [3]int{10, 900, 10},
			took:       70 * ms,
			asked:      3,
			verdict:    Acked,
		},
		{
			name:       "no hedge",
			first:      2,
			hedgeDelay: 50 * ms,
			vote:       Newest,
			delays:     [3]int{10, 40, 10},
			took:       40 * ms,
			asked:      2,
			verdict:    Acked,
		},
		{
			name:       "the next after a failure",
			first:      2,
			hedgeDelay: 0,
			vote:       Newest,
			delays:     [3]int{-1, 40, 10},
			took:       50 * ms,
			asked:      3,
			verdict:    Acked,
		},
		{
			name:       "superseded, silence",
			first:      0,
			hedgeDelay: 50 * ms,
			vote:       Superseded,
			delays:     [3]int{10, 900, 900},
			took:       60 * ms,
			asked:      3,
			verdict:    RetryNewer,
		},
		{
			name:       "a deadline",
			first:      0,
			hedgeDelay: 0,
			vote:       Newest,
			delays:     [3]int{10, 2000, 2000},
			took:       1000 * ms,
			asked:      3,
			verdict:    Waiting,
			err:        context.DeadlineExceeded,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inSim(t, 0, func(env *sched.Env, e *RoundRunner) {
				ctx, cancel := env.WithTimeout(env.Background(), time.Second)
				defer cancel()
				tally := NewTally(migration.View{Live: []layout.QuorumSet{set3}}, true)
				delays := map[rt.NodeID]int{}
				for i, d := range tt.delays {
					delays[node(i)] = d
				}
				took, asked, err := gathered(env, e, ctx, tt.first, tt.hedgeDelay, tt.vote, delays, tally)
				if v := tally.Verdict(tt.hedgeDelay > 0); took != tt.took || asked != tt.asked ||
					v != tt.verdict || !errors.Is(err, tt.err) {
					t.Errorf("after %v, %d asked: %v, %v; want %+v", took, asked, v, err, tt)
				}
			})
		})
	}
}

// TestExactWaitsForAllAnswers checks that an exact tally is exhausted only after all replicas have answered.
func TestExactWaitsForAllAnswers(t *testing.T) {
	inSim(t, 0, func(env *sched.Env, e *RoundRunner) {
		tally := NewTally(migration.View{Live: []layout.QuorumSet{set3}}, true).WaitForAllAnswers()
		delays := map[rt.NodeID]int{node(0): -1, node(1): -1, node(2): 300}
		took, _, _ := gathered(env, e, env.Background(), 0, 0, Newest, delays, tally)
		if took != 300*time.Millisecond || tally.Verdict(false) != Exhausted || tally.StoredCount() != 1 {
			t.Errorf("verdict %v after %v with %d stored", tally.Verdict(false), took, tally.StoredCount())
		}
	})
}

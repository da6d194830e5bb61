package quorum

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/sim/sched"
)

// inSim runs f as a task of a simulated node that has an engine, and checks that no task is left.
func inSim(t *testing.T, seed uint64, f func(env *sched.Env, e *RoundRunner)) {
	t.Helper()
	s := sched.New(sched.Options{Seed: seed, Shuffle: seed%2 == 1, YieldPerMille: int(seed%3) * 100})
	defer s.Stop()
	env := s.NewEnv(node(0), "a")
	group := rt.NewGroup(env, env.Background())
	e := New(env, group)
	done := false
	env.Go("test", func() { f(env, e); done = true })
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
	if !done || group.Live() != 0 || e.BackgroundCalls() != 0 || e.bytes != 0 {
		t.Fatalf("seed %d: done %v, %d calls live, %d in the background with %d bytes\n%s", seed, done,
			group.Live(), e.BackgroundCalls(), e.bytes, s.DescribeTasks())
	}
}

var three = []rt.NodeID{node(0), node(1), node(2)}

// after answers with the node's number after its delay, in milliseconds.
func after(env *sched.Env, delays map[rt.NodeID]int) func(context.Context, rt.NodeID) (int, error) {
	return func(ctx context.Context, id rt.NodeID) (int, error) {
		err := env.Sleep(ctx, time.Duration(delays[id])*time.Millisecond)
		return int(id[0]) - 1, err
	}
}

func TestRepliesComeInOrderOfArrival(t *testing.T) {
	for seed := range uint64(6) {
		inSim(t, seed, func(env *sched.Env, e *RoundRunner) {
			r := StartRound(e, three, 0, time.Hour,
				after(env, map[rt.NodeID]int{node(0): 30, node(1): 10, node(2): 20}))
			var got []int
			for r.Outstanding() > 0 {
				reply, err := r.Next(env.Background(), 0)
				if err != nil || reply.Err != nil {
					t.Fatal(err, reply.Err)
				}
				got = append(got, reply.Value)
			}
			if !slices.Equal(got, []int{1, 2, 0}) {
				t.Errorf("seed %d: replies %v", seed, got)
			}
			if _, err := r.Next(env.Background(), 0); !errors.Is(err, ErrAllAnswered) {
				t.Errorf("after the last: %v", err)
			}
			r.Close()
		})
	}
}

func TestCallNextCallsOneNode(t *testing.T) {
	for seed := range uint64(6) {
		inSim(t, seed, func(env *sched.Env, e *RoundRunner) {
			asked := 0
			slow := after(env, map[rt.NodeID]int{node(0): 1000, node(1): 1000, node(2): 5})
			r := StartRound(e, three, 1, time.Hour, func(ctx context.Context, id rt.NodeID) (int, error) {
				asked++
				return slow(ctx, id)
			})
			for want := 1; want <= 3; want++ {
				_, err := r.Next(env.Background(), 50*time.Millisecond)
				if asked != want {
					t.Fatalf("%d asked, want %d", asked, want)
				}
				if late := want < 3; late != errors.Is(err, rt.ErrTimeout) {
					t.Fatalf("with %d asked: %v", want, err)
				}
				if more := r.CallNext(); more != (want < 3) {
					t.Fatalf("More after %d: %v", want, more)
				}
			}
			if r.Outstanding() != 2 {
				t.Errorf("%d outstanding", r.Outstanding())
			}
			r.Close()
			for range 2 {
				if reply, err := r.Next(env.Background(), 0); err != nil ||
					!errors.Is(reply.Err, context.Canceled) {
					t.Errorf("after Close: %v, %v", reply.Err, err)
				}
			}
		})
	}
}

// TestNextEndsWithItsContext checks that the calls continue when the caller stops waiting.
func TestNextEndsWithItsContext(t *testing.T) {
	inSim(t, 0, func(env *sched.Env, e *RoundRunner) {
		r := StartRound(e, three, 0, time.Hour, after(env,
			map[rt.NodeID]int{node(0): 20, node(1): 20, node(2): 20}))
		ctx, cancel := env.WithTimeout(env.Background(), 10*time.Millisecond)
		defer cancel()
		if _, err := r.Next(ctx, 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		if reply, err := r.Next(env.Background(), 0); err != nil || reply.Err != nil {
			t.Errorf("afterwards: %v, %v", err, reply.Err)
		}
		r.Close()
	})
}

func TestPanicIsAnAnswer(t *testing.T) {
	inSim(t, 0, func(env *sched.Env, e *RoundRunner) {
		r := StartRound(e, three[:1], 0, time.Hour,
			func(context.Context, rt.NodeID) (int, error) { panic(rt.InjectedPanic("oops")) })
		reply, err := r.Next(env.Background(), 0)
		if p := (*rt.PanicError)(nil); err != nil || !errors.As(reply.Err, &p) {
			t.Errorf("got %v, %v", reply.Err, err)
		}
		r.FinishInBackground(1)
	})
}

// TestDetach checks that background calls are counted, and their context stays alive, until they finish
// (invariant 6).
func TestDetach(t *testing.T) {
	for seed := range uint64(6) {
		inSim(t, seed, func(env *sched.Env, e *RoundRunner) {
			finished, cut := 0, 0
			r := StartRound(e, three, 0, time.Hour, func(ctx context.Context, id rt.NodeID) (int, error) {
				err := env.Sleep(ctx, time.Duration(id[0])*10*time.Millisecond)
				if finished++; err != nil {
					cut++
				}
				return 0, err
			})
			if _, err := r.Next(env.Background(), 0); err != nil {
				t.Fatal(err)
			}
			r.FinishInBackground(100)
			if e.BackgroundCalls() != 2 || e.bytes != 200 {
				t.Errorf("%d calls with %d bytes in the background", e.BackgroundCalls(), e.bytes)
			}
			env.Sleep(rt.Forever, time.Second)
			if finished != 3 || cut != 0 || e.BackgroundCalls() != 0 || r.ctx.Err() == nil {
				t.Errorf("%d finished, %d cut, %d go on, context %v", finished, cut, e.BackgroundCalls(), r.ctx.Err())
			}
		})
	}
}

// TestDetachWithinLimits checks that a round that would exceed a background limit is canceled entirely
// (invariant 6).
func TestDetachWithinLimits(t *testing.T) {
	tests := []struct {
		name     string
		bytes    int64
		detached int // rounds of three that fit
	}{
		{name: "calls", bytes: 0, detached: BackgroundMax / 3},
		{name: "bytes", bytes: BackgroundBytesMax / 30, detached: 10},
		{name: "one is too much", bytes: BackgroundBytesMax, detached: 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inSim(t, 0, func(env *sched.Env, e *RoundRunner) {
				rounds, cut := tt.detached+5, 0
				for range rounds {
					r := StartRound(e, three, 0, time.Hour,
						func(ctx context.Context, _ rt.NodeID) (int, error) {
							err := env.Sleep(ctx, time.Minute)
							if err != nil {
								cut++
							}
							return 0, err
						})
					r.FinishInBackground(tt.bytes)
				}
				env.Sleep(rt.Forever, time.Second)
				if e.BackgroundCalls() != 3*tt.detached || cut != 15 {
					t.Errorf("%d in the background, %d cut, want %d and 15", e.BackgroundCalls(), cut, 3*tt.detached)
				}
			})
		})
	}
}

// TestDrain checks that every value is either consumed or drained, whenever the calls finish (invariant 7).
func TestDrain(t *testing.T) {
	for seed := range uint64(24) {
		inSim(t, seed, func(env *sched.Env, e *RoundRunner) {
			made := 0
			taken := 0
			drained := 0
			r := StartRound(e, three, 0, time.Hour, func(ctx context.Context, id rt.NodeID) (int, error) {
				wait := time.Duration(int(id[0])*int(seed%4)) * time.Millisecond
				if err := env.Sleep(ctx, wait); err != nil && id != node(2) {
					return 0, err // node 2 does not notice that it was cancelled
				}
				made++
				return 1, nil
			})
			for range seed % 3 {
				if reply, err := r.Next(env.Background(), 5*time.Millisecond); err == nil {
					taken += reply.Value
				}
			}
			r.Close()
			r.DrainReplies(func(v int) { drained += v })
			env.Sleep(rt.Forever, time.Second)
			if made == 0 || made != taken+drained {
				t.Errorf("seed %d: %d made, %d taken, %d drained", seed, made, taken, drained)
			}
		})
	}
}

// TestLateRepliesAreLeftForDrain checks that replies found after the deadline do not count and remain
// available to DrainReplies.
func TestLateRepliesAreLeftForDrain(t *testing.T) {
	inSim(t, 1, func(env *sched.Env, e *RoundRunner) {
		ctx, cancel := env.WithTimeout(env.Background(), time.Second)
		defer cancel()
		r := StartRound(e, three, 0, time.Hour, after(env, nil))
		defer r.Close()
		_, early := r.Next(ctx, 0)
		env.Sleep(env.Background(), time.Second)
		if reply, late := r.Next(ctx, 0); early != nil || !errors.Is(late, context.DeadlineExceeded) {
			t.Errorf("before the deadline: %v; at it: %+v, %v", early, reply, late)
		}
		drained := 0
		r.DrainReplies(func(int) { drained++ })
		env.Sleep(env.Background(), time.Second)
		if drained != 2 {
			t.Errorf("%d answers drained, want 2", drained)
		}
	})
}

// TestBeforeDeadline checks that answers found after the deadline do not count.
func TestBeforeDeadline(t *testing.T) {
	inSim(t, 1, func(env *sched.Env, _ *RoundRunner) {
		ctx, cancel := env.WithTimeout(env.Background(), time.Second)
		early := BeforeDeadline(env, ctx) && BeforeDeadline(env, env.Background())
		env.Sleep(env.Background(), time.Second)
		late := BeforeDeadline(env, ctx)
		cancel()
		ended, end := env.WithCancel(env.Background())
		end()
		if !early || late || BeforeDeadline(env, ended) {
			t.Errorf("in time before the deadline: %v, at it: %v, without one that ended: %v", early, late,
				BeforeDeadline(env, ended))
		}
	})
}

// TestWaitIsChargedToTheReplicaThatCausedIt checks that a request blames the replica that completed its quorum,
// or the one that a hedged request bypassed, and never a slower one that it did not need.
func TestWaitIsChargedToTheReplicaThatCausedIt(t *testing.T) {
	for _, c := range []struct {
		name       string
		first      int
		hedge      time.Duration
		delays     map[rt.NodeID]int
		want       rt.NodeID
		wantWaited time.Duration
	}{
		{
			name:       "quorum",
			first:      3,
			hedge:      0,
			delays:     map[rt.NodeID]int{node(0): 1, node(1): 900, node(2): 500},
			want:       node(2),
			wantWaited: 500,
		},
		{
			name:       "hedge",
			first:      2,
			hedge:      100 * time.Millisecond,
			delays:     map[rt.NodeID]int{node(0): 1, node(1): 900, node(2): 20},
			want:       node(1),
			wantWaited: 101,
		},
	} {
		inSim(t, 0, func(env *sched.Env, e *RoundRunner) {
			record := timing.Start(env)
			r := StartRound(e, three, c.first, time.Hour, after(env, c.delays))
			defer r.Close()
			for replies := 0; replies < 2; {
				if _, err := r.Next(timing.With(env.Background(), record), c.hedge); err == nil {
					replies++
				} else {
					r.CallNext()
				}
			}
			if got := record.Finish(); got.Replica != c.want || got.ReplicaWait != c.wantWaited*time.Millisecond {
				t.Errorf("%s: waited %v for node %d", c.name, got.ReplicaWait, got.Replica[0]-1)
			}
		})
	}
}

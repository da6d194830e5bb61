package group_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/group"
	"granary/core/lib/kv/overlay"
	"granary/core/rt"
	"granary/sim/sched"
)

// engine counts commits, each of which takes a millisecond. It stores nothing.
type engine struct {
	env    rt.Env
	sizes  []int // writes of each commit
	fail   error
	panics bool
	gather time.Duration
}

func (e *engine) GatherTime() time.Duration { return e.gather }

type nothing struct{}

func (nothing) Get([]byte) []byte                             { return nil }
func (nothing) AscendKeys(_, _ []byte, _ func([]byte) bool)   {}
func (nothing) Ascend(_, _ []byte, _ func(_, _ []byte) bool)  {}
func (nothing) Descend(_, _ []byte, _ func(_, _ []byte) bool) {}
func (e *engine) View(f func(kv.Reader) error) error          { return f(nothing{}) }
func (e *engine) Commit(ctx context.Context, w *overlay.Overlay) error {
	e.sizes = append(e.sizes, w.Len())
	if err := e.env.Sleep(ctx, time.Millisecond); err != nil {
		return err
	}
	if e.panics {
		panic(rt.InjectedPanic("engine"))
	}
	return e.fail
}

// run runs f as a task with a committer over a fresh engine.
func run(t *testing.T, f func(env *sched.Env, e *engine, c *group.Committer)) {
	t.Helper()
	s := sched.New(sched.Options{})
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "node")
	done := false
	env.Go("test", func() {
		e := &engine{env: env}
		f(env, e, group.New(env, e, nil))
		done = true
	})
	if err := s.RunUntil(time.Hour, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
}

// putAll makes n updates of size bytes at once and waits for all.
func putAll(t *testing.T, env rt.Env, c *group.Committer, n, size int) {
	g := rt.NewGroup(env, env.Background())
	for i := range n {
		g.Go("put", func(ctx context.Context) error {
			return c.Update(ctx, func(w kv.Writer) error {
				w.Put([]byte{byte(i >> 8), byte(i)}, make([]byte, size))
				return nil
			})
		})
	}
	if err := g.Wait(); err != nil {
		t.Error(err)
	}
}

func TestCommitSizeLimits(t *testing.T) {
	tests := []struct {
		name    string
		n, size int
		most    int // writes in a commit
	}{
		{name: "updates", n: 3 * group.UpdatesMax, size: 0, most: group.UpdatesMax},
		{name: "bytes", n: 30, size: 1 << 20, most: 4},
		{name: "one larger than the limit", n: 3, size: group.BytesMax + 1, most: 1},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			run(t, func(env *sched.Env, e *engine, c *group.Committer) {
				putAll(t, env, c, tt.n, tt.size)
				sum, most := 0, 0
				for _, n := range e.sizes {
					sum, most = sum+n, max(most, n)
				}
				if sum != tt.n || most != tt.most {
					t.Errorf("commits of %v writes: %d in all, want %d; at most %d, want %d",
						e.sizes, sum, tt.n, most, tt.most)
				}
				want := kv.Stats{Updates: int64(tt.n), Commits: int64(len(e.sizes))}
				if got := c.Stats(); got != want {
					t.Errorf("stats %+v, want %+v", got, want)
				}
			})
		})
	}
}

func TestBurstSharesOneCommit(t *testing.T) {
	const gap = 10 * time.Microsecond
	for _, tt := range []struct {
		gather time.Duration
		want   []int
	}{{0, []int{1, 4}}, {10 * gap, []int{5}}} {
		run(t, func(env *sched.Env, e *engine, c *group.Committer) {
			e.gather = tt.gather
			g := rt.NewGroup(env, env.Background())
			for i := range 5 {
				g.Go("put", func(ctx context.Context) error {
					if err := env.Sleep(ctx, time.Duration(i+1)*gap); err != nil {
						return err
					}
					return c.Update(ctx, func(w kv.Writer) error {
						w.Put([]byte{byte(i)}, []byte{1})
						return nil
					})
				})
			}
			if err := g.Wait(); err != nil || !slices.Equal(e.sizes, tt.want) {
				t.Errorf("gathering for %v: commits of %v writes, error %v; want %v", tt.gather, e.sizes, err, tt.want)
			}
		})
	}
}

// The first commit starts immediately and the second takes all updates that arrived during it, so any number
// of updates completes within two commit latencies.
func TestUpdatesShareCommits(t *testing.T) {
	run(t, func(env *sched.Env, e *engine, c *group.Committer) {
		start := env.Now()
		putAll(t, env, c, 100, 0)
		if d := env.Now() - start; d > 2*time.Millisecond {
			t.Errorf("100 updates took %v in commits of %v", d, e.sizes)
		}
	})
}

// An update that is cancelled while queued never runs. An update that has started returns the result of its
// commit.
func TestCancelledUpdates(t *testing.T) {
	run(t, func(env *sched.Env, e *engine, c *group.Committer) {
		ran := map[string]bool{}
		put := func(ctx context.Context, name string) error {
			return c.Update(ctx, func(w kv.Writer) error {
				ran[name] = true
				w.Put([]byte(name), nil)
				return nil
			})
		}
		g := rt.NewGroup(env, env.Background())
		type outcome struct {
			err         error
			afterCommit bool // whether the call returns only after the first commit
		}
		putWithShortTimeout := func(name string, want outcome) {
			g.Go(name, func(ctx context.Context) error {
				ctx, cancel := env.WithTimeout(ctx, 100*time.Microsecond)
				defer cancel()
				err := put(ctx, name)
				if !errors.Is(err, want.err) || (c.Stats().Commits > 0) != want.afterCommit {
					t.Errorf("%s: %v after %d commits, want %+v", name, err, c.Stats().Commits, want)
				}
				return nil
			})
		}

		// The first update is being committed when its timeout expires, and the second still waits behind it.
		putWithShortTimeout("started", outcome{afterCommit: true})
		env.Sleep(env.Background(), 10*time.Microsecond)
		putWithShortTimeout("queued", outcome{err: context.DeadlineExceeded})
		g.Wait()
		ended, cancel := env.WithCancel(env.Background())
		cancel()
		if err := put(ended, "queued"); !errors.Is(err, context.Canceled) {
			t.Errorf("update with an ended context: %v", err)
		}
		if err := put(env.Background(), "last"); err != nil {
			t.Error(err)
		}
		if !ran["started"] || ran["queued"] || !ran["last"] {
			t.Errorf("ran: %v", ran)
		}
	})
}

// Updates that only read cause no commit.
func TestReadOnlyUpdatesSkipCommit(t *testing.T) {
	run(t, func(env *sched.Env, e *engine, c *group.Committer) {
		err := c.Update(env.Background(), func(w kv.Writer) error { w.Get([]byte("k")); return nil })
		if err != nil || len(e.sizes) != 0 {
			t.Errorf("%v, commits %v", err, e.sizes)
		}
	})
}

func TestCloseAndFailure(t *testing.T) {
	run(t, func(env *sched.Env, e *engine, c *group.Committer) {
		e.fail = errors.New("no sync")
		err := c.Update(env.Background(), func(w kv.Writer) error { w.Put([]byte("k"), nil); return nil })
		if !errors.Is(err, kv.ErrFailed) || !errors.Is(err, e.fail) {
			t.Errorf("update: %v", err)
		}
		if err := c.Close(); !errors.Is(err, kv.ErrFailed) {
			t.Errorf("close: %v", err)
		}
	})
	run(t, func(env *sched.Env, e *engine, c *group.Committer) {
		e.panics = true
		err := c.Update(env.Background(), func(w kv.Writer) error { w.Put([]byte("k"), nil); return nil })
		if !errors.Is(err, kv.ErrFailed) {
			t.Errorf("update in a commit that panics: %v", err)
		}
	})
	run(t, func(env *sched.Env, e *engine, c *group.Committer) {
		if err := c.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		if err := c.Err(); !errors.Is(err, kv.ErrClosed) {
			t.Errorf("Err after close: %v", err)
		}
	})
}

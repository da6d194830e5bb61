// Package rttest is the conformance suite for implementations of rt.Env. It also tests the synchronization
// primitives that package rt builds on Env.
//
// This package is part of granary's public API.
package rttest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"granary/core/rt"
)

// Harness runs f as a task of a new node and returns when f has finished.
type Harness func(t *testing.T, f func(env rt.Env))

// Run runs the conformance suite against the Env that h provides.
func Run(t *testing.T, h Harness) {
	tests := []struct {
		name string
		f    func(t *testing.T, env rt.Env)
	}{
		{"waiter keeps one token", testWaiterKeepsOneToken},
		{"park ends with its context", testParkCancelled},
		{"deadline comes from the parent", testDeadlineInherited},
		{"cancel reaches grandchildren and values survive", testCancelPropagates},
		{"sleep ends early", testSleepCancelled},
		{"queue is first in first out and bounded", testQueueBounded},
		{"queue drains after close", testQueueDrainsAfterClose},
		{"a cancelled Get loses no item", testCancelledGetLosesNoItem},
		{"semaphore is granted in order and never lost", testSemaphoreLosesNoUnits},
		{"a cancelled Acquire lets smaller ones pass", testCancelledAcquire},
		{"mutex excludes", testMutexExcludes},
		{"future wakes all waiters once", testFutureWakesAll},
		{"group joins, keeps the first error, survives a panic", testGroupWait},
		{"await returns the result or detaches the task", testAwait},
		{"Each visits every index with bounded concurrency", testEach},
		{"Keep restarts a worker after a panic", testKeepRestarts},
		{"streams are independent", testStreamsIndependent},
		{"a pool gives each value to one user", testPoolExclusive},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) { h(t, func(env rt.Env) { tt.f(t, env) }) })
	}
}

// wantError checks that err matches target, which may be nil.
func wantError(t *testing.T, what string, err, target error) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Errorf("%s: %v, want %v", what, err, target)
	}
}

func testWaiterKeepsOneToken(t *testing.T, env rt.Env) {
	w := env.NewWaiter()
	w.Unpark()
	w.Unpark()
	wantError(t, "taking the token", w.ParkFor(env.Background(), 0), nil)
	wantError(t, "a second token", w.ParkFor(env.Background(), 0), rt.ErrTimeout)
	before := env.Now()
	wantError(t, "ParkFor", w.ParkFor(rt.Forever, 3*time.Millisecond), rt.ErrTimeout)
	if d := env.Now() - before; d < 3*time.Millisecond {
		t.Errorf("gave up after %v, want at least 3ms", d)
	}
}

func testParkCancelled(t *testing.T, env rt.Env) {
	ctx, cancel := env.WithCancel(env.Background())
	w := env.NewWaiter()
	g := rt.NewGroup(env, env.Background())
	g.Go("cancel", func(context.Context) error { cancel(); return nil })
	wantError(t, "Park", w.Park(ctx), context.Canceled)
	wantError(t, "Park on an ended context", w.Park(ctx), context.Canceled)
	g.Wait()
}

func testDeadlineInherited(t *testing.T, env rt.Env) {
	parent, cancel := env.WithTimeout(env.Background(), 5*time.Millisecond)
	defer cancel()
	child, cancelChild := env.WithTimeout(parent, time.Hour)
	defer cancelChild()
	if d, ok := env.Remaining(child); !ok || d > 5*time.Millisecond {
		t.Errorf("Remaining = %v, %v, want at most the parent's 5ms", d, ok)
	}
	wantError(t, "Park", env.NewWaiter().Park(child), context.DeadlineExceeded)
	if _, ok := env.Remaining(env.Background()); ok {
		t.Error("the background context has a deadline")
	}
}

type (
	valueKey struct{}
	otherKey struct{}
)

func testCancelPropagates(t *testing.T, env rt.Env) {
	top, cancel := env.WithCancel(context.WithValue(env.Background(), valueKey{}, 7))
	mid, cancelMid := env.WithTimeout(context.WithValue(top, otherKey{}, 1), time.Hour)
	defer cancelMid()
	leaf, cancelLeaf := env.WithCancel(mid)
	defer cancelLeaf()
	if leaf.Value(valueKey{}) != 7 {
		t.Error("child context lost a value")
	}
	cancel()
	if leaf.Err() == nil || mid.Err() == nil {
		t.Errorf("leaf %v, mid %v: want both ended", leaf.Err(), mid.Err())
	}
	<-leaf.Done() //det:ok the channel of an ended context is closed
}

func testSleepCancelled(t *testing.T, env rt.Env) {
	ctx, cancel := env.WithTimeout(env.Background(), time.Millisecond)
	defer cancel()
	wantError(t, "Sleep", env.Sleep(ctx, time.Hour), context.DeadlineExceeded)
	wantError(t, "Sleep", env.Sleep(env.Background(), time.Millisecond), nil)
}

func testQueueBounded(t *testing.T, env rt.Env) {
	q := rt.NewQueue[int](env, 3)
	g := rt.NewGroup(env, env.Background())
	g.Go("put", func(ctx context.Context) error {
		for i := range 100 {
			if err := q.Put(ctx, i); err != nil {
				return err
			}
			if n := q.Len(); n > 3 {
				return fmt.Errorf("%d items in a queue of 3", n)
			}
		}
		return nil
	})

	for i := range 100 {
		got, err := q.Get(env.Background())
		if err != nil || got != i {
			t.Fatalf("Get = %d, %v, want %d", got, err, i)
		}
	}

	wantError(t, "Wait", g.Wait(), nil)
	_, err := q.GetFor(env.Background(), time.Millisecond)
	wantError(t, "GetFor", err, rt.ErrTimeout)
}

func testQueueDrainsAfterClose(t *testing.T, env rt.Env) {
	q := rt.NewQueue[int](env, 2)
	q.TryPut(1)
	q.TryPut(2)
	if q.TryPut(3) {
		t.Error("TryPut above the bound")
	}

	q.Close()
	for want := 1; want <= 2; want++ {
		if got, err := q.Get(env.Background()); err != nil || got != want {
			t.Errorf("Get = %d, %v, want %d", got, err, want)
		}
	}

	_, err := q.Get(env.Background())
	wantError(t, "Get", err, rt.ErrQueueClosed)
	wantError(t, "Put", q.Put(env.Background(), 1), rt.ErrQueueClosed)
}

func testCancelledGetLosesNoItem(t *testing.T, env rt.Env) {
	q := rt.NewQueue[int](env, 1000)
	g := rt.NewGroup(env, env.Background())
	got := rt.NewQueue[int](env, 1000)
	const items = 200
	for range 4 {
		g.Go("impatient", func(ctx context.Context) error {
			for got.Len() < items {
				short, cancel := env.WithTimeout(ctx, 50*time.Microsecond)
				if v, err := q.Get(short); err == nil {
					got.TryPut(v)
				}
				cancel()
			}
			return nil
		})
	}

	g.Go("put", func(ctx context.Context) error {
		for i := range items {
			q.TryPut(i)
			if i%7 == 0 {
				env.Sleep(ctx, 40*time.Microsecond)
			}
		}
		return nil
	})

	g.Wait()
	var all []int
	for v, ok := got.TryGet(); ok; v, ok = got.TryGet() {
		all = append(all, v)
	}

	slices.Sort(all)
	if len(slices.Compact(all)) != items {
		t.Errorf("%d of %d items arrived", len(all), items)
	}
}

func testSemaphoreLosesNoUnits(t *testing.T, env rt.Env) {
	s := rt.NewSemaphore(env, 3)
	g := rt.NewGroup(env, env.Background())
	for i := range 40 {
		g.Go("user", func(ctx context.Context) error {
			short, cancel := env.WithTimeout(ctx, time.Duration(i%5+1)*100*time.Microsecond)
			defer cancel()
			if err := s.Acquire(short, int64(i%4+1)); err != nil {
				return nil
			}
			env.Sleep(ctx, 50*time.Microsecond)
			if n := s.InUse(); n > 3 {
				return fmt.Errorf("%d of 3 units in use", n)
			}
			s.Release(int64(i%4 + 1))
			return nil
		})
	}

	wantError(t, "Wait", g.Wait(), nil)
	if s.InUse() != 0 || !s.TryAcquire(3) {
		t.Errorf("%d units were lost", s.InUse())
	}

	s.Overdraw(2)
	s.Release(2)
	if s.InUse() != 3 || s.TryAcquire(1) {
		t.Errorf("%d units in use after an overdraft was paid back, want 3", s.InUse())
	}
}

func testCancelledAcquire(t *testing.T, env rt.Env) {
	s := rt.NewSemaphore(env, 2)
	s.Overdraw(1)
	ctx, cancel := env.WithTimeout(env.Background(), time.Minute)
	defer cancel()
	short, cancelShort := env.WithTimeout(ctx, 20*time.Millisecond)
	defer cancelShort()
	g := rt.NewGroup(env, ctx)
	g.Go("small", func(ctx context.Context) error {
		env.Sleep(ctx, 10*time.Millisecond) // so that it waits behind the large request
		return s.Acquire(ctx, 1)
	})
	wantError(t, "the large request", s.Acquire(short, 2), context.DeadlineExceeded)
	wantError(t, "the small request", g.Wait(), nil)
}

func testMutexExcludes(t *testing.T, env rt.Env) {
	m := rt.NewMutex(env)
	g := rt.NewGroup(env, env.Background())
	inside, total := 0, 0
	for range 10 {
		g.Go("user", func(ctx context.Context) error {
			for range 5 {
				if err := m.Lock(ctx); err != nil {
					return err
				}
				inside++
				if inside != 1 {
					return fmt.Errorf("%d tasks hold the mutex", inside)
				}
				env.Sleep(ctx, 10*time.Microsecond)
				inside--
				total++
				m.Unlock()
			}
			return nil
		})
	}

	if err := g.Wait(); err != nil || total != 50 {
		t.Errorf("total %d, %v", total, err)
	}
}

func testFutureWakesAll(t *testing.T, env rt.Env) {
	f := rt.NewFuture[string](env)
	g := rt.NewGroup(env, env.Background())
	for range 5 {
		g.Go("reader", func(ctx context.Context) error {
			if v, err := f.Get(ctx); v != "x" || err != nil {
				return fmt.Errorf("future: got %q, %v", v, err)
			}
			return nil
		})
	}
	env.Sleep(env.Background(), time.Millisecond)
	if !f.Set("x", nil) || f.Set("y", nil) || !f.Done() {
		t.Error("the first Set must win, and only it")
	}
	wantError(t, "Wait", g.Wait(), nil)
}

func testAwait(t *testing.T, env rt.Env) {
	g, release := rt.NewGroup(env, env.Background()), env.NewWaiter()
	ctx, cancel := env.WithCancel(env.Background())
	if v, err := rt.Await(ctx, g, "quick", func() (int, error) { return 7, nil }); v != 7 || err != nil {
		t.Errorf("await: got %d, %v", v, err)
	}
	_, err := rt.Await(ctx, g, "slow", func() (int, error) {
		cancel()
		return 0, release.Park(rt.Forever)
	})
	wantError(t, "Await with a cancelled context", err, context.Canceled)
	release.Unpark()
	wantError(t, "Wait", g.Wait(), nil)
}

func testGroupWait(t *testing.T, env rt.Env) {
	g := rt.NewGroup(env, env.Background())
	first := errors.New("first")
	g.Go("a", func(ctx context.Context) error {
		g.Go("nested", func(ctx context.Context) error { return env.Sleep(ctx, 2*time.Millisecond) })
		return first
	})

	g.Go("b", func(ctx context.Context) error {
		env.Sleep(ctx, time.Millisecond)
		panic(rt.InjectedPanic("boom"))
	})

	wantError(t, "Wait", g.Wait(), first)
	if g.Live() != 0 {
		t.Errorf("%d tasks live after Wait", g.Live())
	}

	alone := rt.NewGroup(env, env.Background())
	alone.Go("b", func(context.Context) error { panic(rt.InjectedPanic("boom")) })
	var p *rt.PanicError
	if err := alone.Wait(); !errors.As(err, &p) || p.Value != rt.InjectedPanic("boom") {
		t.Errorf("Wait = %v, want PanicError boom", err)
	}
}

func testEach(t *testing.T, env rt.Env) {
	errOdd := errors.New("odd")
	for _, n := range []int{0, 1, 3, 20} {
		var calls, now, most atomic.Int64
		err := rt.Each(env.Background(), env, "piece", 3, n, func(ctx context.Context, i int) error {
			most.Store(max(most.Load(), now.Add(1)))
			defer now.Add(-1)
			calls.Add(1)
			env.Sleep(ctx, time.Duration(20-i)*50*time.Microsecond)
			if i%2 == 1 {
				return fmt.Errorf("%w: %d", errOdd, i)
			}
			return nil
		})

		if int(calls.Load()) != n || most.Load() > 3 {
			t.Errorf("%d of %d calls made, %d concurrently", calls.Load(), n, most.Load())
		}
		if (n < 2 && err != nil) || (n > 1 && (err == nil || err.Error() != "odd: 1")) {
			t.Errorf("%d calls: %v, want the error of the first odd index", n, err)
		}
	}

	var panicked *rt.PanicError
	err := rt.Each(env.Background(), env, "piece", 2, 2,
		func(context.Context, int) error { panic(rt.InjectedPanic("piece")) })
	if !errors.As(err, &panicked) {
		t.Errorf("a panic was reported as %v", err)
	}
}

func testKeepRestarts(t *testing.T, env rt.Env) {
	g := rt.NewGroup(env, env.Background())
	runs, done := 0, errors.New("done")
	began := env.Now()
	g.Keep("worker", func(context.Context) error {
		runs++
		if runs < 3 {
			panic(rt.InjectedPanic("boom"))
		}
		return done
	})

	if err := g.Wait(); !errors.Is(err, done) || runs != 3 {
		t.Errorf("Wait = %v after %d runs, want the worker's own error after 3", err, runs)
	}
	if d := env.Now() - began; d < 300*time.Millisecond {
		t.Errorf("restart delays total %v, want 100 ms plus 200 ms", d)
	}

	ended := rt.NewGroup(env, env.Background())
	ended.Cancel()
	ended.Keep("worker", func(context.Context) error { panic(rt.InjectedPanic("boom")) })
	wantError(t, "Wait", ended.Wait(), context.Canceled)
}

func testStreamsIndependent(t *testing.T, env rt.Env) {
	a, b := env.Rand("a").Uint64(), env.Rand("b").Uint64()
	if a == b || env.Rand("a").Uint64() == a {
		t.Error("streams repeat")
	}
	if x, y := env.Secret(32), env.Secret(32); len(x) != 32 || slices.Equal(x, y) {
		t.Error("secrets repeat")
	}
}

func testPoolExclusive(t *testing.T, env rt.Env) {
	pool, held := env.NewPool(), map[*int]bool{}
	for range 50 {
		pool.Put(new(int))
	}
	for range 100 {
		v := rt.Reuse[int](pool)
		if v == nil || held[v] {
			t.Errorf("value %d is nil or was given out before", len(held))
		}
		held[v] = true
	}
}

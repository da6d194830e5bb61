// Package sched is the production runtime. It implements [rt.Env] with goroutines, real clocks and the
// operating system's random source, and adds little overhead to them.
package sched

import (
	"context"
	crand "crypto/rand"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

// Options configures an Env. Logs and metrics are discarded if Logger or Meter is nil.
type Options struct {
	Logger rt.Logger
	Meter  rt.Meter
	// Fatal is called when a task panics with rt.Broken, and should terminate the process. If it is nil or
	// returns, the panic propagates and terminates the process anyway.
	Fatal func(rt.Broken)
	// OnSuspend, if not nil, is called when the machine has been suspended for the given time, which the monotonic
	// clock and all timeouts have missed. It must replace or end the process, and must not use the Env. Meanwhile no
	// task can start, read a clock or return from a wait.
	OnSuspend func(asleep time.Duration)
}

// Env implements rt.Env for production, with goroutines, the system clocks and the operating system's random
// source.
type Env struct {
	rt.Logger
	rt.Meter
	self       rt.NodeID
	start      time.Time
	ctx        context.Context
	cancel     context.CancelFunc
	tasks      sync.WaitGroup
	idle       idleWorkers
	fatal      func(rt.Broken)
	guard      *suspendGuard // nil if suspensions are not detected
	panics     atomic.Int64
	violations atomic.Int64
}

var _ rt.Env = (*Env)(nil)

// New returns the runtime of a node.
func New(self rt.NodeID, opts Options) *Env {
	e := &Env{
		Logger: opts.Logger,
		Meter:  opts.Meter,
		self:   self,
		start:  time.Now(),
		fatal:  opts.Fatal,
	}
	if e.Logger == nil {
		e.Logger = nopTelemetry{}
	}
	if e.Meter == nil {
		e.Meter = nopTelemetry{}
	}
	e.guard = newSuspendGuard(systemClocks(e.start), opts.OnSuspend)
	e.ctx, e.cancel = context.WithCancel(context.Background())
	return e
}

// Stop cancels the background context and waits up to d for all tasks to exit. It reports whether they did.
func (e *Env) Stop(d time.Duration) bool {
	e.cancel()
	e.idle.close()
	done := make(chan struct{})
	go func() {
		e.tasks.Wait()
		close(done)
	}()
	select {
	case <-done:
		return true
	case <-time.After(d):
		return false
	}
}

// Self returns this node's ID.
func (e *Env) Self() rt.NodeID { return e.self }

// Now returns the monotonic time elapsed since the Env was created.
func (e *Env) Now() time.Duration {
	if e.guard != nil {
		return e.guard.now()
	}
	return time.Since(e.start)
}

// Wall returns the wall-clock time in UTC.
func (e *Env) Wall() time.Time {
	e.guard.check()
	return time.Now().UTC()
}

// Rand implements rt.Env. All streams draw from the runtime's generator, which the operating system has seeded.
func (e *Env) Rand(string) *rand.Rand { return sharedRand }

var sharedRand = rand.New(runtimeSource{})

// runtimeSource is the generator behind the functions of math/rand/v2. It is safe for concurrent use.
type runtimeSource struct{}

// Uint64 implements rand.Source.
func (runtimeSource) Uint64() uint64 { return rand.Uint64() }

// Secret returns n cryptographically secure random bytes.
func (e *Env) Secret(n int) []byte {
	b := make([]byte, n)
	crand.Read(b)
	return b
}

// Sleep implements rt.Env.
func (e *Env) Sleep(ctx context.Context, d time.Duration) error {
	defer e.guard.check()
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Tick implements rt.Env. A second is the shortest period of any task of an idle node.
func (e *Env) Tick() time.Duration { return time.Second }

// Background returns the root context of the node's tasks, which Stop cancels.
func (e *Env) Background() context.Context { return e.ctx }

// WithCancel implements rt.Env.
func (e *Env) WithCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

// WithTimeout implements rt.Env.
func (e *Env) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	e.guard.check()
	return context.WithTimeout(ctx, d)
}

// Remaining returns the time left until the deadline of ctx, or false if it has no deadline.
func (e *Env) Remaining(ctx context.Context) (time.Duration, bool) {
	e.guard.check()
	end, ok := ctx.Deadline()
	if !ok {
		return 0, false
	}
	return max(time.Until(end), 0), true
}

// Charge implements rt.Env. It is a no-op: only the simulator models the cost of CPU work.
func (e *Env) Charge(rt.Work, int) {}

// ReportFatalPanic must be deferred. It reports an rt.Broken panic to Options.Fatal, and then re-raises any panic. HTTP
// handlers, whose goroutines are not tasks, also use it.
func (e *Env) ReportFatalPanic() {
	v := recover()
	if v == nil {
		return
	}
	if b, ok := v.(rt.Broken); ok && e.fatal != nil {
		e.fatal(b)
	}
	panic(v)
}

// NewLock implements rt.Env.
func (e *Env) NewLock() rt.Locker { return new(sync.Mutex) }

// NewWaiter returns an rt.Waiter, on which one task blocks until another wakes it.
func (e *Env) NewWaiter() rt.Waiter { return &waiter{ch: make(chan struct{}, 1), guard: e.guard} }

// NewPool implements rt.Env.
func (e *Env) NewPool() rt.Pool { return new(sync.Pool) }

// Buggify implements rt.Env. It always returns false: faults are injected only in simulation.
func (e *Env) Buggify(string, float64) bool { return false }

// BatchLimit implements rt.Env. It always returns production: limits are lowered only in simulation.
func (e *Env) BatchLimit(_ string, production int) int { return production }

// Sometimes implements rt.Env. It is a no-op: only the simulator records which rare states were reached.
func (e *Env) Sometimes(string, bool) {}

// Always implements rt.Env. If cond is false, it logs and counts an invariant violation, but does not stop
// the node.
func (e *Env) Always(cond bool, what string) bool {
	if !cond {
		e.violations.Add(1)
		e.Count("assertion_failures_total", 1, "assertion", what)
		e.Error("invariant violated; please report this bug", "what", what)
	}
	return cond
}

// AssertionFailures implements rt.Env.
func (e *Env) AssertionFailures() int64 { return e.violations.Load() }

// RecordPanic implements rt.Env.
func (e *Env) RecordPanic(*rt.PanicError) { e.panics.Add(1) }

// PanicCount implements rt.Env.
func (e *Env) PanicCount() int64 { return e.panics.Load() }

type waiter struct {
	ch    chan struct{}
	guard *suspendGuard
}

func (w *waiter) Park(ctx context.Context) error {
	defer w.guard.check()
	if ctx == nil {
		<-w.ch
		return nil
	}
	select {
	case <-w.ch:
		return nil
	default:
	}
	select {
	case <-w.ch:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (w *waiter) ParkFor(ctx context.Context, d time.Duration) error {
	defer w.guard.check()
	select {
	case <-w.ch:
		return nil
	default:
	}

	var ended <-chan struct{}
	if ctx != nil {
		if err := ctx.Err(); err != nil {
			return err
		}
		ended = ctx.Done()
	}

	if d <= 0 {
		return rt.ErrTimeout
	}
	t := time.NewTimer(d)
	defer t.Stop()

	select {
	case <-w.ch:
		return nil
	case <-ended:
		return ctx.Err()
	case <-t.C:
		return rt.ErrTimeout
	}
}

func (w *waiter) Unpark() {
	select {
	case w.ch <- struct{}{}:
	default:
	}
}

type nopTelemetry struct{}

func (nopTelemetry) Debug(string, ...any)               {}
func (nopTelemetry) Info(string, ...any)                {}
func (nopTelemetry) Warn(string, ...any)                {}
func (nopTelemetry) Error(string, ...any)               {}
func (nopTelemetry) Count(string, float64, ...string)   {}
func (nopTelemetry) Gauge(string, float64, ...string)   {}
func (nopTelemetry) Observe(string, float64, ...string) {}

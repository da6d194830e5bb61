package sched

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/rt"
)

// Env is the runtime environment of one incarnation of a simulated node. It dies when the node crashes; a
// restart creates a new Env.
type Env struct {
	s           *Sched
	id          rt.NodeID
	name        string
	index       uint64
	boot        time.Duration // virtual time at which the monotonic clock read zero
	wallOffset  time.Duration // offset of the node's wall clock from true time
	dead        bool
	paused      bool
	deferred    []*task // runnable tasks held back while the node is paused
	incarnation int     // number of earlier incarnations
	panics      int64
	violations  int64 // failed assertions
	root        *simCtx
	tasks       taskList
	coreFreeAt  []time.Duration // virtual time at which each core becomes idle
	streams     map[string]*rand.Rand

	clockStopped   bool          // see StopClock
	clockStoppedAt time.Duration // virtual time
	lostTime       time.Duration // total duration of the stops that have ended
}

// NewEnv creates the environment for a new node, or for a new incarnation of an existing node. The name
// appears in logs. Random streams are derived from the name and the incarnation number, so restarting a node
// does not affect the random numbers of other nodes.
func (s *Sched) NewEnv(id rt.NodeID, name string) *Env {
	e := &Env{
		s:           s,
		id:          id,
		name:        name,
		index:       uint64(len(s.envs)),
		boot:        s.now,
		incarnation: s.incarnations[name],
		streams:     map[string]*rand.Rand{},
	}
	if limit := s.opts.ClockStartMax; limit > 0 {
		e.boot -= 1 +
			time.Duration(s.deriveRand(fmt.Sprintf("clock/%s/%d", name, e.incarnation)).Int64N(int64(limit)))
	}
	s.incarnations[name]++
	e.root = &simCtx{env: e}
	s.envs = append(s.envs, e)
	return e
}

// Go starts f as a task of the node. It is meant for tests and for package world, which have no rt.Group.
func (e *Env) Go(name string, f func()) { e.Spawn(name, f) }

// Dead reports whether the node was killed.
func (e *Env) Dead() bool { return e.dead }

// Name returns the name of the node.
func (e *Env) Name() string { return e.name }

// SetWallOffset sets the offset of the node's wall clock from true time. A positive offset puts the clock
// ahead.
func (e *Env) SetWallOffset(d time.Duration) { e.wallOffset = d }

// Kill stops the node immediately, like a power failure: every task terminates where it is, and no other task
// acquires its locks. When called by one of the node's own tasks, Kill does not return.
func (e *Env) Kill() {
	if e.dead {
		return
	}
	if cur := e.s.cur; cur != nil && cur.env == e && cur.running {
		e.s.After(0, e.Kill)
		for {
			e.s.parkTask(cur)
		}
	}
	e.s.trace.addEvent(e.s, "kill", e.index)
	e.dead = true
	e.deferred = nil
	for e.tasks.first != nil {
		e.s.killTask(e.tasks.first)
	}
	e.root.cancel(context.Canceled)
}

// Pause suspends the node like SIGSTOP until Resume is called: its tasks do not run, but timers, clocks and
// connections keep going. It must not be called by the node's own tasks.
func (e *Env) Pause() {
	if e.dead || e.paused {
		return
	}
	e.s.trace.addEvent(e.s, "pause", e.index)
	e.paused = true
	e.deferred = e.s.ready.removeByEnv(e)
}

// Resume continues a paused node and schedules the tasks that became runnable during the pause. It has no
// effect between StopClock and StartClock.
func (e *Env) Resume() {
	if e.dead || !e.paused || e.clockStopped {
		return
	}
	e.s.trace.addEvent(e.s, "resume", e.index)
	e.paused = false
	for _, t := range e.deferred {
		e.s.ready.push(t)
	}
	e.deferred = nil
}

// Paused reports whether the node is paused.
func (e *Env) Paused() bool { return e.paused && !e.dead }

// enterBlockingCall is called at the start of every blocking runtime call. It returns the current task, or terminates
// the task if its node is dead.
func (e *Env) enterBlockingCall() *task {
	t := e.enterRuntimeCall()
	if t == nil {
		rt.Break("node %s: a wait outside any task", e.name)
	}
	return t
}

// enterRuntimeCall is like enterBlockingCall, for calls that the scheduler may also make between tasks. In that case it
// returns nil.
func (e *Env) enterRuntimeCall() *task {
	t := e.s.cur
	if t != nil && t.env.dead {
		exitTask()
	}
	if t == nil {
		return nil
	}
	if t.steps++; t.steps > e.s.opts.StepsMax {
		rt.Break("task %s/%s made %d runtime calls without waiting", t.env.name, t.name, t.steps)
	}
	return t
}

// maybeYield yields to another runnable task with probability Options.YieldPerMille.
func (e *Env) maybeYield() {
	t := e.s.cur
	if e.s.opts.YieldPerMille == 0 || t == nil || t.locks > 0 || t.env.dead || !t.running ||
		e.s.ready.len() == 0 {
		return
	}
	if e.s.yields.IntN(1000) < e.s.opts.YieldPerMille {
		e.s.makeReady(t)
		e.s.parkTask(t)
	}
}

// Self returns the ID of the simulated node.
func (e *Env) Self() rt.NodeID { return e.id }

// Now returns the node's monotonic clock, in virtual time. It may yield to another task.
func (e *Env) Now() time.Duration {
	e.enterRuntimeCall()
	e.maybeYield()
	return e.awakeTime() - e.boot
}

// Wall returns the node's wall clock: the run's epoch plus virtual time plus the node's clock offset. It may
// yield to another task.
func (e *Env) Wall() time.Time {
	e.enterRuntimeCall()
	e.maybeYield()
	return e.s.opts.Epoch.Add(e.s.now + e.wallOffset)
}

// Rand returns the node's random generator with the given name, derived from the seed, the node and its
// incarnation. It may yield to another task.
func (e *Env) Rand(stream string) *rand.Rand {
	e.enterRuntimeCall()
	e.maybeYield()
	r := e.streams[stream]
	if r == nil {
		r = e.s.deriveRand(fmt.Sprintf("node/%s/%d/%s", e.name, e.incarnation, stream))
		e.streams[stream] = r
	}
	return r
}

// Secret returns n pseudorandom bytes derived from the seed. They are reproducible, not cryptographically
// secure.
func (e *Env) Secret(n int) []byte {
	r := e.Rand("secret")
	b := make([]byte, (n+7)/8*8)
	for i := 0; i < len(b); i += 8 {
		binary.LittleEndian.PutUint64(b[i:], r.Uint64())
	}
	return b[:n]
}

// Sleep blocks the task for d of virtual time, at least a nanosecond. It returns the error of ctx if ctx is
// done first.
func (e *Env) Sleep(ctx context.Context, d time.Duration) error {
	w := waiter{env: e}
	if err := w.ParkFor(ctx, max(d, 1)); err != rt.ErrTimeout {
		return err
	}
	return nil
}

// Tick implements rt.Env.
func (e *Env) Tick() time.Duration { return e.s.opts.Tick }

// Background returns the node's root context, which is cancelled when the node is killed.
func (e *Env) Background() context.Context { return e.root }

// WithCancel returns a cancellable child of ctx whose cancellation wakes waiting tasks in a deterministic
// order.
func (e *Env) WithCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	e.enterRuntimeCall()
	c := e.newCtx(ctx)
	return c, func() {
		if !e.dead {
			c.cancel(context.Canceled)
		}
	}
}

// WithTimeout returns a child of ctx that is cancelled after d of virtual time.
func (e *Env) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	e.enterRuntimeCall()
	c := e.newCtx(ctx)
	if end := rt.AddDurations(e.awakeTime(), max(d, 0)); c.err == nil && (!c.hasDeadline || end < c.deadline) {
		c.deadline, c.hasDeadline = end, true
		c.timer.fire = func() { c.cancel(context.DeadlineExceeded) }
		e.armTimer(&c.timer, end)
	}
	return c, func() {
		if !e.dead {
			c.cancel(context.Canceled)
		}
	}
}

// Remaining returns the virtual time until the deadline of ctx, or false if it has none.
func (e *Env) Remaining(ctx context.Context) (time.Duration, bool) {
	c := findSimCtx(ctx)
	if c == nil || !c.hasDeadline {
		return 0, false
	}
	return max(c.deadline-c.env.awakeTime(), 0), true
}

// Charge blocks the task for the virtual time that a CPU core needs to hash or compress the given number of
// bytes. The work queues on the core that becomes idle first. Outside a task it takes no time.
func (e *Env) Charge(w rt.Work, bytes int) {
	t := e.enterRuntimeCall()
	if t == nil {
		return
	}
	if t.locks > 0 {
		rt.Break("task %s/%s computes for long while it holds a lock", t.env.name, t.name)
	}
	cpu := &e.s.opts.CPU
	d := cpu.workDuration(w, bytes)
	if d == 0 {
		return
	}
	if e.coreFreeAt == nil {
		e.coreFreeAt = make([]time.Duration, max(cpu.Cores, 1))
	}
	first := 0
	for i, free := range e.coreFreeAt {
		if free < e.coreFreeAt[first] {
			first = i
		}
	}
	e.coreFreeAt[first] = max(e.coreFreeAt[first], e.s.now) + d
	wait := waiter{env: e}
	_ = wait.ParkFor(rt.Forever, e.coreFreeAt[first]-e.s.now)
}

// Spawn starts f as a new task of the node. It does nothing if the node is dead.
func (e *Env) Spawn(name string, f func()) {
	e.enterRuntimeCall()
	if e.dead {
		return
	}
	e.s.spawnTask(e, name, f)
}

// NewLock returns a lock for short critical sections. A task that blocks while holding it fails the run.
func (e *Env) NewLock() rt.Locker { return &locker{env: e} }

// NewWaiter returns a waiter on which one task at a time can block until another task wakes it.
func (e *Env) NewWaiter() rt.Waiter { return &waiter{env: e} }

// NewPool returns a deterministic pool that reuses the most recently returned value first.
func (e *Env) NewPool() rt.Pool { return new(pool) }

// poolMax is the maximum number of values in a pool.
const poolMax = 16

// pool is a LIFO rt.Pool. Reusing the most recent value first exposes use-after-Put bugs quickly.
type pool []any

func (p *pool) Get() (v any) {
	if n := len(*p); n > 0 {
		v, *p = (*p)[n-1], (*p)[:n-1]
	}
	return v
}

func (p *pool) Put(v any) {
	if len(*p) < poolMax {
		*p = append(*p, v)
	}
}

// Buggify reports whether the caller should inject the named misbehavior now. If Options.Buggify is set, each
// name is enabled for about a quarter of the seeds, and then triggers with probability p.
func (e *Env) Buggify(name string, p float64) bool {
	e.enterRuntimeCall()
	if !e.s.opts.Buggify {
		return false
	}
	on, known := e.s.sites[name]
	if !known {
		on = e.s.deriveRand("buggify/"+name).IntN(4) == 0 || slices.Contains(e.s.opts.Sites, name)
		e.s.sites[name] = on
	}
	return on && e.Rand("buggify/"+name).Float64() < p
}

// Sometimes counts an occurrence of the named rare state if cond is true, so that campaigns can check their
// coverage.
func (e *Env) Sometimes(name string, cond bool) {
	if cond && !e.dead {
		e.s.sometimes[name]++
		if len(e.s.rareStateHooks) > 0 && e.s.rareStateHooks[0](e.name, e.s.sometimes[name]) {
			e.s.rareStateHooks = e.s.rareStateHooks[1:]
		}
	}
}

// Always asserts an invariant. A violation on a live node fails the run, subject to Options.Assertions.
func (e *Env) Always(cond bool, what string) bool {
	if cond || e.dead {
		return cond
	}
	e.violations++
	if e.s.ignoresAssertions() {
		return true
	}
	if e.s.opts.Assertions != AssertAsInProduction {
		e.s.Fail(fmt.Errorf("node %s: always violated: %s", e.name, what))
	}
	return false
}

// AssertionFailures implements rt.Env.
func (e *Env) AssertionFailures() int64 { return e.violations }

// RecordPanic implements rt.Env. It fails the run unless the panic was injected.
func (e *Env) RecordPanic(p *rt.PanicError) {
	e.panics++
	if _, injected := p.Value.(rt.InjectedPanic); !injected && !e.dead {
		e.s.Fail(fmt.Errorf("node %s: %w\n%s", e.name, p, p.Stack))
	}
}

// PanicCount implements rt.Env.
func (e *Env) PanicCount() int64 { return e.panics }

// Mutant reports whether Options.Mutants enables the deliberate bug with the given name.
func (e *Env) Mutant(name string) bool { return e.s.mutantEnabled(name) }

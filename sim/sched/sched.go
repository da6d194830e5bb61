package sched

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"granary/core/rt"
)

// Options configure a simulation run. With the zero value, tasks run in FIFO order, without random yields or
// Buggify.
type Options struct {
	Seed uint64
	// Shuffle makes the scheduler pick a random runnable task instead of the oldest.
	Shuffle bool
	// YieldPerMille is the probability, in thousandths, that an Unlock or a clock read yields to another
	// task.
	YieldPerMille int
	// Buggify enables env.Buggify; each site is then enabled for about a quarter of the seeds.
	Buggify bool
	// Sites lists Buggify sites that are enabled for every seed, provided Buggify is set.
	Sites []string
	// TinyLimits makes env.BatchLimit lower about three quarters of the limits, depending on the seed.
	TinyLimits bool
	// Limits sets the results of env.BatchLimit by name, so that a test can fill a certain page with little data. It
	// takes precedence over TinyLimits.
	Limits map[string]int
	// Tick is the result of env.Tick. With a second, a node's periodic tasks run together, as they do in production.
	// With zero, they run at unrelated times.
	Tick time.Duration
	// Mutants lists the names for which env.Mutant returns true. Empty names are ignored; any other name
	// requires a mutant build.
	Mutants []string
	// Assertions selects the effect of a violation in env.Always.
	Assertions AssertionMode
	// StepsMax is the maximum number of runtime calls a task may make without blocking; 0 means 10 million.
	StepsMax int
	// CPU models the processors of every node. With the zero value, computation takes no virtual time.
	CPU CPU
	// Epoch is the wall time at virtual time 0; zero means 2026-01-01 00:00 UTC.
	Epoch time.Time
	// ClockStartMax bounds the random initial value of each incarnation's monotonic clock; 0 starts all
	// clocks at zero.
	ClockStartMax time.Duration
	// Log, if not nil, receives every log line.
	Log func(LogLine)
	// OnSwitch, if not nil, is called with a task's Env before the task gets control, and with nil afterwards. It must
	// not use the scheduler.
	OnSwitch func(*Env)
	// Window selects the trace events numbered [Window[0], Window[1]) for detailed recording; see
	// Sched.RecordedEvents.
	Window [2]uint64
}

// Sched is a deterministic scheduler that runs tasks in virtual time.
type Sched struct {
	opts           Options
	now            time.Duration
	timers         timerHeap
	timerSeq       uint64
	ready          readyQueue
	cur            *task
	schedulerTask  task // stands in as the lock holder when the scheduler itself takes a lock
	taskSeq        uint64
	idle           []*coro
	envs           []*Env
	incarnations   map[string]int // number of incarnations, by node name
	order          *rand.Rand
	yields         *rand.Rand
	trace          traceHasher
	failure        error
	stopped        bool
	sometimes      map[string]int
	sites          map[string]bool
	limits         map[batchLimit]int // the values drawn for Options.TinyLimits
	rareStateHooks []func(node string, occurrences int) bool
	mutants        []string
	counters       map[string]float64
}

// New returns a scheduler at virtual time 0.
func New(opts Options) *Sched {
	if !MutantsBuilt && strings.Join(opts.Mutants, "") != "" {
		panic("sched: this build has no mutants; sim/cmd/mutants makes one that has")
	}
	opts.StepsMax = cmp.Or(opts.StepsMax, 10_000_000)
	if opts.Epoch.IsZero() {
		opts.Epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	s := &Sched{
		opts:         opts,
		mutants:      opts.Mutants,
		incarnations: map[string]int{},
		sometimes:    map[string]int{},
		sites:        map[string]bool{},
		limits:       map[batchLimit]int{},
		counters:     map[string]float64{},
	}
	s.order = s.deriveRand("sched/order")
	s.yields = s.deriveRand("sched/yield")
	s.trace = traceHasher{window: opts.Window}
	return s
}

// Now returns the virtual time since the start of the run.
func (s *Sched) Now() time.Duration { return s.now }

// Seed returns the seed of the run.
func (s *Sched) Seed() uint64 { return s.opts.Seed }

// Rand returns a random stream of the run, independent of any node.
func (s *Sched) Rand(name string) *rand.Rand { return s.deriveRand("run/" + name) }

// deriveRand derives an independent random generator from the seed and a stream name.
func (s *Sched) deriveRand(name string) *rand.Rand {
	h := mixHash(mixHash(14695981039346656037, s.opts.Seed), uint64(len(name)))
	for i := range len(name) {
		h = mixHash(h, uint64(name[i]))
	}
	return rand.New(rand.NewPCG(h, mixHash(h, 0x9e3779b97f4a7c15)))
}

// ErrStalled is returned by RunUntil on deadlock: the condition is false and no task can ever run again.
var ErrStalled = errors.New("sched: every task waits and no timer is set")

// Run advances virtual time by d and runs all tasks and timers that are due. It returns the first failure of
// the run: a panic in a task, even a recovered one, a violated Always, or the error given to Fail.
func (s *Sched) Run(d time.Duration) error {
	end := rt.AddDurations(s.now, d)
	for s.step(end) {
	}
	if s.failure == nil {
		s.now = max(s.now, end)
	}
	return s.failure
}

// RunUntil runs the simulation until done, which is evaluated between tasks, returns true. It fails when
// limit of virtual time has elapsed, or with ErrStalled on deadlock. The error lists all blocked tasks.
func (s *Sched) RunUntil(limit time.Duration, done func() bool) error {
	end := rt.AddDurations(s.now, limit)
	for !done() {
		if s.step(end) {
			continue
		}
		if s.failure != nil {
			return s.failure
		}
		if len(s.timers) == 0 {
			return fmt.Errorf("%w at %v\n%s", ErrStalled, s.now, s.DescribeTasks())
		}
		return fmt.Errorf("sched: not done after %v of virtual time\n%s", limit, s.DescribeTasks())
	}
	return s.failure
}

// NextEventAt returns the virtual time at which the next task or timer is due, so that a caller can keep the simulation
// in step with another clock. ok is false if every task waits and no timer is set.
func (s *Sched) NextEventAt() (at time.Duration, ok bool) {
	switch {
	case s.ready.len() > 0:
		return s.now, true
	case len(s.timers) > 0:
		return s.timers[0].at, true
	}
	return 0, false
}

// step runs one runnable task or fires one timer that is due by end. It returns false if it did neither.
func (s *Sched) step(end time.Duration) bool {
	if s.failure != nil || s.stopped {
		return false
	}
	if t := s.popReadyTask(); t != nil {
		s.resumeTask(t)
		return true
	}
	if len(s.timers) == 0 || s.timers[0].at > end {
		return false
	}
	t := s.timers.pop()
	s.now = max(s.now, t.at)
	s.trace.addEvent(s, "timer", uint64(s.now), t.seq)
	t.fire()
	return true
}

func (s *Sched) popReadyTask() *task {
	n := s.ready.len()
	if n == 0 {
		return nil
	}
	if s.opts.Shuffle && n > 1 {
		return s.ready.removeAt(s.order.IntN(n))
	}
	return s.ready.removeAt(0)
}

// Fail aborts the run with err. Only the first failure is recorded.
func (s *Sched) Fail(err error) {
	if s.failure == nil && err != nil {
		s.failure = fmt.Errorf("at %v: %w", s.now, err)
	}
}

// Failure returns the error that ended the run, or nil.
func (s *Sched) Failure() error { return s.failure }

// Stop kills every node and frees all coroutines. The Sched cannot run again.
func (s *Sched) Stop() {
	for _, e := range s.envs {
		e.Kill()
	}
	s.stopped = true
	for _, c := range s.idle {
		c.terminate()
	}
	s.idle = nil
}

// Timer runs a callback at a given virtual time.
type Timer struct {
	s     *Sched
	at    time.Duration
	seq   uint64
	index int
	fire  func()

	owner *Env          // the node whose monotonic clock the timer follows, or nil
	due   time.Duration // on the scale of owner.awakeTime
}

// After calls f after d of virtual time, unless the returned timer is stopped. f runs between tasks and must
// not block.
func (s *Sched) After(d time.Duration, f func()) *Timer {
	t := s.NewTimer(f)
	t.Reset(d)
	return t
}

// NewTimer returns an unarmed timer. Once armed with Reset, it calls f as described for After.
func (s *Sched) NewTimer(f func()) *Timer { return &Timer{s: s, fire: f} }

// Reset arms the timer to fire after d, replacing any earlier expiry.
func (t *Timer) Reset(d time.Duration) {
	t.Stop()
	t.s.armTimer(t, d)
}

func (s *Sched) armTimer(t *Timer, d time.Duration) {
	s.timerSeq++
	t.s = s
	t.at = rt.AddDurations(s.now, max(d, 0))
	t.seq = s.timerSeq
	s.timers.push(t)
}

// Pending reports whether the timer is armed and has not fired yet.
func (t *Timer) Pending() bool { return t.index > 0 }

// Stop disarms the timer and reports whether it was pending.
func (t *Timer) Stop() bool {
	if t.s == nil || t.index <= 0 {
		return false
	}
	t.s.timers.remove(t)
	return true
}

// OnRareState calls f whenever a node reaches a rare state, until f returns true. occurrences is the number of
// times that the run has reached this state. f runs in the node's task, so it must not block. Functions take
// turns in the order of their registration.
func (s *Sched) OnRareState(f func(node string, occurrences int) bool) {
	s.rareStateHooks = append(s.rareStateHooks, f)
}

// RareStateCounts returns how often each rare state was reached, by name.
func (s *Sched) RareStateCounts() map[string]int { return s.sometimes }

// Counter returns the sum of a counter over all nodes and labels.
func (s *Sched) Counter(name string) float64 { return s.counters[name] }

// DescribeTasks lists all live tasks, one per line, with their state and the time at which they last blocked.
func (s *Sched) DescribeTasks() string {
	var b strings.Builder
	for _, e := range s.envs {
		for t := e.tasks.first; t != nil; t = t.next {
			state := "parked"
			if t.ready {
				state = "ready"
			}
			fmt.Fprintf(&b, "  %s/%s#%d %s since %v\n", e.name, t.name, t.id, state, t.waitingSince)
		}
	}
	return b.String()
}

// TraceHash returns the hash of all events so far. Two runs with equal hashes behaved identically.
func (s *Sched) TraceHash() uint64 { return s.trace.hash }

// AddToTrace mixes an event, given as a constant kind and its values, into the trace hash.
func (s *Sched) AddToTrace(kind string, values ...uint64) { s.trace.addEvent(s, kind, values...) }

// EventCount returns the number of trace events so far.
func (s *Sched) EventCount() uint64 { return s.trace.count }

// HashCheckpoints returns the value of the trace hash after every 1,024 events.
func (s *Sched) HashCheckpoints() []uint64 { return s.trace.checkpoints }

// RecordedEvents returns the trace events recorded for Options.Window.
func (s *Sched) RecordedEvents() []string { return s.trace.events }

func (s *Sched) failWithPanic(t *task, v any) {
	stack := string(debug.Stack())
	if err, ok := v.(error); ok {
		s.Fail(fmt.Errorf("task %s/%s: %w\n%s", t.env.name, t.name, err, stack))
		return
	}
	s.Fail(fmt.Errorf("task %s/%s panicked: %v\n%s", t.env.name, t.name, v, stack))
}

func (s *Sched) mutantEnabled(name string) bool { return slices.Contains(s.mutants, name) }

var _ rt.Env = (*Env)(nil)

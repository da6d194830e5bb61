package sched

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"granary/core/rt"
)

// Options configure a run. The zero value is a plain run: tasks in order of readiness, no yields, no Buggify.
type Options struct {
	Seed uint64
	// Shuffle picks a random ready task next, not the oldest one.
	Shuffle bool
	// YieldPerMille is the probability, in thousandths, that an Unlock or a read of a clock yields.
	YieldPerMille int
	// Buggify enables env.Buggify; each site is then enabled for about a quarter of the seeds.
	Buggify bool
	// Sites are sites of env.Buggify that are enabled whenever Buggify is.
	Sites []string
	// Mutants are the names for which env.Mutant is true. Only a build with mutants accepts any; "" means
	// none.
	Mutants []string
	// StepsMax is the maximum number of runtime calls of a task without a wait; 0 means 10 million.
	StepsMax int
	// CPU is the speed of the processors of every node; zero means that computations take no time.
	CPU CPU
	// Epoch is the wall time at virtual time 0; zero means 2026-01-01 00:00 UTC.
	Epoch time.Time
	// ClockStartMax bounds the random value at which the monotonic clock of each incarnation starts; 0 means
	// that all start at zero.
	ClockStartMax time.Duration
	// Log, if not nil, receives every log line.
	Log func(Line)
	// Window, if not empty, records the events with numbers in [Window[0], Window[1]) in full; see
	// Sched.Events.
	Window [2]uint64
}

// Sched runs tasks in virtual time.
type Sched struct {
	opts      Options
	now       time.Duration
	timers    timerHeap
	timerSeq  uint64
	ready     readyQueue
	cur       *task
	outside   task // represents the scheduler itself as holder of a lock
	taskSeq   uint64
	idle      []*coro
	envs      []*Env
	lives     map[string]int // incarnations so far, by name
	order     *rand.Rand
	yields    *rand.Rand
	trace     trace
	failure   error
	stopped   bool
	sometimes map[string]int
	sites     map[string]bool
	mutants   []string
	counters  map[string]float64
}

// New returns a scheduler at virtual time 0.
func New(opts Options) *Sched {
	if !Mutated && strings.Join(opts.Mutants, "") != "" {
		panic("sched: this build has no mutants; sim/cmd/mutants makes one that has")
	}
	if opts.StepsMax == 0 {
		opts.StepsMax = 10_000_000
	}
	if opts.Epoch.IsZero() {
		opts.Epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	s := &Sched{opts: opts, mutants: opts.Mutants, lives: map[string]int{},
		sometimes: map[string]int{}, sites: map[string]bool{},
		counters: map[string]float64{}}
	s.order = s.stream("sched/order")
	s.yields = s.stream("sched/yield")
	s.trace = trace{window: opts.Window}
	return s
}

// Now returns the virtual time since the start of the run.
func (s *Sched) Now() time.Duration { return s.now }

// Seed returns the seed of the run.
func (s *Sched) Seed() uint64 { return s.opts.Seed }

// Rand returns a random stream of the run, independent of any node.
func (s *Sched) Rand(name string) *rand.Rand { return s.stream("run/" + name) }

// stream derives an independent generator from the seed and a name.
func (s *Sched) stream(name string) *rand.Rand {
	h := mix(mix(14695981039346656037, s.opts.Seed), uint64(len(name)))
	for i := range len(name) {
		h = mix(h, uint64(name[i]))
	}
	return rand.New(rand.NewPCG(h, mix(h, 0x9e3779b97f4a7c15)))
}

// ErrStalled is returned by RunUntil if no task can ever run again and the condition does not hold.
var ErrStalled = errors.New("sched: every task waits and no timer is set")

// Run advances virtual time by d and runs all tasks and timers that are due. It returns the first failure of
// the run: a panic in a task, a violated Always, or the error given to Fail.
func (s *Sched) Run(d time.Duration) error {
	end := rt.AddDurations(s.now, d)
	for s.step(end) {
	}
	if s.failure == nil {
		s.now = max(s.now, end)
	}
	return s.failure
}

// RunUntil runs until done is true, which it checks between tasks. It fails after limit of virtual time, and
// with ErrStalled if no task can run any more. The error lists where every task waits.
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
			return fmt.Errorf("%w at %v\n%s", ErrStalled, s.now, s.Waiting())
		}
		return fmt.Errorf("sched: not done after %v of virtual time\n%s", limit, s.Waiting())
	}
	return s.failure
}

// step runs one ready task or fires one timer due by end. It reports whether there was anything to do.
func (s *Sched) step(end time.Duration) bool {
	if s.failure != nil || s.stopped {
		return false
	}
	if t := s.nextReady(); t != nil {
		s.resume(t)
		return true
	}
	if len(s.timers) == 0 || s.timers[0].at > end {
		return false
	}
	t := s.timers.pop()
	s.now = max(s.now, t.at)
	s.trace.fold(s, "timer", uint64(s.now), t.seq)
	t.fire()
	return true
}

func (s *Sched) nextReady() *task {
	n := s.ready.len()
	if n == 0 {
		return nil
	}
	if s.opts.Shuffle && n > 1 {
		return s.ready.take(s.order.IntN(n))
	}
	return s.ready.take(0)
}

// Fail ends the run with err. Only the first failure counts.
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
		c.end()
	}
	s.idle = nil
}

// Timer is a callback at a virtual time.
type Timer struct {
	s     *Sched
	at    time.Duration
	seq   uint64
	index int
	fire  func()
}

// After calls f at now+d, between tasks; f must not wait. Stop prevents the call.
func (s *Sched) After(d time.Duration, f func()) *Timer {
	t := s.NewTimer(f)
	t.Reset(d)
	return t
}

// NewTimer returns a timer that calls f like After, once Reset has set it.
func (s *Sched) NewTimer(f func()) *Timer { return &Timer{s: s, fire: f} }

// Reset sets the timer to fire in d, and cancels its previous time.
func (t *Timer) Reset(d time.Duration) {
	t.Stop()
	t.s.arm(t, d)
}

func (s *Sched) arm(t *Timer, d time.Duration) {
	s.timerSeq++
	t.s, t.at, t.seq = s, rt.AddDurations(s.now, max(d, 0)), s.timerSeq
	s.timers.push(t)
}

// Set reports whether the timer will still fire.
func (t *Timer) Set() bool { return t.index > 0 }

// Stop removes the timer, and reports whether it would still have fired.
func (t *Timer) Stop() bool {
	if t.s == nil || t.index <= 0 {
		return false
	}
	t.s.timers.remove(t)
	return true
}

// Sometimes returns how often each rare state was reached, by name.
func (s *Sched) Sometimes() map[string]int { return s.sometimes }

// Counter returns the sum of a counter over all nodes and labels.
func (s *Sched) Counter(name string) float64 { return s.counters[name] }

// Waiting lists every waiting task, one per line, with the line of code where it waits.
func (s *Sched) Waiting() string {
	var b strings.Builder
	for _, e := range s.envs {
		for t := e.tasks.first; t != nil; t = t.next {
			state := "parked"
			if t.ready {
				state = "ready"
			}
			fmt.Fprintf(&b, "  %s/%s#%d %s since %v\n", e.name, t.name, t.id, state, t.since)
		}
	}
	return b.String()
}

// Hash returns the current trace hash.
func (s *Sched) Hash() uint64 { return s.trace.hash }

// Fold adds an event to the trace hash: a constant name and some values.
func (s *Sched) Fold(kind string, values ...uint64) { s.trace.fold(s, kind, values...) }

// EventCount returns the number of events so far.
func (s *Sched) EventCount() uint64 { return s.trace.count }

// Checkpoints returns the hashes after every 1,024 events.
func (s *Sched) Checkpoints() []uint64 { return s.trace.checkpoints }

// Events returns the events that Options.Window selects.
func (s *Sched) Events() []string { return s.trace.events }

func (s *Sched) taskFailed(t *task, v any) {
	stack := string(debug.Stack())
	if err, ok := v.(error); ok {
		s.Fail(fmt.Errorf("task %s/%s: %w\n%s", t.env.name, t.name, err, stack))
		return
	}
	s.Fail(fmt.Errorf("task %s/%s panicked: %v\n%s", t.env.name, t.name, v, stack))
}

func (s *Sched) mutant(name string) bool { return slices.Contains(s.mutants, name) }

var _ rt.Env = (*Env)(nil)

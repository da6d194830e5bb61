// Package job runs background work, and has its progress: how much of how much is done, how fast, and the
// last error. It also lets an operator pause a job and limit its speed.
//
// [Job.Start] has the loop of every worker. A pass of a job begins with [Job.Begin] and counts up to its
// total. A job that never ends begins another pass. Inside of long steps a job calls [Job.Wait], which waits
// while the job is paused; or [Job.Pace], which also keeps the job below its speed. A restart of the node
// forgets pause and speed.
package job

import (
	"cmp"
	"context"
	"slices"
	"time"

	"granary/core/rt"
)

// Registry has the jobs of a node. Safe for concurrent use.
type Registry struct {
	env  rt.Env
	lock rt.Locker
	jobs []*Job
}

// NewRegistry returns a registry without jobs.
func NewRegistry(env rt.Env) *Registry { return &Registry{env: env, lock: env.NewLock()} }

// New adds a job. People type its name, which is unique. unit is a plural: the things that the job counts.
func (r *Registry) New(name, unit string) *Job {
	j := &Job{env: r.env, lock: r.env.NewLock(), bell: r.env.NewWaiter(), name: name, unit: unit}
	r.lock.Lock()
	defer r.lock.Unlock()
	r.jobs = append(r.jobs, j)
	return j
}

// All returns the states of the jobs, ordered by name.
func (r *Registry) All() []State {
	r.lock.Lock()
	jobs := slices.Clone(r.jobs)
	r.lock.Unlock()
	states := make([]State, len(jobs))
	for i, j := range jobs {
		states[i] = j.State()
	}
	slices.SortFunc(states, func(x, y State) int { return cmp.Compare(x.Name, y.Name) })
	return states
}

// Find returns the job with a name, nil if there is none.
func (r *Registry) Find(name string) *Job {
	r.lock.Lock()
	defer r.lock.Unlock()
	for _, j := range r.jobs {
		if j.name == name {
			return j
		}
	}
	return nil
}

// Job is one kind of background work. Safe for concurrent use.
type Job struct {
	env  rt.Env
	name string
	unit string
	bell rt.Waiter // of the worker

	lock   rt.Locker
	passes int64
	done   int64
	total  int64
	bytes  int64 // moved in this pass
	cause  string
	speed  int64                // bytes per second; 0: no limit
	free   time.Duration        // when the job may move more bytes at its speed
	began  time.Duration        // when the pass began, plus the length of its pauses
	ended  time.Duration        // when done reached the total
	paused *rt.Future[struct{}] // set by Resume; nil while the job may run
	since  time.Duration        // beginning of the pause
}

// State describes a job at a moment.
type State struct {
	Name string
	Unit string
	// Passes is the number of finished passes.
	Passes int64
	// Done of Total units are done in this pass. Neither decreases before the next pass.
	Done, Total int64
	// Rate is units per second in this pass, without pauses; 0 while unknown.
	Rate float64
	// ETA is the time to the end of the pass at that rate; 0 if the pass is done or the rate unknown.
	ETA time.Duration
	// Bytes is the number of bytes moved in this pass, and BytesRate the number per second. Both are 0 for a
	// job that does not count them.
	Bytes     int64
	BytesRate float64
	// Speed is the limit of bytes per second; 0: none.
	Speed int64
	// Error is the text of the error that blocks the job; empty if there is none.
	Error  string
	Paused bool
}

// Begin starts a pass over total units. The pass before, complete or not, counts as finished.
func (j *Job) Begin(total int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	if j.total > 0 {
		j.passes++
	}
	j.done, j.total, j.bytes, j.began = 0, total, 0, j.env.Now()
	if j.paused != nil {
		j.since = j.began
	}
	j.publish()
}

// publish updates the metrics. Call it under the lock.
func (j *Job) publish() {
	is := func(r bool) float64 {
		if r {
			return 1
		}
		return 0
	}
	j.env.Gauge("job_done", float64(j.done), "job", j.name)
	j.env.Gauge("job_total", float64(j.total), "job", j.name)
	j.env.Gauge("job_paused", is(j.paused != nil), "job", j.name)
	j.env.Gauge("job_blocked", is(j.cause != ""), "job", j.name)
	j.env.Gauge("job_speed_bytes", float64(j.speed), "job", j.name)
}

// Add counts units as done. If that exceeds the total, the total grows.
func (j *Job) Add(units int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.add(units)
}

// add counts units as done. Call it under the lock.
func (j *Job) add(units int64) {
	j.done += units
	if j.total = max(j.total, j.done); j.done == j.total {
		j.ended = j.env.Now()
	}
	j.publish()
}

// End finishes the pass: the rest of its total needed no work.
func (j *Job) End() {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.add(j.total - j.done)
}

// Expect adds units to the total of this pass, for work that was found meanwhile.
func (j *Job) Expect(units int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	if j.complete() {
		j.began += j.env.Now() - j.ended
	}
	j.total += units
	j.publish()
}

// SetSpeed limits the bytes per second that Pace allows; 0: no limit.
func (j *Job) SetSpeed(bytesPerSecond int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.speed, j.free = max(0, bytesPerSecond), j.env.Now()
	j.publish()
}

// Pace counts bytes as moved, and waits until the job may move more: while it is paused, and as long as its
// speed requires. Several tasks may call it at once; they share the speed. If ctx ends first, Pace returns
// ctx's error.
func (j *Job) Pace(ctx context.Context, bytes int64) error {
	j.lock.Lock()
	now := j.env.Now()
	j.bytes += bytes
	j.env.Count("job_bytes_total", float64(bytes), "job", j.name)
	var wait time.Duration
	if j.speed > 0 {
		seconds, rest := bytes/j.speed, bytes%j.speed
		j.free = max(j.free, now) + time.Duration(seconds)*time.Second +
			time.Duration(rest*int64(time.Second/time.Microsecond)/j.speed)*time.Microsecond
		wait = j.free - now
	}
	j.lock.Unlock()
	if wait > 0 {
		if err := j.env.Sleep(ctx, wait); err != nil {
			return err
		}
	}
	return j.Wait(ctx)
}

// SetError records the error that blocks the job; nil: none.
func (j *Job) SetError(cause error) {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.cause = ""
	if cause != nil {
		j.cause = cause.Error()
	}
	j.publish()
}

// complete reports whether the whole pass is done. Call it under the lock.
func (j *Job) complete() bool { return j.done > 0 && j.done == j.total }

// Pause makes the job stop at its next Wait or Pace.
func (j *Job) Pause() {
	j.lock.Lock()
	defer j.lock.Unlock()
	if j.paused == nil {
		j.paused, j.since = rt.NewFuture[struct{}](j.env), j.env.Now()
		j.publish()
	}
}

// Resume continues a paused job.
func (j *Job) Resume() {
	j.lock.Lock()
	defer j.lock.Unlock()
	if j.paused == nil {
		return
	}
	j.began += j.env.Now() - j.since
	j.ended += j.env.Now() - j.since
	j.paused.Set(struct{}{}, nil)
	j.paused = nil
	j.publish()
}

// Wait waits while the job is paused. If ctx ends first, it returns ctx's error.
func (j *Job) Wait(ctx context.Context) error {
	for {
		j.lock.Lock()
		paused := j.paused
		j.lock.Unlock()
		if paused == nil {
			return nil
		}
		if _, err := paused.Get(ctx); err != nil {
			return err
		}
	}
}

// State describes the job now.
func (j *Job) State() State {
	j.lock.Lock()
	defer j.lock.Unlock()
	s := State{Name: j.name, Unit: j.unit, Passes: j.passes, Done: j.done, Total: j.total, Error: j.cause,
		Bytes: j.bytes, Speed: j.speed, Paused: j.paused != nil}
	now := j.env.Now()
	switch {
	case j.complete():
		now = j.ended
	case s.Paused:
		now = j.since
	}
	took := now - j.began
	if took > 0 {
		s.BytesRate = float64(j.bytes) / took.Seconds()
	}
	if took > 0 && j.done > 0 {
		s.Rate = float64(j.done) / took.Seconds()
		if left := j.total - j.done; left > 0 && !s.Paused {
			s.ETA = time.Duration(float64(left) / s.Rate * float64(time.Second)).Round(time.Second)
		}
	}
	return s
}

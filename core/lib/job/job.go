// Package job runs background work and tracks its progress: units done out of a total, rate, and last error.
// Operators can pause a job and limit its throughput.
//
// A package describes each of its jobs once, with [Declare], and creates it for a node with [Registry.NewJob].
// [Job.Start] runs the worker loop that all jobs share. Work is divided into passes: each starts with
// [Job.BeginPass] and counts up to its total, and a continuous job then starts another. After each piece of work, a
// job calls [Job.Rest], which makes way for clients, enforces the speed limit and obeys a pause. Pauses and speed
// limits are not persisted.
//
// Many machines run for only part of the day, so a long timer that starts with the process may never fire. Use
// [Job.StartEvery] or [Registry.RunEvery] for periodic work, and [Registry.StartCountdown] for a delay. They
// continue across restarts.
//
// This package is part of granary's public API.
package job

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

// Registry holds the background jobs of a node. It is safe for concurrent use.
type Registry struct {
	env  rt.Env
	lock rt.Locker
	jobs []*Job

	lastPasses    map[string]int64         // end of the last successful pass, in Unix milliseconds
	countdownEnds map[string]time.Duration // on the Env.Now clock

	clientsUntil atomic.Int64 // the Env.Now reading until which clients count as active
}

// NewRegistry returns an empty registry.
func NewRegistry(env rt.Env) *Registry {
	return &Registry{
		env:           env,
		lock:          env.NewLock(),
		lastPasses:    map[string]int64{},
		countdownEnds: map[string]time.Duration{},
	}
}

// NewJob registers a job with its default speed limit. Its name must be unique in the registry. The spec of a node's
// job must come from [Declare].
func (r *Registry) NewJob(spec Spec) *Job {
	j := &Job{
		env:      r.env,
		registry: r,
		spec:     spec,
		lock:     r.env.NewLock(),
		wakeup:   r.env.NewWaiter(),
		retry:    r.env.NewWaiter(),
	}
	if spec.Speed > 0 {
		if err := j.SetSpeedLimit(spec.Speed); err != nil {
			rt.Break("the job %q has a default speed of %d: %v", spec.Name, spec.Speed, err)
		}
	}

	r.lock.Lock()
	defer r.lock.Unlock()
	r.jobs = append(r.jobs, j)
	return j
}

// States returns the state of every job, sorted by name.
func (r *Registry) States() []State {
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

// Find returns the job with the given name, or nil if there is none.
func (r *Registry) Find(name string) *Job {
	r.lock.Lock()
	defer r.lock.Unlock()
	for _, j := range r.jobs {
		if j.spec.Name == name {
			return j
		}
	}
	return nil
}

// Job tracks and controls one kind of background work. It is safe for concurrent use.
type Job struct {
	env      rt.Env
	registry *Registry
	spec     Spec
	wakeup   rt.Waiter // wakes the idle worker
	retry    rt.Waiter // ends the backoff after a failed step

	lock           rt.Locker
	passes         int64
	done           int64
	total          int64
	bytes          int64 // transferred in this pass
	lastError      string
	bytesPerSecond int64                // speed limit; 0 means unlimited
	throttledUntil []time.Duration      // for each disk, when the speed limit allows more bytes
	passStart      time.Duration        // start of the pass, shifted by time paused
	passEnd        time.Duration        // when done reached total
	paused         *rt.Future[struct{}] // set by Resume; nil unless paused
	pausedAt       time.Duration        // start of the current pause
	pausesItself   bool                 // see DelegatePause

	doneEarlier int64 // the part of done that preceded passStart; see ResumePass
	// firstWork and lastWork are the reports of SetRemainingWork from which the ETA is extrapolated.
	firstWork, lastWork workSample
}

// workSample is the work that remained at a reading of the Env.Now clock, which is shifted by time paused.
type workSample struct {
	remaining int64
	at        time.Duration
}

// State is a snapshot of a job's progress.
type State struct {
	Name string
	Unit string
	// Passes is the number of finished passes.
	Passes int64
	// Done is the number of units completed in this pass, out of Total. Neither decreases during a pass.
	Done, Total int64
	// Rate is the number of units per second in this pass, excluding pauses, or 0 if unknown.
	Rate float64
	// ETA is the estimated time to finish the pass at Rate, or 0 if the pass is complete, the rate is
	// unknown, or the time is too long for a Duration. Job.SetRemainingWork overrides it.
	ETA time.Duration
	// Bytes is the number of bytes transferred in this pass, and BytesRate the number per second. Both are 0
	// for a job that does not count bytes.
	Bytes     int64
	BytesRate float64
	// Speed is the speed limit in bytes per second; 0 means unlimited.
	Speed int64
	// Error is the message of the error that is blocking the job, or empty.
	Error  string
	Paused bool
}

// BeginPass starts a pass over total units. The previous pass counts as finished, even if it was incomplete.
func (j *Job) BeginPass(total int64) { j.ResumePass(0, total) }

// ResumePass is like BeginPass for a pass of which some units were done earlier, such as before a restart. Those do
// not count toward the rate, which would make the end seem near.
func (j *Job) ResumePass(done, total int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.resumePassLocked(done, total)
}

func (j *Job) resumePassLocked(done, total int64) {
	if j.total > 0 {
		j.passes++
	}
	j.done = done
	j.total = max(done, total)
	j.bytes = 0
	j.passStart = j.env.Now()
	j.doneEarlier, j.passEnd = done, j.passStart
	j.firstWork, j.lastWork = workSample{}, workSample{}
	if j.paused != nil {
		j.pausedAt = j.passStart
	}
	j.publishMetrics()
}

// publishMetrics updates the job's gauges. The caller must hold j.lock.
func (j *Job) publishMetrics() {
	boolGauge := func(r bool) float64 {
		if r {
			return 1
		}
		return 0
	}
	j.env.Gauge("job_completed_units", float64(j.done), "name", j.spec.Name)
	j.env.Gauge("job_units", float64(j.total), "name", j.spec.Name)
	j.env.Gauge("job_paused", boolGauge(j.paused != nil), "name", j.spec.Name)
	j.env.Gauge("job_blocked", boolGauge(j.lastError != ""), "name", j.spec.Name)
	j.env.Gauge("job_speed_limit_bytes_per_second", float64(j.bytesPerSecond), "name", j.spec.Name)
}

// AddDone counts units as done, raising the total if necessary.
func (j *Job) AddDone(units int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.addDoneLocked(units)
}

// addDoneLocked counts units as done, and records the end of the pass if that completes it. The caller must
// hold j.lock.
func (j *Job) addDoneLocked(units int64) {
	j.done += units
	j.total = max(j.total, j.done)
	if j.done == j.total {
		j.passEnd = j.env.Now()
	}
	j.publishMetrics()
}

// EndPass completes the current pass, counting its remaining units as done.
func (j *Job) EndPass() {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.addDoneLocked(j.total - j.done)
	j.firstWork, j.lastWork = workSample{}, workSample{}
}

// SetRemainingWork bases the ETA on another measure than the job's units, whose total may be unknown or whose sizes may
// differ. The ETA extrapolates the decrease since the highest report. A report of 0 ends the estimate.
func (j *Job) SetRemainingWork(remaining int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.lastWork = workSample{remaining, j.env.Now()}
	if j.paused != nil {
		j.lastWork.at = j.pausedAt
	}
	if remaining == 0 || remaining > j.firstWork.remaining {
		j.firstWork = j.lastWork
	}
}

// AddToTotal adds newly discovered work to the total of the current pass.
func (j *Job) AddToTotal(units int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	if j.isPassComplete() {
		j.passStart += j.env.Now() - j.passEnd
	}
	j.total += units
	j.publishMetrics()
}

// AddBacklog is like AddToTotal, but begins a new pass if no work was left. It suits a job with several independent
// tasks, each of which adds its own work and counts it as done.
func (j *Job) AddBacklog(units int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	if j.done == j.total {
		j.resumePassLocked(0, units)
		return
	}
	j.total += units
	j.publishMetrics()
}

// SetError records the error that is blocking the job; nil clears it.
func (j *Job) SetError(cause error) {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.lastError = ""
	if cause != nil {
		j.lastError = cause.Error()
	}
	j.publishMetrics()
}

// isPassComplete reports whether all units of the current pass are done. The caller must hold j.lock.
func (j *Job) isPassComplete() bool { return j.done > 0 && j.done == j.total }

// Pause makes the job block in its next call of WaitWhilePaused or Rest, until Resume is called.
func (j *Job) Pause() {
	j.lock.Lock()
	defer j.lock.Unlock()
	if j.paused == nil {
		j.paused, j.pausedAt = rt.NewFuture[struct{}](j.env), j.env.Now()
		j.publishMetrics()
	}
}

// DelegatePause leaves it to the job's steps to obey State.Paused, for a job with some work that must not wait. A
// pause then blocks nothing, and Resume wakes the worker.
func (j *Job) DelegatePause() {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.pausesItself = true
}

// Resume continues a paused job.
func (j *Job) Resume() {
	j.lock.Lock()
	defer j.lock.Unlock()
	if j.paused == nil {
		return
	}
	j.passStart += j.env.Now() - j.pausedAt
	j.passEnd += j.env.Now() - j.pausedAt
	j.firstWork.at += j.env.Now() - j.pausedAt
	j.lastWork.at += j.env.Now() - j.pausedAt
	j.paused.Set(struct{}{}, nil)
	j.paused = nil
	if j.pausesItself {
		j.Wake()
	}
	j.publishMetrics()
}

// WaitWhilePaused blocks while the job is paused. If ctx is done first, it returns the context's error.
func (j *Job) WaitWhilePaused(ctx context.Context) error {
	for {
		j.lock.Lock()
		paused, pausesItself := j.paused, j.pausesItself
		j.lock.Unlock()
		if paused == nil || pausesItself {
			return nil
		}
		if _, err := paused.Get(ctx); err != nil {
			return err
		}
	}
}

// State returns a snapshot of the job's progress.
func (j *Job) State() State {
	j.lock.Lock()
	defer j.lock.Unlock()
	s := State{
		Name:   j.spec.Name,
		Unit:   j.spec.Unit,
		Passes: j.passes,
		Done:   j.done,
		Total:  j.total,
		Error:  j.lastError,
		Bytes:  j.bytes,
		Speed:  j.bytesPerSecond,
		Paused: j.paused != nil,
	}
	now := j.env.Now()
	switch {
	case j.isPassComplete():
		now = j.passEnd
	case s.Paused:
		now = j.pausedAt
	}

	elapsed := now - j.passStart
	if elapsed > 0 {
		s.BytesRate = float64(j.bytes) / elapsed.Seconds()
	}

	var nanosLeft float64
	if elapsed > 0 && j.done > j.doneEarlier {
		s.Rate = float64(j.done-j.doneEarlier) / elapsed.Seconds()
		nanosLeft = float64(j.total-j.done) / s.Rate * float64(time.Second)
	}
	if decrease := j.firstWork.remaining - j.lastWork.remaining; decrease > 0 {
		nanosLeft = float64(j.lastWork.remaining) / float64(decrease) * float64(j.lastWork.at-j.firstWork.at)
	}
	if nanosLeft > 0 && nanosLeft < 1<<63 && !s.Paused {
		s.ETA = time.Duration(nanosLeft).Round(time.Second)
	}
	return s
}

// UntilDue returns the time until a periodic pass is due, given the wall clock times, in Unix milliseconds, of the
// last pass and of the present. A pass is due at once if the last one is dated more than an hour in the future:
// one of the two times is then wrong, and waiting for that date could take years.
func UntilDue(last, now int64, interval time.Duration) time.Duration {
	age := time.UnixMilli(now).UTC().Sub(time.UnixMilli(last).UTC())
	if age < -time.Hour {
		return 0
	}
	return interval - age
}

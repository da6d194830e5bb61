package job

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"granary/core/lib/codec"
)

const (
	// OverdueDelay is the time from a node's start to the first pass of periodic work that is already due. It lets the
	// node connect and catch up first. Shorter periods are not recorded, and simply begin again after a restart.
	OverdueDelay = 5 * time.Minute
	// savedCountdownsMax bounds the size of the saved schedule. The countdowns that end first are saved.
	savedCountdownsMax = 256
	// countdownRetention is how long a countdown is kept after its end, in case its owner never stops it.
	countdownRetention = 24 * time.Hour
)

var kindSchedule = codec.Register(0x84, 1, "job schedule")

// savedSchedule holds the state of a Registry that survives restarts.
type savedSchedule struct {
	Passes     []savedPass      `cbor:"1,keyasint,omitempty"`
	Countdowns []savedCountdown `cbor:"2,keyasint,omitempty"`
}

type savedPass struct {
	Name  string `cbor:"1,keyasint"`
	Ended int64  `cbor:"2,keyasint"` // ms since the Unix epoch
}

type savedCountdown struct {
	Name      string        `cbor:"1,keyasint"`
	Remaining time.Duration `cbor:"2,keyasint"` // negative after the end
}

// periodicStep returns a step function for Job.Start that runs pass once per interval.
func (r *Registry) periodicStep(name string, interval func() time.Duration,
	pass func(context.Context) error) func(context.Context) (time.Duration, error) {
	started := false
	return func(ctx context.Context) (time.Duration, error) {
		if !started {
			started = true
			return r.untilFirstPass(name, interval()), nil
		}

		err := pass(ctx)
		next := interval()
		if err == nil && next > OverdueDelay {
			r.recordPass(name)
		}
		return next, err
	}
}

// RunEvery runs pass on the same schedule as [Job.StartEvery], until ctx is done. It is meant for small tasks that
// operators need not see or control, and logs their errors. name must differ from that of any other task or job.
func (r *Registry) RunEvery(ctx context.Context, name string, interval func() time.Duration,
	pass func(context.Context) error) {
	step := r.periodicStep(name, interval, pass)
	for {
		idle, err := step(ctx)
		if err != nil && ctx.Err() == nil {
			r.env.Warn("a periodic task has failed", "task", name, "err", err)
		}
		if r.env.Sleep(ctx, idle) != nil {
			return
		}
	}
}

// untilFirstPass returns the remainder of the interval that began before this process did. Work without a recorded
// pass counts as overdue, so a lost schedule or a wrong clock costs at most one early pass.
func (r *Registry) untilFirstPass(name string, interval time.Duration) time.Duration {
	if interval <= OverdueDelay {
		return interval
	}

	r.lock.Lock()
	defer r.lock.Unlock()
	last, ok := r.lastPasses[name]
	if !ok {
		return OverdueDelay
	}
	remainder := UntilDue(last, r.env.Wall().UnixMilli(), interval)
	return min(max(remainder, OverdueDelay), interval)
}

func (r *Registry) recordPass(name string) {
	r.lock.Lock()
	defer r.lock.Unlock()
	r.lastPasses[name] = r.env.Wall().UnixMilli()
}

// StartCountdown starts or resets a countdown that ends once this node has been running for d, in any number of
// processes. Downtime and changes of the wall clock do not count, so it suits a delay that protects data.
//
// A restart loses the changes since the schedule was last saved, and all but the 256 countdowns that end first. A
// countdown may also be forgotten a day after its end.
func (r *Registry) StartCountdown(name string, d time.Duration) {
	r.lock.Lock()
	defer r.lock.Unlock()
	r.countdownEnds[name] = r.env.Now() + d
}

// ReadCountdown returns the time that a countdown has left, or 0 if it has ended. ok is false if it does not exist.
func (r *Registry) ReadCountdown(name string) (remaining time.Duration, ok bool) {
	r.lock.Lock()
	defer r.lock.Unlock()
	end, ok := r.countdownEnds[name]
	return max(end-r.env.Now(), 0), ok
}

// StopCountdown removes a countdown, if it exists.
func (r *Registry) StopCountdown(name string) {
	r.lock.Lock()
	defer r.lock.Unlock()
	delete(r.countdownEnds, name)
}

// EncodeSchedule returns the times of the last periodic passes and the state of the countdowns. The node saves the
// result regularly, and passes it to LoadSchedule after a restart. Without countdowns, it changes only after a pass.
// It is nil if there is nothing to save.
//
// Errors: those of codec.Seal.
func (r *Registry) EncodeSchedule() ([]byte, error) {
	r.lock.Lock()
	defer r.lock.Unlock()

	var saved savedSchedule
	for _, name := range slices.Sorted(maps.Keys(r.lastPasses)) {
		saved.Passes = append(saved.Passes, savedPass{Name: name, Ended: r.lastPasses[name]})
	}

	now := r.env.Now()
	for name, end := range r.countdownEnds { //det:ok sorted below
		if now-end > countdownRetention {
			delete(r.countdownEnds, name)
			continue
		}
		saved.Countdowns = append(saved.Countdowns, savedCountdown{Name: name, Remaining: end - now})
	}
	slices.SortFunc(saved.Countdowns, func(a, b savedCountdown) int {
		return cmp.Or(cmp.Compare(a.Remaining, b.Remaining), cmp.Compare(a.Name, b.Name))
	})
	saved.Countdowns = saved.Countdowns[:min(len(saved.Countdowns), savedCountdownsMax)]
	if len(saved.Passes) == 0 && len(saved.Countdowns) == 0 {
		return nil, nil
	}
	return codec.Seal(kindSchedule, 1, saved)
}

// LoadSchedule restores a result of EncodeSchedule. It must be called before the jobs start.
//
// Errors: those of codec.Load, which leave the registry unchanged.
func (r *Registry) LoadSchedule(raw []byte) error {
	saved, err := codec.Load[savedSchedule](raw, kindSchedule)
	if err != nil {
		return err
	}

	r.lock.Lock()
	defer r.lock.Unlock()
	for _, p := range saved.Passes {
		r.lastPasses[p.Name] = p.Ended
	}
	for _, c := range saved.Countdowns {
		r.countdownEnds[c.Name] = r.env.Now() + c.Remaining
	}
	return nil
}

// CheckSchedule returns the error that LoadSchedule would return for raw.
func CheckSchedule(raw []byte) error {
	_, err := codec.Load[savedSchedule](raw, kindSchedule)
	return err
}

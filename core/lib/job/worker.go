package job

import (
	"context"
	"math"
	"time"

	"granary/core/rt"
)

// Idle is the rest of a worker that has nothing to do before the next [Job.Wake].
const Idle = time.Duration(math.MaxInt64)

// retryMin and retryMax bound the pause after an error. It doubles while errors follow each other.
const (
	retryMin = 10 * time.Second
	retryMax = 2 * time.Minute
)

// Start starts the job's worker as a task of g. It calls step again and again, but not while the job is
// paused. step does a small part of the work, and returns how long there is nothing to do: 0 if there may be
// more at once. Wake ends that rest early.
//
// The error of a step, also of one that panicked, is the job's until the next step ends. After an error
// without a rest, the worker pauses for retryMin to retryMax, and Wake does not shorten that.
func (j *Job) Start(g *rt.Group, step func(context.Context) (rest time.Duration, err error)) {
	g.Go(j.name, func(ctx context.Context) error {
		for retry := retryMin; ctx.Err() == nil && j.Wait(ctx) == nil; {
			var rest time.Duration
			err := rt.Guard(j.env, j.name, func() (err error) { rest, err = step(ctx); return err })
			if ctx.Err() != nil {
				break
			}
			if j.SetError(err); err != nil && rest == 0 {
				_ = j.env.Sleep(ctx, retry)
				retry = min(2*retry, retryMax)
				continue
			}
			if retry = retryMin; rest == Idle {
				_ = j.bell.Park(ctx)
			} else if rest > 0 {
				_ = j.bell.ParkFor(ctx, rest)
			}
		}
		return nil
	})
}

// StartEvery is Start for a worker that makes one pass after another, with a pause before each.
func (j *Job) StartEvery(g *rt.Group, pause func() time.Duration, pass func(context.Context) error) {
	began := false
	j.Start(g, func(ctx context.Context) (_ time.Duration, err error) {
		if began {
			err = pass(ctx)
		}
		began = true
		return pause(), err
	})
}

// Wake tells the worker that there may be work.
func (j *Job) Wake() { j.bell.Unpark() }

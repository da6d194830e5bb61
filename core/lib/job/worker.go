package job

import (
	"context"
	"math"
	"time"

	"granary/core/rt"
)

// Idle is the rest of a worker that has nothing to do before the next [Job.Wake].
const Idle = time.Duration(math.MaxInt64)

// errorBackoff is the delay after consecutive failed steps.
var errorBackoff = rt.Backoff{Min: 10 * time.Second, Max: 2 * time.Minute}

// Start runs the job's worker as a task of g. The worker calls step repeatedly while the job is not paused.
// Each step does a small amount of work and returns how long to sleep before the next one, or 0 to continue
// immediately. Wake ends that sleep early.
//
// A step's error or panic is reported as the job's error until the next step ends. If a failed step returns
// 0, the worker backs off exponentially, and Wake does not shorten that delay.
func (j *Job) Start(g *rt.Group, step func(context.Context) (rest time.Duration, err error)) {
	g.Go(j.name, func(ctx context.Context) error {
		for retry := errorBackoff.Min; ctx.Err() == nil && j.Wait(ctx) == nil; {
			var rest time.Duration
			err := rt.Guard(j.env, j.name, func() (err error) { rest, err = step(ctx); return err })
			if ctx.Err() != nil {
				break
			}
			if j.SetError(err); err != nil && rest == 0 {
				_ = j.env.Sleep(ctx, retry)
				retry = errorBackoff.Next(retry)
				continue
			}
			if retry = errorBackoff.Min; rest == Idle {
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

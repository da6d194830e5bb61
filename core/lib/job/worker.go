package job

import (
	"context"
	"math"
	"time"

	"granary/core/rt"
)

// Idle is returned by a step function to suspend its worker until the next [Job.Wake].
const Idle = time.Duration(math.MaxInt64)

// errorBackoff is the delay after consecutive failed steps.
var errorBackoff = rt.Backoff{Min: 10 * time.Second, Max: 2 * time.Minute}

// Start runs the job's worker as a task of g. The worker calls step repeatedly while the job is not paused.
// Each step does a small amount of work and returns how long to sleep before the next one, or 0 to continue
// immediately. Wake ends that sleep early.
//
// A step's error or panic is reported as the job's error until the next step ends. If a failed step returns
// 0, the worker backs off exponentially, and only EndBackoff shortens that delay.
func (j *Job) Start(g *rt.Group, step func(context.Context) (idle time.Duration, err error)) {
	g.Go(j.spec.Name, func(ctx context.Context) error {
		for backoff := errorBackoff.Min; ctx.Err() == nil && j.WaitWhilePaused(ctx) == nil; {
			var idle time.Duration
			err := rt.Guard(j.env, j.spec.Name, func() (err error) { idle, err = step(ctx); return err })
			if ctx.Err() != nil {
				break
			}
			j.SetError(err)
			if err != nil && idle == 0 {
				_ = j.retry.ParkFor(ctx, backoff)
				backoff = errorBackoff.Next(backoff)
				continue
			}
			backoff = errorBackoff.Min
			if idle == Idle {
				_ = j.wakeup.Park(ctx)
			} else if idle > 0 {
				_ = j.wakeup.ParkFor(ctx, idle)
			}
		}
		return nil
	})
}

// StartEvery starts a worker that runs pass periodically, idling for interval() before each run.
//
// If the first interval exceeds [OverdueDelay], it counts from the last successful pass before the restart, by the
// wall clock, and lasts at least OverdueDelay. A pass must therefore be safe to run early.
func (j *Job) StartEvery(g *rt.Group, interval func() time.Duration, pass func(context.Context) error) {
	j.Start(g, j.registry.periodicStep(j.spec.Name, interval, pass))
}

// Wake signals an idle worker that there may be new work.
func (j *Job) Wake() { j.wakeup.Unpark() }

// EndBackoff signals that the cause of a failed step may be gone. It ends the worker's current backoff, or else its
// next one.
func (j *Job) EndBackoff() { j.retry.Unpark() }

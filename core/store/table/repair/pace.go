package repair

import (
	"context"
	"time"

	"granary/core/lib/job"
)

// Pace is called after every message of a sync session, with its bytes. An error ends the session.
type Pace func(ctx context.Context, bytes int) error

// bytesPerSecond bounds the mean traffic of the sync sessions of a job, in both directions.
const bytesPerSecond = 16 << 20

// Throttle returns the pace of the sync sessions of a job: 16 MiB/s in the mean, and nothing while the job is
// paused.
func (r *Repairer) Throttle(j *job.Job) Pace {
	return func(ctx context.Context, bytes int) error {
		if err := r.env.Sleep(ctx, time.Duration(bytes)*time.Second/bytesPerSecond); err != nil {
			return err
		}
		return j.Wait(ctx)
	}
}

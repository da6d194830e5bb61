package repair

import (
	"context"
	"time"

	"granary/core/lib/job"
)

// ThrottleFunc throttles a sync session. It is called after every message with the message's size in bytes. An error
// aborts the session.
type ThrottleFunc func(ctx context.Context, bytes int) error

// bytesPerSecond limits the average traffic of a job's sync sessions, in both directions combined.
const bytesPerSecond = 16 << 20

// Throttle returns a ThrottleFunc that limits a job's sync sessions to an average of 16 MiB/s, and blocks
// while the job is paused.
func (r *Repairer) Throttle(j *job.Job) ThrottleFunc {
	return func(ctx context.Context, bytes int) error {
		if err := r.env.Sleep(ctx, time.Duration(bytes)*time.Second/bytesPerSecond); err != nil {
			return err
		}
		return j.WaitWhilePaused(ctx)
	}
}

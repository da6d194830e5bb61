package repair

import (
	"context"

	"granary/core/lib/job"
)

// ThrottleFunc throttles a sync session. It is called after every message with the message's size in bytes. An error
// aborts the session.
type ThrottleFunc func(ctx context.Context, bytes int) error

// SyncSpeed is the default speed limit of the jobs that run sync sessions, in bytes per second in both directions
// combined.
const SyncSpeed = 16 << 20

// Throttle returns a ThrottleFunc that subjects sync sessions to a job's speed limit, and blocks while the job is
// paused.
func (r *Repairer) Throttle(j *job.Job) ThrottleFunc {
	return func(ctx context.Context, bytes int) error { return j.Rest(ctx, job.Work{Bytes: int64(bytes)}) }
}

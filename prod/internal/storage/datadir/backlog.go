package datadir

import "granary/core/lib/job"

// taskBacklog reports the remaining work of one task to a job that other tasks may share. It is not safe for
// concurrent use.
type taskBacklog struct {
	job       *job.Job
	remaining int64
}

// set reports an increase as new work, and a decrease as progress. A task must set 0 before it ends.
func (b *taskBacklog) set(remaining int64) {
	switch {
	case remaining > b.remaining:
		b.job.AddBacklog(remaining - b.remaining)
	case remaining < b.remaining:
		b.job.AddDone(b.remaining - remaining)
	}
	b.remaining = remaining
}

// subtract reports progress. The backlog may be an estimate, so it stays above 0, and the job does not seem idle before
// the task has ended.
func (b *taskBacklog) subtract(done int64) { b.set(max(1, b.remaining-done)) }

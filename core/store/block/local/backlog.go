package local

import (
	"granary/core/lib/job"
	"granary/core/rt"
)

// QueueBacklog tracks the length of a durable queue, reports it as the progress of a job, and wakes the job's
// worker. A job pass begins whenever the queue becomes non-empty.
type QueueBacklog struct {
	job    *job.Job
	lock   rt.Locker
	length int64
}

func newBacklog(env rt.Env, j *job.Job) *QueueBacklog {
	return &QueueBacklog{job: j, lock: env.NewLock()}
}

// setInitialLength sets the queue length found at startup. It must be called before any other method.
func (b *QueueBacklog) setInitialLength(n int64) {
	b.length = n
	if n > 0 {
		b.job.BeginPass(n)
	}
}

// countEnqueued records that a block entered the queue.
func (b *QueueBacklog) countEnqueued() {
	b.lock.Lock()
	b.length++
	if b.length == 1 {
		b.job.BeginPass(1)
	} else {
		b.job.AddToTotal(1)
	}
	b.lock.Unlock()
	b.job.Wake()
}

// countDequeued records that a block left the queue.
func (b *QueueBacklog) countDequeued() {
	b.lock.Lock()
	defer b.lock.Unlock()
	b.length--
	b.job.AddDone(1)
}

// Len returns the number of queued blocks.
func (b *QueueBacklog) Len() int64 {
	b.lock.Lock()
	defer b.lock.Unlock()
	return b.length
}

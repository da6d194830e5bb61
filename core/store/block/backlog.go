package block

import (
	"granary/core/lib/job"
	"granary/core/rt"
)

// backlog has the length of a durable queue, for its job, and wakes its worker. A pass of the job begins when
// the queue stops being empty.
type backlog struct {
	job    *job.Job
	lock   rt.Locker
	length int64
}

func newBacklog(env rt.Env, j *job.Job) *backlog {
	return &backlog{job: j, lock: env.NewLock()}
}

// found sets the length that the previous incarnation left, before any other change.
func (b *backlog) found(n int64) {
	if b.length = n; n > 0 {
		b.job.Begin(n)
	}
}

// enqueued counts a block that entered the queue.
func (b *backlog) enqueued() {
	b.lock.Lock()
	if b.length++; b.length == 1 {
		b.job.Begin(1)
	} else {
		b.job.Expect(1)
	}
	b.lock.Unlock()
	b.job.Wake()
}

// dequeued counts a block that left the queue.
func (b *backlog) dequeued() {
	b.lock.Lock()
	defer b.lock.Unlock()
	b.length--
	b.job.Add(1)
}

func (b *backlog) len() int64 {
	b.lock.Lock()
	defer b.lock.Unlock()
	return b.length
}

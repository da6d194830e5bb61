package repair

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// RowRepairJob is the name of the job that repairs unreadable rows.
const RowRepairJob = "row-repair"

const (
	// repairDelay is the time between finding an unreadable row and repairing it: 1.5 times the maximum write
	// timeout. By then, every write that counted a vote stored in the lost record has finished.
	repairDelay = replica.WriteTimeout * 3 / 2
	// repairRetry is the delay after a failed repair. It is short enough for rows to be readable within a
	// minute after the other replicas return.
	repairRetry = 30 * time.Second
	// queueMax limits the number of rows waiting for repair. Further rows are queued the next time they are
	// read.
	queueMax = 4096
)

// UnreadableQueue holds a node's unreadable rows until they are repaired. It is safe for concurrent use.
type UnreadableQueue struct {
	env  rt.Env
	job  *job.Job
	lock rt.Locker
	rows []queuedRow // sorted by due time
}

// queuedRow is an unreadable row that is waiting for repair.
type queuedRow struct {
	key []byte
	due time.Duration
	err error // error of the last repair attempt
}

// NewUnreadableQueue returns an empty queue.
func NewUnreadableQueue(env rt.Env, jobs *job.Registry) *UnreadableQueue {
	return &UnreadableQueue{env: env, job: jobs.NewJob(RowRepairJob, "unreadable rows"), lock: env.NewLock()}
}

// Add queues the unreadable row at a local key for repair, unless it is already queued or the queue is full.
func (q *UnreadableQueue) Add(key []byte) {
	q.lock.Lock()
	skip := len(q.rows) == queueMax ||
		slices.ContainsFunc(q.rows, func(row queuedRow) bool { return bytes.Equal(row.key, key) })
	first := len(q.rows) == 0
	if !skip {
		q.schedule(queuedRow{key: key}, repairDelay)
	}
	q.lock.Unlock()
	if skip {
		return
	}
	q.env.Error("a row is unreadable and will be repaired from other replicas; check the disk",
		"key", fmt.Sprintf("%.80x", key))
	q.env.Count("table_unreadable_rows_total", 1)
	q.env.Sometimes("unreadable row found", true)
	if first {
		q.job.BeginPass(1)
	} else {
		q.job.AddToTotal(1)
	}
	q.job.Wake()
}

// isFull reports whether the repair queue is at capacity.
func (q *UnreadableQueue) isFull() bool {
	q.lock.Lock()
	defer q.lock.Unlock()
	return len(q.rows) >= queueMax
}

// isEmpty reports whether no rows are waiting for repair.
func (q *UnreadableQueue) isEmpty() bool {
	_, waits := q.peek()
	return !waits
}

// peek returns the row that is due for repair first, without removing it.
func (q *UnreadableQueue) peek() (row queuedRow, ok bool) {
	q.lock.Lock()
	defer q.lock.Unlock()
	if len(q.rows) == 0 {
		return row, false
	}
	return q.rows[0], true
}

// schedule queues a row for repair after a delay. The caller must hold q.lock.
func (q *UnreadableQueue) schedule(row queuedRow, delay time.Duration) {
	row.due = q.env.Now() + delay
	q.rows = append(q.rows, row)
	slices.SortStableFunc(q.rows, func(a, b queuedRow) int { return cmp.Compare(a.due, b.due) })
}

// finishAttempt removes the first row from the queue, and reschedules it if its repair failed.
func (q *UnreadableQueue) finishAttempt(row queuedRow) {
	if row.err == nil {
		q.job.AddDone(1)
	}
	q.lock.Lock()
	defer q.lock.Unlock()
	if q.rows = q.rows[1:]; row.err != nil {
		q.schedule(row, repairRetry)
	}
}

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
	// repairDelay is how long a row stays unreadable before it is repaired: 1.5 times the longest deadline of
	// a write. By then every write is decided that counted an answer which the row remembered.
	repairDelay = replica.WriteTimeout * 3 / 2
	// repairRetry is the pause after a failed repair. So rows are readable again within a minute after the
	// other replicas are back.
	repairRetry = 30 * time.Second
	// queueMax bounds the rows that wait for repair. Further ones are queued when they are read again.
	queueMax = 4096
)

// Queue has the unreadable rows of a node that wait for repair. Safe for concurrent use.
type Queue struct {
	env  rt.Env
	job  *job.Job
	lock rt.Locker
	rows []queuedRow // in the order in which they are due
}

// queuedRow is a row to be repaired.
type queuedRow struct {
	key []byte
	due time.Duration
	err error // of the last attempt
}

// NewQueue returns an empty queue.
func NewQueue(env rt.Env, jobs *job.Registry) *Queue {
	return &Queue{env: env, job: jobs.New(RowRepairJob, "rows that could not be read"), lock: env.NewLock()}
}

// Add adds an unreadable row by its local key, unless it is in the queue or the queue is full.
func (q *Queue) Add(key []byte) {
	q.lock.Lock()
	again := len(q.rows) == queueMax ||
		slices.ContainsFunc(q.rows, func(row queuedRow) bool { return bytes.Equal(row.key, key) })
	first := len(q.rows) == 0
	if !again {
		q.put(queuedRow{key: key}, repairDelay)
	}
	q.lock.Unlock()
	if again {
		return
	}
	q.env.Error("a row cannot be read and will be repaired from other replicas; check the disk",
		"key", fmt.Sprintf("%.80x", key))
	q.env.Count("table_unreadable_total", 1)
	q.env.Sometimes("unreadable row found", true)
	if first {
		q.job.Begin(1)
	} else {
		q.job.Expect(1)
	}
	q.job.Wake()
}

// full reports whether no more rows can be queued.
func (q *Queue) full() bool {
	q.lock.Lock()
	defer q.lock.Unlock()
	return len(q.rows) >= queueMax
}

// empty reports whether no row waits for repair.
func (q *Queue) empty() bool {
	_, waits := q.first()
	return !waits
}

// first returns the next row to be repaired.
func (q *Queue) first() (row queuedRow, ok bool) {
	q.lock.Lock()
	defer q.lock.Unlock()
	if len(q.rows) == 0 {
		return row, false
	}
	return q.rows[0], true
}

// put adds a row that is due after a delay.
func (q *Queue) put(row queuedRow, delay time.Duration) {
	row.due = q.env.Now() + delay
	q.rows = append(q.rows, row)
	slices.SortStableFunc(q.rows, func(a, b queuedRow) int { return cmp.Compare(a.due, b.due) })
}

// finish removes the first row from the queue, or puts it back if its repair failed.
func (q *Queue) finish(row queuedRow) {
	if row.err == nil {
		q.job.Add(1)
	}
	q.lock.Lock()
	defer q.lock.Unlock()
	if q.rows = q.rows[1:]; row.err != nil {
		q.put(row, repairRetry)
	}
}

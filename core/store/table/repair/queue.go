package repair

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// RowRepairJob is the name of the job that repairs unreadable rows.
const RowRepairJob = "row-repair"

var rowRepairSpec = job.Declare(job.Spec{
	Name: RowRepairJob,
	Unit: "unreadable rows",
})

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
	// loggedRowsMax is the length of the queue from which further rows are not logged.
	loggedRowsMax = 32
)

// UnreadableQueue holds a node's unreadable rows until they are repaired. It is safe for concurrent use.
//
// The job's remaining work is the number of rows that wait for repair, about which the status warns. The two must
// therefore change together, under the lock.
type UnreadableQueue struct {
	env  rt.Env
	job  *job.Job
	lock rt.Locker
	rows []queuedRow // sorted by due time
	lost lostRows
	// uncounted is the number of rows that transactions have found, and that the scrub's state does not include yet.
	uncounted atomic.Int64
	onFound   func() // called when the scrub has findings to store

	readErrors readErrorHistory
}

// queuedRow is an unreadable row that is waiting for repair.
type queuedRow struct {
	key []byte
	due time.Duration
	err error // error of the last repair attempt
}

// NewUnreadableQueue returns an empty queue.
func NewUnreadableQueue(env rt.Env, jobs *job.Registry) *UnreadableQueue {
	return &UnreadableQueue{
		env:        env,
		job:        jobs.NewJob(rowRepairSpec),
		lock:       env.NewLock(),
		lost:       lostRows{states: map[string]replica.Loss{}},
		onFound:    func() {},
		readErrors: readErrorHistory{lock: env.NewLock()},
	}
}

// Add queues the unreadable row at a local key for repair, unless it is already queued or the queue is full. It
// returns the latest answer of the row's other replicas. The row counts as corrupt unless cause matches
// codec.ErrReadFailed.
func (q *UnreadableQueue) Add(key []byte, cause error) replica.Loss {
	loss, added := q.add(key, cause)
	if added && !errors.Is(cause, codec.ErrReadFailed) {
		q.uncounted.Add(1)
		q.onFound()
	}
	return loss
}

// add is Add for the scrub, which counts its own findings.
func (q *UnreadableQueue) add(key []byte, cause error) (loss replica.Loss, added bool) {
	q.lock.Lock()
	loss, waiting := q.lost.states[string(key)], len(q.rows)
	added = loss == replica.NoLoss && waiting < queueMax && q.indexOf(key) < 0
	if added {
		q.schedule(queuedRow{key: key}, repairDelay)
		if waiting == 0 {
			q.job.BeginPass(1)
		} else {
			q.job.AddToTotal(1)
		}
	}
	q.lock.Unlock()

	isReadError := errors.Is(cause, codec.ErrReadFailed)
	if isReadError && q.readErrors.recordError(added) {
		q.onFound()
	}
	if !added {
		return loss, false
	}

	if waiting < loggedRowsMax && q.lostCount() < loggedRowsMax {
		q.env.Error("a row is unreadable: check the disk, and see granary status", "key", fmt.Sprintf("%.80x", key))
	}
	if !isReadError {
		q.env.Count("table_unreadable_rows_total", 1)
	}
	q.job.Wake()
	return loss, true
}

// indexOf returns the position of a row among those that wait for repair, or -1. The caller must hold q.lock.
func (q *UnreadableQueue) indexOf(key []byte) int {
	return slices.IndexFunc(q.rows, func(row queuedRow) bool { return bytes.Equal(row.key, key) })
}

// isFull reports whether the repair queue is at capacity.
func (q *UnreadableQueue) isFull() bool {
	q.lock.Lock()
	defer q.lock.Unlock()
	return len(q.rows) >= queueMax
}

// isEmpty reports whether the node knows of no unreadable row.
func (q *UnreadableQueue) isEmpty() bool {
	waiting, lost := q.peek()
	return waiting.key == nil && lost.key == nil
}

// peek returns the row that is due for repair first, and the row beyond repair that is due for another attempt first.
// Either has a nil key if there is none.
func (q *UnreadableQueue) peek() (waiting, lost queuedRow) {
	q.lock.Lock()
	defer q.lock.Unlock()
	if len(q.rows) > 0 {
		waiting = q.rows[0]
	}
	if len(q.lost.rows) > 0 {
		lost = q.lost.rows[0]
	}
	return waiting, lost
}

// lostCount returns the number of rows that no replica can repair, at most queueMax.
func (q *UnreadableQueue) lostCount() int {
	q.lock.Lock()
	defer q.lock.Unlock()
	return len(q.lost.rows)
}

// countVerdicts is like lostCount, but counts only the rows whose verdict satisfies matches.
func (q *UnreadableQueue) countVerdicts(matches func(replica.Loss) bool) (n int) {
	q.lock.Lock()
	defer q.lock.Unlock()
	for _, row := range q.lost.rows {
		if matches(q.lost.states[string(row.key)]) {
			n++
		}
	}
	return n
}

// schedule queues a row for repair after a delay. The caller must hold q.lock.
func (q *UnreadableQueue) schedule(row queuedRow, delay time.Duration) {
	row.due = q.env.Now() + delay
	q.rows = append(q.rows, row)
	slices.SortStableFunc(q.rows, func(a, b queuedRow) int { return cmp.Compare(a.due, b.due) })
}

// finishAttempt records the outcome of an attempt to repair or discard a row. Without a loss or an error, the row
// is no longer unreadable. The result reports whether a scrub must look for the rows that were forgotten.
func (q *UnreadableQueue) finishAttempt(key []byte, loss replica.Loss, err error) (rescan bool) {
	q.lock.Lock()
	defer q.lock.Unlock()
	i := q.indexOf(key)
	if i >= 0 {
		q.rows = slices.Delete(q.rows, i, i+1)
	}
	q.lost.remove(key)
	waits := loss == replica.NoLoss && err != nil && len(q.rows) < queueMax
	switch {
	case loss != replica.NoLoss:
		q.lost.add(queuedRow{key: key, due: q.env.Now() + repairRetry}, loss)
	case waits:
		q.schedule(queuedRow{key: key, err: err}, repairRetry)
	case err != nil:
		q.lost.forgotten = true
	case len(q.rows)+len(q.lost.rows) == 0:
		rescan, q.lost.forgotten = q.lost.forgotten, false
	}

	// The job's progress counts only the rows that wait for repair.
	if i >= 0 && !waits {
		q.job.AddDone(1)
	} else if i < 0 && waits {
		q.job.AddToTotal(1)
	}
	return rescan
}

// lostRows remembers the queueMax rows that were most recently found to be beyond repair, or to await a disk. They are
// kept apart from the rows that wait for repair, which any number of lost rows must not hold up.
type lostRows struct {
	rows      []queuedRow // sorted by due time
	states    map[string]replica.Loss
	forgotten bool // a row has been dropped for lack of space
}

func (l *lostRows) add(row queuedRow, loss replica.Loss) {
	if len(l.rows) == queueMax {
		l.remove(l.rows[0].key)
		l.forgotten = true
	}
	l.rows, l.states[string(row.key)] = append(l.rows, row), loss
}

func (l *lostRows) remove(key []byte) {
	if l.states[string(key)] != replica.NoLoss {
		delete(l.states, string(key))
		i := slices.IndexFunc(l.rows, func(row queuedRow) bool { return bytes.Equal(row.key, key) })
		l.rows = slices.Delete(l.rows, i, i+1)
	}
}

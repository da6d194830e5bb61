package rt

import (
	"context"
	"errors"
	"time"
)

// ErrQueueClosed is returned by operations on a closed Queue. Get returns it only after the queue has been
// drained.
var ErrQueueClosed = errors.New("rt: queue closed")

// Queue is a bounded FIFO queue for passing values between tasks.
type Queue[T any] struct {
	env      Env
	lock     Locker
	items    []T // items[head:] are queued
	head     int
	capacity int
	closed   bool
	getters  waitList
	putters  waitList
}

// NewQueue returns a queue that holds at most capacity items.
func NewQueue[T any](env Env, capacity int) *Queue[T] {
	if capacity <= 0 {
		Break("queue capacity %d is not positive", capacity)
	}
	return &Queue[T]{env: env, lock: env.NewLock(), capacity: capacity}
}

// Put appends v, blocking while the queue is full. If it returns ctx's error or ErrQueueClosed, v was not
// queued.
func (q *Queue[T]) Put(ctx context.Context, v T) error {
	for {
		q.lock.Lock()
		if q.closed {
			q.lock.Unlock()
			return ErrQueueClosed
		}
		if q.len() < q.capacity {
			q.push(v)
			q.lock.Unlock()
			return nil
		}
		node := q.putters.push(q.env, 0)
		q.lock.Unlock()
		if err := q.putters.awaitGrant(ctx, q.lock, node, q.wakeNextPutter); err != nil {
			return err
		}
	}
}

// TryPut appends v unless the queue is full or closed, and reports whether it did.
func (q *Queue[T]) TryPut(v T) bool {
	q.lock.Lock()
	defer q.lock.Unlock()
	if q.closed || q.len() >= q.capacity {
		return false
	}
	q.push(v)
	return true
}

// Get removes and returns the oldest item, blocking while the queue is empty.
func (q *Queue[T]) Get(ctx context.Context) (T, error) {
	for {
		v, node, err := q.popOrEnqueueGetter()
		if err != nil || node == nil {
			return v, err
		}
		if err := q.getters.awaitGrant(ctx, q.lock, node, q.wakeNextGetter); err != nil {
			return v, err
		}
	}
}

// GetFor is like Get, but returns ErrTimeout after d.
func (q *Queue[T]) GetFor(ctx context.Context, d time.Duration) (T, error) {
	end := AddDurations(q.env.Now(), d)
	for {
		v, node, err := q.popOrEnqueueGetter()
		if err != nil || node == nil {
			return v, err
		}
		if err := node.waiter.ParkFor(ctx, end-q.env.Now()); err != nil {
			q.lock.Lock()
			if node.granted {
				q.wakeNextGetter()
			} else {
				q.getters.remove(node)
			}
			q.lock.Unlock()
			return v, err
		}
	}
}

// TryGet removes and returns the oldest item without blocking. It reports false if the queue is empty.
func (q *Queue[T]) TryGet() (T, bool) {
	q.lock.Lock()
	defer q.lock.Unlock()
	if q.len() == 0 {
		var zero T
		return zero, false
	}
	return q.pop(), true
}

// Len returns the number of queued items.
func (q *Queue[T]) Len() int {
	q.lock.Lock()
	defer q.lock.Unlock()
	return q.len()
}

// Close makes later Puts fail. Items that are already queued can still be received. Close is idempotent.
func (q *Queue[T]) Close() {
	q.lock.Lock()
	defer q.lock.Unlock()
	q.closed = true
	q.getters.wakeAll()
	q.putters.wakeAll()
}

// popOrEnqueueGetter removes the oldest item. If the queue is empty, it returns ErrQueueClosed if the queue
// is closed, and otherwise a new entry in the getters' wait list.
func (q *Queue[T]) popOrEnqueueGetter() (v T, node *waitNode, err error) {
	q.lock.Lock()
	defer q.lock.Unlock()
	switch {
	case q.len() > 0:
		return q.pop(), nil, nil
	case q.closed:
		return v, nil, ErrQueueClosed
	}
	return v, q.getters.push(q.env, 0), nil
}

func (q *Queue[T]) len() int { return len(q.items) - q.head }

func (q *Queue[T]) push(v T) {
	if q.head > len(q.items)/2 && q.head > 16 {
		n := copy(q.items, q.items[q.head:])
		clear(q.items[n:])
		q.items, q.head = q.items[:n], 0
	}
	q.items = append(q.items, v)
	q.getters.wakeOne()
}

func (q *Queue[T]) pop() T {
	var zero T
	v := q.items[q.head]
	q.items[q.head] = zero
	q.head++
	if q.head == len(q.items) {
		q.items, q.head = q.items[:0], 0
	}
	q.putters.wakeOne()
	return v
}

// wakeNextGetter forwards a wake-up that a cancelled getter did not use.
func (q *Queue[T]) wakeNextGetter() {
	if q.len() > 0 {
		q.getters.wakeOne()
	}
}

// wakeNextPutter forwards a wake-up that a cancelled putter did not use.
func (q *Queue[T]) wakeNextPutter() {
	if q.len() < q.capacity {
		q.putters.wakeOne()
	}
}

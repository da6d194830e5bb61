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
	state queueState
	items []T // the last state.length items are queued
}

// queueState is the part of a Queue that does not depend on the type of its items. Code belongs here if possible,
// because the methods of a generic type are compiled again for each instance, in each package that can reach it.
type queueState struct {
	env      Env
	lock     Locker
	length   int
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
	return &Queue[T]{state: queueState{env: env, lock: env.NewLock(), capacity: capacity}}
}

// Put appends v, blocking while the queue is full. If it returns ctx's error or ErrQueueClosed, v was not
// queued.
func (q *Queue[T]) Put(ctx context.Context, v T) error {
	return q.state.awaitRoom(ctx, func() { pushItem(q, v) })
}

// TryPut appends v unless the queue is full or closed, and reports whether it did.
func (q *Queue[T]) TryPut(v T) bool {
	s := &q.state
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.closed || s.length >= s.capacity {
		return false
	}
	pushItem(q, v)
	return true
}

// Get removes and returns the oldest item, blocking while the queue is empty.
func (q *Queue[T]) Get(ctx context.Context) (v T, err error) {
	err = q.state.awaitItem(func(w Waiter) error { return w.Park(ctx) }, func() { v = popItem(q) })
	return v, err
}

// GetFor is like Get, but returns ErrTimeout after d.
func (q *Queue[T]) GetFor(ctx context.Context, d time.Duration) (v T, err error) {
	end := AddDurations(q.state.env.Now(), d)
	park := func(w Waiter) error { return w.ParkFor(ctx, end-q.state.env.Now()) }
	err = q.state.awaitItem(park, func() { v = popItem(q) })
	return v, err
}

// TryGet removes and returns the oldest item without blocking. It reports false if the queue is empty.
func (q *Queue[T]) TryGet() (v T, ok bool) {
	q.state.lock.Lock()
	defer q.state.lock.Unlock()
	if q.state.length == 0 {
		return v, false
	}
	return popItem(q), true
}

// Len returns the number of queued items.
func (q *Queue[T]) Len() int { return q.state.countItems() }

// Close makes later Puts fail. Items that are already queued can still be received. Close is idempotent.
func (q *Queue[T]) Close() { q.state.close() }

// pushItem appends an item. The caller must hold the lock.
func pushItem[T any](q *Queue[T], v T) {
	if head := len(q.items) - q.state.length; head > len(q.items)/2 && head > 16 {
		n := copy(q.items, q.items[head:])
		clear(q.items[n:])
		q.items = q.items[:n]
	}
	q.items = append(q.items, v)
	q.state.length++
	q.state.getters.wakeOne()
}

// popItem removes the oldest item. The caller must hold the lock.
func popItem[T any](q *Queue[T]) T {
	var zero T
	head := len(q.items) - q.state.length
	v := q.items[head]
	q.items[head] = zero
	q.state.length--
	if q.state.length == 0 {
		q.items = q.items[:0]
	}
	q.state.putters.wakeOne()
	return v
}

// awaitRoom calls push under the lock, once the queue is not full.
func (q *queueState) awaitRoom(ctx context.Context, push func()) error {
	for {
		q.lock.Lock()
		if q.closed {
			q.lock.Unlock()
			return ErrQueueClosed
		}
		if q.length < q.capacity {
			push()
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

// awaitItem calls pop under the lock, once the queue is not empty. It waits with park.
func (q *queueState) awaitItem(park func(Waiter) error, pop func()) error {
	for {
		node, err := q.popOrEnqueueGetter(pop)
		if err != nil || node == nil {
			return err
		}
		if err := park(node.waiter); err != nil {
			q.getters.abandon(q.lock, node, q.wakeNextGetter)
			return err
		}
	}
}

func (q *queueState) countItems() int {
	q.lock.Lock()
	defer q.lock.Unlock()
	return q.length
}

func (q *queueState) close() {
	q.lock.Lock()
	defer q.lock.Unlock()
	q.closed = true
	q.getters.wakeAll()
	q.putters.wakeAll()
}

// popOrEnqueueGetter calls pop under the lock. If the queue is empty, it instead returns ErrQueueClosed if the queue
// is closed, and otherwise a new entry in the getters' wait list.
func (q *queueState) popOrEnqueueGetter(pop func()) (*waitNode, error) {
	q.lock.Lock()
	defer q.lock.Unlock()
	switch {
	case q.length > 0:
		pop()
		return nil, nil
	case q.closed:
		return nil, ErrQueueClosed
	}
	return q.getters.push(q.env, 0), nil
}

// wakeNextGetter forwards a wake-up that a cancelled getter did not use.
func (q *queueState) wakeNextGetter(wasWoken bool) {
	if wasWoken && q.length > 0 {
		q.getters.wakeOne()
	}
}

// wakeNextPutter forwards a wake-up that a cancelled putter did not use.
func (q *queueState) wakeNextPutter(wasWoken bool) {
	if wasWoken && q.length < q.capacity {
		q.putters.wakeOne()
	}
}

package rt

import "context"

// waitList is a FIFO list of blocked tasks, guarded by the lock of the primitive that contains it.
type waitList struct{ head, tail *waitNode }

// waitNode is the entry of one blocked task in a waitList. The task that wakes it sets granted, under the
// list's lock.
type waitNode struct {
	waiter     Waiter
	weight     int64
	granted    bool
	prev, next *waitNode
}

func (l *waitList) isEmpty() bool { return l.head == nil }

func (l *waitList) push(env Env, weight int64) *waitNode {
	n := &waitNode{waiter: env.NewWaiter(), weight: weight, prev: l.tail}
	if l.tail == nil {
		l.head = n
	} else {
		l.tail.next = n
	}
	l.tail = n
	return n
}

func (l *waitList) remove(n *waitNode) {
	if n.prev == nil {
		l.head = n.next
	} else {
		n.prev.next = n.next
	}
	if n.next == nil {
		l.tail = n.prev
	} else {
		n.next.prev = n.prev
	}
	n.prev, n.next = nil, nil
}

// wakeOne wakes the task that has waited longest, if any.
func (l *waitList) wakeOne() {
	if n := l.head; n != nil {
		l.grantAndWake(n)
	}
}

func (l *waitList) wakeAll() {
	for l.head != nil {
		l.grantAndWake(l.head)
	}
}

func (l *waitList) grantAndWake(n *waitNode) {
	l.remove(n)
	n.granted = true
	n.waiter.Unpark()
}

// awaitGrant blocks until n is granted. If the wait fails, it abandons n.
func (l *waitList) awaitGrant(ctx context.Context, lock Locker, n *waitNode, undo func(wasGranted bool)) error {
	err := n.waiter.Park(ctx)
	if err != nil {
		l.abandon(lock, n, undo)
	}
	return err
}

// abandon removes n from the list, unless it was granted concurrently. It then calls undo under the lock, so that
// such a grant is not lost.
func (l *waitList) abandon(lock Locker, n *waitNode, undo func(wasGranted bool)) {
	lock.Lock()
	defer lock.Unlock()
	if !n.granted {
		l.remove(n)
	}
	undo(n.granted)
}

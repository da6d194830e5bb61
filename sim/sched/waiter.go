package sched

import (
	"context"
	"time"

	"granary/core/rt"
)

// waiter blocks one task at a time until it is unparked, its timeout expires or its context is done. It
// implements rt.Waiter.
type waiter struct {
	env        *Env
	token      bool
	task       *task // the parked task, or nil
	result     error
	timer      Timer
	ctx        *simCtx
	prev, next *waiter // links in ctx's list of waiters
}

// Park blocks the task until Unpark is called or ctx is done. It returns immediately if an earlier Unpark is
// still pending.
func (w *waiter) Park(ctx context.Context) error { return w.park(ctx, -1) }

// ParkFor is like Park, but returns rt.ErrTimeout after d of virtual time.
func (w *waiter) ParkFor(ctx context.Context, d time.Duration) error { return w.park(ctx, max(d, 0)) }

func (w *waiter) park(ctx context.Context, d time.Duration) error {
	t := w.env.enterBlockingCall()
	if t.locks > 0 {
		rt.Break("task %s/%s waits while it holds a lock", t.env.name, t.name)
	}
	if w.task != nil {
		rt.Break("tasks %s and %s wait on one waiter", w.task.name, t.name)
	}
	if w.token {
		w.token = false
		return nil
	}
	c := findSimCtx(ctx)
	if c != nil && c.err != nil {
		return c.err
	}
	if d == 0 {
		return rt.ErrTimeout
	}
	w.task, w.result = t, nil
	if c != nil {
		w.linkToCtx(c)
	}
	if d > 0 {
		w.timer.fire = func() { w.wake(rt.ErrTimeout) }
		w.env.armTimer(&w.timer, rt.AddDurations(w.env.awakeTime(), d))
	}
	w.env.s.parkTask(t)
	return w.result
}

// Unpark wakes the parked task. If no task is parked, the next Park returns immediately.
func (w *waiter) Unpark() {
	if w.env.dead {
		return
	}
	w.env.enterRuntimeCall()
	if w.task == nil {
		w.token = true
		return
	}
	w.wake(nil)
}

// wake makes the parked task runnable and makes its Park return err.
func (w *waiter) wake(err error) {
	t := w.task
	if t == nil || w.env.dead {
		if w.ctx != nil {
			w.unlinkFromCtx()
		}
		return
	}
	w.task, w.result = nil, err
	w.timer.Stop()
	if w.ctx != nil {
		w.unlinkFromCtx()
	}
	w.env.s.makeReady(t)
}

func (w *waiter) linkToCtx(c *simCtx) {
	w.ctx = c
	w.prev = c.lastWaiter
	w.next = nil
	if c.lastWaiter == nil {
		c.firstWaiter = w
	} else {
		c.lastWaiter.next = w
	}
	c.lastWaiter = w
}

func (w *waiter) unlinkFromCtx() {
	c := w.ctx
	if w.prev == nil {
		c.firstWaiter = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		c.lastWaiter = w.prev
	} else {
		w.next.prev = w.prev
	}
	w.ctx = nil
	w.prev = nil
	w.next = nil
}

// locker is an rt.Locker that never has to block, because only one task runs at a time. It records its holder
// to detect misuse.
type locker struct {
	env    *Env
	holder *task
}

// Lock implements rt.Locker. It never blocks: contention would mean that the holder is parked with the lock
// held, which park forbids.
func (l *locker) Lock() {
	t := l.env.enterRuntimeCall()
	if l.holder != nil {
		rt.Break("lock taken twice: by %s, held by %s", taskName(t), l.holder.name)
	}
	if t == nil {
		t = &l.env.s.schedulerTask
	}
	l.holder = t
	t.locks++
}

// Unlock implements rt.Locker. It may yield, so that the code around it is not accidentally atomic.
func (l *locker) Unlock() {
	if l.env.dead && l.holder == nil {
		return
	}
	if l.holder == nil {
		rt.Break("unlock of an unlocked lock")
	}
	l.holder.locks--
	l.holder = nil
	l.env.maybeYield()
}

func taskName(t *task) string {
	if t == nil {
		return "the scheduler"
	}
	return t.name
}

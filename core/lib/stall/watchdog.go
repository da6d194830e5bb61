// Package stall protects a node from a disk that hangs. A system call cannot be cancelled, so a [Watchdog] runs each
// operation in a task of its own, which the caller can leave behind. A [Sampler] serves measurements that must never
// wait for a disk.
//
// This package is not public API, and may change at any time.
package stall

import (
	"container/list"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

const (
	// Timeout is how long a disk may make no progress before it counts as hung. It allows 30 seconds for spinning up,
	// and leaves time to send an alert within a minute.
	Timeout = 35 * time.Second
	// checkInterval is the age from which an operation is watched, and the time between two checks of it.
	checkInterval = 500 * time.Millisecond
	// slowAfter and crawlAfter are the times without progress from which a disk is slow, and crawls.
	slowAfter  = 2 * time.Second
	crawlAfter = 15 * time.Second
	// crawlMax is how much longer a busy disk may crawl than it works at normal speed.
	crawlMax = time.Minute
)

// ErrHung means that a disk does not respond. The operation may still take effect.
var ErrHung = fmt.Errorf("an operation has not completed for %v", Timeout)

// Watchdog watches the operations of one disk. The disk is hung once the same operation has been its oldest for
// Timeout. So the time in the queue of a busy disk does not count, and answers from a cache do not hide a hang. A
// disk that crawls for minutes, as it does if its link is reset again and again, counts as hung too.
//
// A hung disk gets no new operation until all earlier ones have ended. That bounds their memory and threads, and keeps
// a late write or removal from undoing a newer one.
//
// A Watchdog is safe for concurrent use. It has no task or timer while the disk is idle.
type Watchdog struct {
	env      rt.Env
	tasks    *rt.Group
	onChange func()
	drained  rt.Waiter // wakes watch when the last operation of a hung disk ends

	lock       rt.Locker
	operations list.List   // of *operation, oldest first
	isWatching atomic.Bool // changed under the lock, like isHung
	isHung     atomic.Bool
	isSlow     atomic.Bool
}

// operation is a call that the disk has not completed.
type operation struct {
	caller rt.Waiter
	isDone atomic.Bool
}

// NewWatchdog returns the watchdog of a disk. onChange, unless nil, is called after each change of Err, and before the
// waiting calls fail. It must not block.
func NewWatchdog(env rt.Env, onChange func()) *Watchdog {
	if onChange == nil {
		onChange = func() {}
	}
	return &Watchdog{
		env:      env,
		tasks:    rt.NewGroup(env, env.Background()),
		onChange: onChange,
		drained:  env.NewWaiter(),
		lock:     env.NewLock(),
	}
}

// Err returns ErrHung while the disk is hung, and otherwise nil.
func (w *Watchdog) Err() error {
	if w.isHung.Load() {
		return ErrHung
	}
	return nil
}

// IsSlow reports whether operations are waiting for a disk that is not hung.
func (w *Watchdog) IsSlow() bool { return w.isSlow.Load() && !w.isHung.Load() }

// Call runs f as an operation of the disk, and returns its result. If the disk hangs or ctx is done first, f keeps
// running, so it must not use memory that the caller may then change. An operation that changes the disk must pass
// rt.Forever, because only a hang keeps later operations from overtaking it.
//
// Errors: ErrHung; the context's error; those of f.
func Call[R any](ctx context.Context, w *Watchdog, f func() (R, error)) (none R, _ error) {
	var result R
	var failure error
	op, err := w.startOperation(func() {
		failure = rt.Guard(w.env, "disk operation", func() (err error) { result, err = f(); return err })
	})
	if err == nil {
		err = w.awaitOperation(ctx, op)
	}
	if err != nil {
		return none, err
	}
	return result, failure
}

// Run is like Call with rt.Forever, for an operation without a result.
func (w *Watchdog) Run(f func() error) error {
	_, err := Call(rt.Forever, w, func() (struct{}, error) { return struct{}{}, f() })
	return err
}

// startOperation runs f in a new task, unless the disk is hung.
func (w *Watchdog) startOperation(f func()) (*operation, error) {
	op := &operation{caller: w.env.NewWaiter()}
	w.lock.Lock()
	if w.isHung.Load() {
		w.lock.Unlock()
		return nil, ErrHung
	}
	entry := w.operations.PushBack(op)
	w.lock.Unlock()

	w.tasks.Go("disk operation", func(context.Context) error {
		f()
		w.lock.Lock()
		defer w.lock.Unlock()
		w.operations.Remove(entry)
		if w.isHung.Load() && w.operations.Len() == 0 {
			w.drained.Unpark()
		}
		op.isDone.Store(true)
		op.caller.Unpark()
		return nil
	})
	return op, nil
}

// awaitOperation returns nil once op is done.
func (w *Watchdog) awaitOperation(ctx context.Context, op *operation) error {
	if op.caller.ParkFor(ctx, checkInterval) != nil {
		w.lock.Lock()
		wasWatching := w.isWatching.Swap(true)
		w.lock.Unlock()
		if !wasWatching {
			w.tasks.Go("watch disk", w.watch)
		}
		if err := op.caller.Park(ctx); err != nil {
			return err
		}
	}
	if !op.isDone.Load() {
		return ErrHung
	}
	return nil
}

// watch runs until the disk has no operation. It counts its checks instead of reading the clock, so that a suspended
// process does not blame the disk.
func (w *Watchdog) watch(ctx context.Context) error {
	var oldest *list.Element
	var crawled time.Duration
	for waited := time.Duration(0); ; waited += checkInterval {
		w.lock.Lock()
		if front := w.operations.Front(); front != oldest {
			oldest, waited = front, checkInterval
		}
		if waited >= crawlAfter {
			crawled += checkInterval
		} else if waited < slowAfter {
			crawled = max(0, crawled-checkInterval)
		}
		w.isWatching.Store(oldest != nil)
		w.isSlow.Store(waited >= slowAfter)
		w.isHung.Store(waited >= Timeout || crawled >= crawlMax)
		w.lock.Unlock()

		var err error
		switch {
		case oldest == nil:
			return nil
		case w.isHung.Load():
			crawled = 0
			err = w.awaitRecovery(ctx)
		default:
			err = w.env.Sleep(ctx, checkInterval)
		}
		if err != nil {
			return nil
		}
	}
}

// awaitRecovery fails the waiting calls of a hung disk, and returns when their operations have ended.
func (w *Watchdog) awaitRecovery(ctx context.Context) error {
	w.onChange()
	w.lock.Lock()
	for e := w.operations.Front(); e != nil; e = e.Next() {
		e.Value.(*operation).caller.Unpark()
	}
	w.lock.Unlock()

	if err := w.drained.Park(ctx); err != nil {
		return err
	}
	w.lock.Lock()
	w.isHung.Store(false)
	w.lock.Unlock()
	w.onChange()
	return nil
}

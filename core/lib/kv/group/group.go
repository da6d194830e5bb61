// Package group implements group commit for the kv engines. A single task takes all queued updates, runs each
// against the committed state plus the preceding updates, and passes the combined writes to the engine as one
// commit. Because all engines share this code, simulations exercise the production logic for ordering
// updates, isolating failed updates and handling a failed fsync.
//
// The next batch accumulates while the previous commit is being made durable. An idle committer starts at once, unless
// its engine is a Gatherer.
//
// This package is not public API, and may change at any time.
package group

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/core/rt"
)

// Limits of one commit.
const (
	// UpdatesMax is the maximum number of updates in one commit.
	UpdatesMax = 4096
	// BytesMax is the total size of writes at which a commit stops accepting further updates.
	BytesMax = 4 << 20
)

// Engine is the storage backend of a Committer.
type Engine interface {
	// View runs f on the committed state. An error permanently fails the store.
	View(f func(kv.Reader) error) error
	// Commit atomically makes the writes durable and then visible to View. ctx is cancelled when the node
	// stops. An error permanently fails the store.
	Commit(ctx context.Context, writes *overlay.Overlay) error
}

// ReadAbort is the panic value with which an Engine's reader ends an update whose read has failed, since kv.Reader
// returns no errors. Engine.View must then return an error. Unlike other panics, it is not reported as a bug.
type ReadAbort struct{ Cause error }

// Error returns the text of the cause.
func (a ReadAbort) Error() string { return a.Cause.Error() }

// Unwrap returns the cause.
func (a ReadAbort) Unwrap() error { return a.Cause }

// Gatherer is implemented by an Engine whose commits can be so slow that it pays to wait for further updates. Updates
// often arrive in a burst, such as those of blocks that have shared a sync. The first would take a commit of its own.
type Gatherer interface {
	// GatherTime returns how long an idle committer waits after an update has arrived. It never runs during Commit.
	GatherTime() time.Duration
}

// Committer queues updates and commits them in batches. It is safe for concurrent use. The queue needs no
// limit, because each entry is a task blocked in Update.
type Committer struct {
	env       rt.Env
	engine    Engine
	onFailure func(error)
	tasks     *rt.Group
	wake      rt.Waiter
	writes    *overlay.Overlay // writes of the commit in progress
	pending   []*pendingUpdate // dequeued updates in order; owned by commitLoop

	lock    rt.Locker
	queue   []*pendingUpdate
	backlog int              // number of pending updates
	free    []*pendingUpdate // free list
	closed  bool
	err     error // first failure; never cleared
	commits int64
	updates int64
}

// pendingUpdate is the state of one call of Update.
type pendingUpdate struct {
	f     func(kv.Writer) error
	state atomic.Int32
	err   error // result of f; set before the state is completed
	done  rt.Waiter
}

// States of an update. The task that moves it out of queued decides whether it runs.
const (
	queued int32 = iota
	started
	completed
	abandoned
)

// New starts a committer on top of engine. If the store fails, onFailure, unless nil, is called once on a
// task of the committer; the node must then stop.
func New(env rt.Env, engine Engine, onFailure func(error)) *Committer {
	c := &Committer{
		env:       env,
		engine:    engine,
		onFailure: onFailure,
		tasks:     rt.NewGroup(env, env.Background()),
		wake:      env.NewWaiter(),
		lock:      env.NewLock(),
		writes:    overlay.New(),
	}
	c.tasks.Go("kv commit", c.commitLoop)
	return c
}

// Update queues f for the next commit and blocks until that commit is durable. See kv.Store for the contract.
func (c *Committer) Update(ctx context.Context, f func(kv.Writer) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	u, err := c.enqueueUpdate(f)
	if err != nil {
		return err
	}

	if err := u.done.Park(ctx); err != nil {
		if u.state.CompareAndSwap(queued, abandoned) {
			return err
		}
		// f has started, so wait for the commit: f may still be writing to the caller's variables, and the
		// commit may succeed.
		if err := u.done.Park(rt.Forever); err != nil {
			return err
		}
	}

	err = u.err
	c.lock.Lock()
	defer c.lock.Unlock()
	u.f = nil
	if len(c.free) < UpdatesMax {
		c.free = append(c.free, u)
	}
	return err
}

func (c *Committer) enqueueUpdate(f func(kv.Writer) error) (*pendingUpdate, error) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if err := c.errLocked(); err != nil {
		return nil, err
	}

	var u *pendingUpdate
	if n := len(c.free); n > 0 {
		u, c.free = c.free[n-1], c.free[:n-1]
		u.state.Store(queued)
		u.err = nil
	} else {
		u = &pendingUpdate{done: c.env.NewWaiter()}
	}

	u.f = f
	c.queue = append(c.queue, u)
	if len(c.queue) == 1 {
		c.wake.Unpark()
	}
	return u, nil
}

// Err returns nil while the store is usable, and otherwise ErrClosed or the error that failed it.
func (c *Committer) Err() error {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.errLocked()
}

func (c *Committer) errLocked() error {
	switch {
	case c.err != nil:
		return c.err
	case c.closed:
		return kv.ErrClosed
	}
	return nil
}

// Fail permanently fails the store with cause. Engines call it when they find corruption outside View and
// Commit. Only the first failure is kept.
func (c *Committer) Fail(cause error) {
	c.lock.Lock()
	first := c.err == nil
	if first {
		c.err = cause
		if !errors.Is(cause, kv.ErrFailed) && !errors.Is(cause, kv.ErrClosed) {
			c.err = fmt.Errorf("%w: %w", kv.ErrFailed, cause)
		}
	}
	err := c.err
	c.wake.Unpark()
	c.lock.Unlock()
	if first && errors.Is(err, kv.ErrFailed) {
		c.env.Error("store failed, the node must stop", "error", err)
		if c.onFailure != nil {
			c.onFailure(err)
		}
	}
}

// Close commits the queued updates and stops the committer. If the store has failed, it returns that error.
func (c *Committer) Close() error {
	c.lock.Lock()
	c.closed = true
	c.wake.Unpark()
	c.lock.Unlock()
	if err := c.tasks.Wait(); err != nil {
		return err
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	if errors.Is(c.err, kv.ErrFailed) {
		return c.err
	}
	return nil
}

// Stats returns the commit counters and the queue length. The size fields are left to the engine.
func (c *Committer) Stats() kv.Stats {
	c.lock.Lock()
	defer c.lock.Unlock()
	return kv.Stats{Commits: c.commits, Updates: c.updates, Queued: len(c.queue) + c.backlog}
}

package group

import (
	"context"
	"fmt"

	"granary/core/lib/kv"
	"granary/core/rt"
)

// commitLoop is the committer's task. It returns when the store is closed and the queue is empty, when the
// store fails, or when the node stops.
func (c *Committer) commitLoop(ctx context.Context) error {
	for {
		more, err := c.drainQueue()
		if err != nil {
			c.failPending(err)
			return nil
		}

		if !more {
			if c.awaitUpdates(ctx) != nil {
				c.Fail(fmt.Errorf("%w: node is shutting down", kv.ErrClosed))
			}
			continue
		}

		if err := rt.Guard(c.env, "kv commit", func() error { return c.commitBatch(ctx) }); err != nil {
			if ctx.Err() != nil {
				err = fmt.Errorf("%w: node is shutting down: %w", kv.ErrClosed, err)
			}
			c.Fail(err)
		}
	}
}

// awaitUpdates blocks an idle committer until it has work.
func (c *Committer) awaitUpdates(ctx context.Context) error {
	if err := c.wake.Park(ctx); err != nil {
		return err
	}
	if g, ok := c.engine.(Gatherer); ok && g.GatherTime() > 0 {
		return c.env.Sleep(ctx, g.GatherTime())
	}
	return nil
}

// drainQueue moves the queued updates to pending and reports whether any are pending. It returns an error
// once no further commit is possible.
func (c *Committer) drainQueue() (more bool, err error) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.pending = append(c.pending, c.queue...)
	clear(c.queue)
	c.queue = c.queue[:0]
	c.backlog = len(c.pending)
	switch {
	case c.err != nil:
		return false, c.err
	case c.backlog == 0 && c.closed:
		return false, kv.ErrClosed
	}
	return c.backlog > 0, nil
}

// commitBatch applies pending updates up to the limits of one commit, commits their writes and wakes their
// callers. If it returns an error, no caller was woken. Even an update that failed waits for the commit,
// because its error may depend on other writes in the batch.
func (c *Committer) commitBatch(ctx context.Context) error {
	n := 0
	err := c.engine.View(func(base kv.Reader) error {
		c.writes.Reset(base)
		for n < min(len(c.pending), UpdatesMax) && c.writes.Bytes() < BytesMax {
			c.applyUpdate(c.pending[n])
			n++
		}
		return nil
	})
	if err == nil && c.writes.Len() > 0 {
		err = c.engine.Commit(ctx, c.writes)
	}
	if err != nil {
		return err
	}

	c.env.Sometimes("kv: several updates in one commit", n > 1)
	if err := c.recordCommit(n); err != nil {
		return err
	}

	for _, u := range c.pending[:n] {
		u.wakeCaller()
	}
	rest := copy(c.pending, c.pending[n:])
	clear(c.pending[rest:])
	c.pending = c.pending[:rest]
	return nil
}

// recordCommit adds a commit of n updates to the statistics. It returns the store's error instead if the
// store failed during the commit.
func (c *Committer) recordCommit(n int) error {
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.err != nil {
		return c.err
	}
	c.commits++
	c.updates += int64(n)
	c.backlog -= n
	return nil
}

// applyUpdate runs one update on top of the earlier writes in the batch, and rolls it back if it fails.
func (c *Committer) applyUpdate(u *pendingUpdate) {
	if !u.state.CompareAndSwap(queued, started) {
		return // abandoned by its caller
	}
	c.writes.Savepoint()
	u.err = c.callUpdate(u)
	if u.err != nil {
		c.writes.Rollback()
	}
}

// callUpdate calls the function of an update, and converts its panic into an error.
func (c *Committer) callUpdate(u *pendingUpdate) (err error) {
	defer func() {
		switch v := recover().(type) {
		case nil:
		case ReadAbort:
			err = v.Cause
		default:
			err = rt.ReportPanic(c.env, "kv update", v)
		}
	}()
	return u.f(c.writes)
}

// wakeCaller wakes the caller of Update, which may reuse u immediately.
func (u *pendingUpdate) wakeCaller() {
	if u.state.CompareAndSwap(started, completed) {
		u.done.Unpark()
	}
}

// failPending completes all pending updates with err.
func (c *Committer) failPending(err error) {
	for _, u := range c.pending {
		if u.state.CompareAndSwap(queued, started) || u.state.Load() == started {
			u.err = err
			u.wakeCaller()
		}
	}
	clear(c.pending)
	c.pending = c.pending[:0]
	c.lock.Lock()
	defer c.lock.Unlock()
	c.backlog = 0
}

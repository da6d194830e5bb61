package sched

import (
	"context"
	"time"
)

type ctxKey struct{}

// simCtx is a context that is cancelled in virtual time. Its children and its parked waiters are kept in
// intrusive lists, and are cancelled in order of creation.
type simCtx struct {
	context.Context // the parent, consulted for values
	env             *Env
	ancestor        *simCtx // nearest enclosing simCtx; nil for a root
	err             error
	done            lazyDoneChan  // backs Done, which only third-party libraries use
	deadline        time.Duration // on the scale of env.awakeTime
	hasDeadline     bool
	timer           Timer
	firstChild      *simCtx
	lastChild       *simCtx
	prev, next      *simCtx // siblings
	firstWaiter     *waiter
	lastWaiter      *waiter
}

// Value returns c itself for the package's private key, and delegates other keys to the parent context.
func (c *simCtx) Value(key any) any {
	if key == (ctxKey{}) {
		return c
	}
	if c.Context == nil {
		return nil
	}
	return c.Context.Value(key)
}

// Deadline returns the deadline as a wall time relative to the run's epoch.
func (c *simCtx) Deadline() (time.Time, bool) {
	if !c.hasDeadline {
		return time.Time{}, false
	}
	return c.env.s.opts.Epoch.Add(c.deadline).Add(c.env.LostTime()), true
}

// Err returns nil until the context is cancelled or its deadline passes.
func (c *simCtx) Err() error { return c.err }

// Done returns a channel for libraries that select on it; core never does.
func (c *simCtx) Done() signalChan { return c.done.channel(c.err != nil) }

// findSimCtx returns the innermost simCtx in ctx's chain, or nil if there is none.
func findSimCtx(ctx context.Context) *simCtx {
	if ctx == nil {
		return nil
	}
	c, _ := ctx.Value(ctxKey{}).(*simCtx)
	return c
}

func (e *Env) newCtx(parent context.Context) *simCtx {
	c := &simCtx{Context: parent, env: e, ancestor: findSimCtx(parent)}
	up := c.ancestor
	if up == nil {
		return c
	}
	if up.err != nil {
		c.err = up.err
		return c
	}
	c.deadline, c.hasDeadline = up.deadline+up.env.LostTime()-e.LostTime(), up.hasDeadline
	c.prev = up.lastChild
	if up.lastChild == nil {
		up.firstChild = c
	} else {
		up.lastChild.next = c
	}
	up.lastChild = c
	return c
}

// cancel cancels c and all its descendants with err, and wakes their waiters.
func (c *simCtx) cancel(err error) {
	if c.err != nil {
		return
	}
	c.err = err
	c.timer.Stop()
	c.done.closeIfAllocated()
	if up := c.ancestor; up != nil && up.err == nil {
		c.unlinkFrom(up)
	}
	for c.firstWaiter != nil {
		c.firstWaiter.wake(err)
	}
	for child := c.firstChild; child != nil; child = child.next {
		child.cancel(err)
	}
	c.firstChild, c.lastChild = nil, nil
}

func (c *simCtx) unlinkFrom(up *simCtx) {
	if c.prev == nil {
		up.firstChild = c.next
	} else {
		c.prev.next = c.next
	}
	if c.next == nil {
		up.lastChild = c.prev
	} else {
		c.next.prev = c.prev
	}
}

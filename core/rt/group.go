package rt

import (
	"cmp"
	"context"
	"errors"
	"time"
)

// Group owns a set of tasks on behalf of a node, or of a request that waits for them before returning. The
// zero value is not usable.
type Group struct {
	env     Env
	ctx     context.Context
	cancel  context.CancelFunc
	lock    Locker
	live    int
	err     error
	waiters waitList
}

// NewGroup returns an empty group whose tasks run with a child context of ctx.
func NewGroup(env Env, ctx context.Context) *Group {
	g := &Group{env: env, lock: env.NewLock()}
	g.ctx, g.cancel = env.WithCancel(ctx)
	return g
}

// Go starts f as a task. A panic in f is converted to a PanicError, except that a Broken panic stops the
// node. The name appears in logs and traces.
func (g *Group) Go(name string, f func(ctx context.Context) error) {
	g.lock.Lock()
	g.live++
	g.lock.Unlock()
	g.env.Spawn(name, func() {
		// If the node is killed or the panic is Broken, Guard does not return, and no task awaits the result.
		g.finishTask(Guard(g.env, name, func() error { return f(g.ctx) }))
	})
}

// restartBackoff is the delay before a task is restarted after a panic.
var restartBackoff = Backoff{Min: 100 * time.Millisecond, Max: time.Minute}

// Keep starts f as a task that runs for the lifetime of the node. A panic is logged and counted as in Go, and
// f is restarted with exponential backoff, which starts over once f has run for a minute. A Broken panic stops
// the node.
func (g *Group) Keep(name string, f func(ctx context.Context) error) {
	g.Go(name, func(ctx context.Context) error {
		for retry := 0; ; retry++ {
			began := g.env.Now()
			err := Guard(g.env, name, func() error { return f(ctx) })
			var panicked *PanicError
			if !errors.As(err, &panicked) {
				return err
			}

			// Without the reset, a few panics spread over a year would add up to the longest delay.
			if g.env.Now()-began >= restartBackoff.Max {
				retry = 0
			}
			if err := g.env.Sleep(ctx, restartBackoff.Delay(retry)); err != nil {
				return err
			}
			g.env.Count("worker_restarts_total", 1, "task", name)
		}
	})
}

func (g *Group) finishTask(err error) {
	g.lock.Lock()
	defer g.lock.Unlock()
	g.live--
	if err != nil && g.err == nil {
		g.err = err
	}
	if g.live == 0 {
		g.waiters.wakeAll()
	}
}

// Wait blocks until all tasks have finished, including any started during the wait, and returns the first
// error. It then cancels the group's context, so no task may be added afterwards.
func (g *Group) Wait() error {
	for {
		g.lock.Lock()
		if g.live == 0 {
			err := g.err
			g.lock.Unlock()
			g.cancel()
			return err
		}
		node := g.waiters.push(g.env, 0)
		g.lock.Unlock()
		if err := g.waiters.awaitGrant(Forever, g.lock, node, func(bool) {}); err != nil {
			return err
		}
	}
}

// Each calls f for every index in [0, n), with at most concurrency calls in progress, and returns when all
// have finished. Each task takes the next index as soon as it is free. A failed call does not stop the
// others.
//
// Errors: a PanicError if f panicked; otherwise f's error for the lowest index.
func Each(ctx context.Context, env Env, name string, concurrency, n int,
	f func(ctx context.Context, i int) error) error {
	errs := make([]error, n)
	lock := env.NewLock()
	next := 0
	nextIndex := func() (i int) {
		lock.Lock()
		defer lock.Unlock()
		i, next = next, next+1
		return i
	}

	g := NewGroup(env, ctx)
	for range min(concurrency, n) {
		g.Go(name, func(ctx context.Context) error {
			for i := nextIndex(); i < n; i = nextIndex() {
				errs[i] = f(ctx, i)
			}
			return nil
		})
	}
	return cmp.Or(g.Wait(), cmp.Or(errs...))
}

// Await runs f as a task of g and returns its result. If ctx is done first, Await returns its error while f
// keeps running, so f must not share variables with the caller. Use it for work that cannot be cancelled,
// such as a transaction that has already begun.
func Await[R any](ctx context.Context, g *Group, name string, f func() (R, error)) (R, error) {
	done := NewFuture[R](g.env)
	g.Go(name, func(context.Context) error {
		var result R
		err := Guard(g.env, name, func() (err error) { result, err = f(); return err })
		done.Set(result, err)
		return nil
	})
	return done.Get(ctx)
}

// Cancel cancels the context of the group's tasks.
func (g *Group) Cancel() { g.cancel() }

// Live returns the number of unfinished tasks.
func (g *Group) Live() int {
	g.lock.Lock()
	defer g.lock.Unlock()
	return g.live
}

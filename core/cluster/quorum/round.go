package quorum

import (
	"cmp"
	"context"
	"errors"
	"time"

	"granary/core/rt"
)

// Limits of work that outlives its request.
const (
	// BackgroundMax is how many calls may go on after their writes were acknowledged. Further calls are
	// cancelled, and anti-entropy brings the rows.
	BackgroundMax = 4096
	// BackgroundBytesMax bounds the bytes those calls carry.
	BackgroundBytesMax = 64 << 20
)

// ErrAllAnswered is returned by Round.Next when no call is outstanding.
var ErrAllAnswered = errors.New("quorum: every replica has answered")

// Engine runs rounds for one node.
type Engine struct {
	env   rt.Env
	lock  rt.Locker
	calls int
	bytes int64
	group *rt.Group
}

// New returns the engine of a node; its calls run in group.
func New(env rt.Env, group *rt.Group) *Engine {
	return &Engine{env: env, lock: env.NewLock(), group: group}
}

// InTime reports whether ctx's deadline is still to come. A write is acknowledged before its deadline or not
// at all, even if the answers are there.
//
// A replica that lost its store waits for the longest deadline before it copies the rows of others. So it
// copies every write that counted one of its lost answers. Answers to a read are joined, so they must be of
// one time too.
func InTime(env rt.Env, ctx context.Context) bool {
	left, ok := env.Remaining(ctx)
	return ctx.Err() == nil && (!ok || left > 0)
}

// Missed counts a failed operation ("read", "write" or "list") that too few replicas answered.
func (e *Engine) Missed(op string) { e.env.Count("quorum_failures_total", 1, "op", op) }

// Background is the number of calls that go on after their writes were acknowledged.
func (e *Engine) Background() int {
	e.lock.Lock()
	defer e.lock.Unlock()
	return e.calls
}

// Reply is one replica's reply in a Round.
type Reply[R any] struct {
	Node  rt.NodeID
	Value R
	Err   error
}

// Round is one broadcast. It belongs to one task; Close or Detach ends it.
type Round[R any] struct {
	engine  *Engine
	ctx     context.Context
	cancel  context.CancelFunc
	call    func(context.Context, rt.NodeID) (R, error)
	nodes   []rt.NodeID
	timeout time.Duration // of each call
	started int
	taken   int
	err     error // see Err
	replies *rt.Queue[Reply[R]]
	state   *roundState
}

// roundState is shared by a round and its calls.
type roundState struct {
	lock     rt.Locker
	running  int
	detached bool
	bytes    int64 // per call, once detached
}

// Start begins a round over nodes. It asks the first few at once, in that order (all if first is 0 or exceeds
// their number); More asks the others. Each call ends after timeout, or with Close, but not with the request.
func Start[R any](e *Engine, nodes []rt.NodeID, first int, timeout time.Duration,
	call func(context.Context, rt.NodeID) (R, error)) *Round[R] {
	r := &Round[R]{engine: e, call: call, nodes: nodes, timeout: timeout,
		replies: rt.NewQueue[Reply[R]](e.env, max(len(nodes), 1)),
		state:   &roundState{lock: e.env.NewLock()}}
	r.ctx, r.cancel = e.env.WithCancel(e.env.Background())
	if first <= 0 {
		first = len(nodes)
	}
	for r.started < min(first, len(nodes)) {
		r.More()
	}
	return r
}

// More asks the next node, and reports whether there was one.
func (r *Round[R]) More() bool {
	if r.started == len(r.nodes) {
		return false
	}
	node := r.nodes[r.started]
	r.started++
	s := r.state
	s.lock.Lock()
	s.running++
	s.lock.Unlock()
	r.engine.group.Go("quorum call", func(context.Context) error {
		ctx, cancel := r.engine.env.WithTimeout(r.ctx, r.timeout)
		defer cancel()
		var v R
		err := rt.Guard(r.engine.env, "quorum call", func() (err error) {
			v, err = r.call(ctx, node)
			return err
		})
		r.replies.TryPut(Reply[R]{Node: node, Value: v, Err: err})
		r.finish()
		return nil
	})
	return true
}

func (r *Round[R]) finish() {
	s := r.state
	s.lock.Lock()
	s.running--
	last, detached, bytes := s.running == 0, s.detached, s.bytes
	s.lock.Unlock()
	if detached {
		r.engine.release(1, bytes)
		if last {
			r.cancel()
		}
	}
}

// Outstanding is the number of calls whose replies were not taken yet.
func (r *Round[R]) Outstanding() int { return r.started - r.taken }

// Left is the number of replies that may still come, also from nodes that were not asked yet.
func (r *Round[R]) Left() int { return len(r.nodes) - r.taken }

// Next returns the next reply in order of arrival. It waits for at most wait (0: until ctx ends).
//
// Errors: rt.ErrTimeout after wait; ErrAllAnswered if no call is outstanding; ctx's error. A reply that is
// found after ctx's deadline, as by a node that was paused, does not count ([InTime]); Drain gets it.
func (r *Round[R]) Next(ctx context.Context, wait time.Duration) (reply Reply[R], err error) {
	if r.Outstanding() == 0 {
		return reply, ErrAllAnswered
	}
	if wait > 0 {
		reply, err = r.replies.GetFor(ctx, wait)
	} else {
		reply, err = r.replies.Get(ctx)
	}
	if err == nil && !InTime(r.engine.env, ctx) {
		r.replies.TryPut(reply)
		return Reply[R]{}, cmp.Or(ctx.Err(), context.DeadlineExceeded)
	}
	if err == nil {
		r.taken++
	}
	return reply, err
}

// Close cancels the outstanding calls.
func (r *Round[R]) Close() { r.cancel() }

// Drain passes to f the values that were not taken, and those of calls that still succeed. Cancel the calls
// first. Drain returns at once.
func (r *Round[R]) Drain(f func(R)) {
	if r.Outstanding() == 0 {
		return
	}
	r.engine.group.Go("quorum drain", func(context.Context) error {
		for r.Outstanding() > 0 {
			reply, err := r.replies.Get(rt.Forever)
			if err != nil {
				return err
			}
			r.taken++
			if reply.Err == nil {
				f(reply.Value)
			}
		}
		return nil
	})
}

// Detach lets the outstanding calls finish in the background; each carries about the given number of bytes.
// If that would exceed the engine's limits, it cancels them all.
func (r *Round[R]) Detach(bytes int64) {
	s := r.state
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.running == 0 || !r.engine.reserve(s.running, int64(s.running)*bytes) {
		r.cancel()
		return
	}
	s.detached, s.bytes = true, bytes
}

func (e *Engine) reserve(calls int, bytes int64) bool {
	e.lock.Lock()
	defer e.lock.Unlock()
	if e.calls+calls > BackgroundMax || e.bytes+bytes > BackgroundBytesMax {
		e.env.Count("quorum_background_dropped_total", float64(calls))
		return false
	}
	e.calls += calls
	e.bytes += bytes
	return true
}

func (e *Engine) release(calls int, bytes int64) {
	e.lock.Lock()
	defer e.lock.Unlock()
	e.calls -= calls
	e.bytes -= bytes
}

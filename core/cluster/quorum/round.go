package quorum

import (
	"cmp"
	"context"
	"errors"
	"math/bits"
	"slices"
	"time"

	"granary/core/lib/timing"
	"granary/core/rt"
)

// Limits on calls that outlive their request.
const (
	// BackgroundMax is the maximum number of calls that may continue after their writes were acknowledged.
	// Further calls are canceled, and anti-entropy delivers their rows later.
	BackgroundMax = 4096
	// BackgroundBytesMax is the maximum total payload of the background calls, in bytes.
	BackgroundBytesMax = 64 << 20
)

// ErrAllAnswered is returned by Round.Next when no call is outstanding.
var ErrAllAnswered = errors.New("quorum: every replica has answered")

// RoundRunner runs a node's quorum rounds and enforces the limits on background calls.
type RoundRunner struct {
	env   rt.Env
	lock  rt.Locker
	calls int
	bytes int64
	group *rt.Group
}

// New returns a RoundRunner whose calls run in group.
func New(env rt.Env, group *rt.Group) *RoundRunner {
	return &RoundRunner{env: env, lock: env.NewLock(), group: group}
}

// BeforeDeadline reports whether ctx is still active and its deadline has not passed. A write must be
// acknowledged before its deadline or not at all, even if enough responses have arrived.
//
// A replica that has lost its store waits for the longest deadline before it copies rows from others, and so
// copies every write that counted one of its lost responses. The responses to a read are merged, so they too
// must come from a bounded period.
func BeforeDeadline(env rt.Env, ctx context.Context) bool {
	left, ok := env.Remaining(ctx)
	return ctx.Err() == nil && (!ok || left > 0)
}

// CountFailure increments the metric of operations ("read", "write" or "list") that failed to reach a quorum.
func (r *RoundRunner) CountFailure(op string) {
	r.env.Count("quorum_failures_total", 1, "operation", op)
}

// BackgroundCalls returns the number of calls still running after their writes were acknowledged.
func (r *RoundRunner) BackgroundCalls() int {
	r.lock.Lock()
	defer r.lock.Unlock()
	return r.calls
}

// Reply is one replica's reply in a Round.
type Reply[R any] struct {
	Node  rt.NodeID
	Value R
	Err   error
}

// Round is one broadcast of a call to a list of nodes. It must be used by a single task, and ended with Close
// or FinishInBackground.
type Round[R any] struct {
	engine  *RoundRunner
	ctx     context.Context
	cancel  context.CancelFunc
	call    func(context.Context, rt.NodeID) (R, error)
	nodes   []rt.NodeID
	timeout time.Duration // per call
	started int
	taken   int
	err     error // returned by Err
	replies *rt.Queue[Reply[R]]
	state   *roundState
	waits   roundWaits
}

// roundWaits attributes a request's waits to the replicas of a Round.
type roundWaits struct {
	answered  uint64        // bit i is set if the reply of nodes[i] was consumed; later nodes are not tracked
	firstWait time.Duration // start of the first wait, on the clock of the request's timing.Record
	waited    bool          // firstWait is set
}

// roundState is the state shared between a Round and its running calls.
type roundState struct {
	lock     rt.Locker
	running  int
	detached bool
	bytes    int64 // payload per call, set by FinishInBackground
}

// StartRound begins a round. It immediately calls the leading first nodes, in order, or all nodes if first is 0 or
// exceeds their number; CallNext calls the rest. Each call ends after timeout or on Close, independently of
// the request's context.
func StartRound[R any](e *RoundRunner, nodes []rt.NodeID, first int, timeout time.Duration,
	call func(context.Context, rt.NodeID) (R, error)) *Round[R] {
	r := &Round[R]{
		engine:  e,
		call:    call,
		nodes:   nodes,
		timeout: timeout,
		replies: rt.NewQueue[Reply[R]](e.env, max(len(nodes), 1)),
		state:   &roundState{lock: e.env.NewLock()},
	}
	r.ctx, r.cancel = e.env.WithCancel(e.env.Background())
	if first <= 0 {
		first = len(nodes)
	}
	for r.started < min(first, len(nodes)) {
		r.CallNext()
	}
	return r
}

// CallNext starts the call to the next node. It returns false if all nodes have been called.
func (r *Round[R]) CallNext() bool {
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
		s.finishCall(r.engine, r.cancel)
		return nil
	})
	return true
}

// finishCall ends the accounting of a call, and calls cancel after the last one of a detached round.
func (s *roundState) finishCall(engine *RoundRunner, cancel context.CancelFunc) {
	s.lock.Lock()
	s.running--
	last := s.running == 0
	detached := s.detached
	bytes := s.bytes
	s.lock.Unlock()
	if detached {
		engine.releaseBackground(1, bytes)
		if last {
			cancel()
		}
	}
}

// Outstanding returns the number of started calls whose replies have not been consumed.
func (r *Round[R]) Outstanding() int { return r.started - r.taken }

// Remaining returns the number of replies that may still arrive, including those from nodes not yet called.
func (r *Round[R]) Remaining() int { return len(r.nodes) - r.taken }

// Next returns the next reply in order of arrival. It waits for at most wait, or until ctx ends if wait is 0.
//
// Errors: rt.ErrTimeout after wait; ErrAllAnswered if no call is outstanding; the error of ctx. A reply found
// after the deadline of ctx, for example by a node that was paused, is not returned (see [BeforeDeadline])
// but is left for DrainReplies.
func (r *Round[R]) Next(ctx context.Context, wait time.Duration) (reply Reply[R], err error) {
	if r.Outstanding() == 0 {
		return reply, ErrAllAnswered
	}
	record := timing.From(ctx)
	since := record.Now()
	if wait > 0 {
		reply, err = r.replies.GetFor(ctx, wait)
	} else {
		reply, err = r.replies.Get(ctx)
	}
	if record != nil {
		r.waits.recordWait(record, since, r.nodes[:r.started], reply.Node, err == nil)
	}
	if err == nil && !BeforeDeadline(r.engine.env, ctx) {
		r.replies.TryPut(reply)
		return Reply[R]{}, cmp.Or(ctx.Err(), context.DeadlineExceeded)
	}
	if err == nil {
		r.taken++
	}
	return reply, err
}

// recordWait charges a wait that began at since to the replica whose reply ended it. If no reply arrived, it
// charges the first replica that has yet to answer: that is the one which a hedged request bypasses.
func (w *roundWaits) recordWait(record *timing.Record, since time.Duration, called []rt.NodeID, node rt.NodeID,
	replied bool) {
	if !w.waited {
		w.waited, w.firstWait = true, since
	}
	if replied {
		w.answered |= 1 << uint(slices.Index(called, node))
	} else {
		node = called[min(bits.TrailingZeros64(^w.answered), len(called)-1)]
	}
	record.AddReplicaWait(node, w.firstWait, since)
}

// Close cancels the outstanding calls.
func (r *Round[R]) Close() { r.cancel() }

// DrainReplies calls f in the background for each successful reply that has not been consumed, including replies
// that are still to arrive. It returns immediately. The caller should cancel the calls first.
func (r *Round[R]) DrainReplies(f func(R)) {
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

// FinishInBackground lets the outstanding calls finish in the background, accounting the given number of
// bytes for each.
// If that would exceed the engine's limits, it cancels all of them instead.
func (r *Round[R]) FinishInBackground(bytes int64) {
	s := r.state
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.running == 0 || !r.engine.reserveBackground(s.running, int64(s.running)*bytes) {
		r.cancel()
		return
	}
	s.detached, s.bytes = true, bytes
}

func (r *RoundRunner) reserveBackground(calls int, bytes int64) bool {
	r.lock.Lock()
	defer r.lock.Unlock()
	if r.calls+calls > BackgroundMax || r.bytes+bytes > BackgroundBytesMax {
		r.env.Count("quorum_background_dropped_total", float64(calls))
		return false
	}
	r.calls += calls
	r.bytes += bytes
	return true
}

func (r *RoundRunner) releaseBackground(calls int, bytes int64) {
	r.lock.Lock()
	defer r.lock.Unlock()
	r.calls -= calls
	r.bytes -= bytes
}

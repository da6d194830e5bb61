package table

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// The number of items that a coordinator writes concurrently to quorums that need a congested replica varies
	// between these limits. A hard disk commits the maximum in a few revolutions if the pages are cached, but needs
	// about five seconds if none is, and longer if it has other work.
	throttledItemsMin, throttledItemsMax = 4, 64
	// throttledWriteTarget is the duration of a write above which that number falls. It leaves room for the number to
	// double once more before writes reach their timeout.
	throttledWriteTarget = 2 * time.Second
	// throttleWaitMax is how long a write waits for its turn.
	throttleWaitMax = 5 * time.Second
	// laterBatchWaitMax replaces it once a part of the write has been sent. Clients retry a request that was rejected
	// as a whole, but seldom the rejected items of a batch.
	laterBatchWaitMax = time.Minute
)

// errThrottled rejects a write before any replica has received it.
var errThrottled = fmt.Errorf("%w: the metadata disks of the replicas cannot keep up with the writes",
	rpc.ErrOverloaded)

// Throttle makes writes wait at their coordinator if the metadata disks of their replicas cannot keep up. A write that
// times out there has had no effect, whereas one that times out in a replica's queue has an unknown outcome. It is
// safe for concurrent use.
//
// Source: DESIGN.md, "Congested replicas".
type Throttle struct {
	env             rt.Env
	viewOf          func(pk []byte) (migration.View, error)
	isConnected     func(rt.NodeID) bool
	isSelfCongested func() bool
	window          *itemWindow
	congestedPeers  atomic.Pointer[[]rt.NodeID] // replaced, never modified
}

func newThrottle(c Config) *Throttle {
	viewOf := func(pk []byte) (migration.View, error) { return c.Topology.View(layout.PrefixOf(pk)) }
	t := &Throttle{
		env:             c.Env,
		viewOf:          viewOf,
		isConnected:     c.Endpoint.Connected,
		isSelfCongested: c.IsCongested,
		window:          newItemWindow(c.Env),
	}
	t.congestedPeers.Store(new([]rt.NodeID))
	if t.isSelfCongested == nil {
		t.isSelfCongested = func() bool { return false }
	}
	return t
}

// IsSelfCongested reports whether this node's metadata disk cannot keep up.
func (t *Throttle) IsSelfCongested() bool { return t.isSelfCongested() }

func (t *Throttle) isAnyCongested() bool {
	return t.isSelfCongested() || slices.ContainsFunc(*t.congestedPeers.Load(), t.isConnected)
}

// PacerFor returns a Pacer that divides a write only if the quorum of some item needs a congested replica. pkOf returns
// the partition key of each item.
func (t *Throttle) PacerFor(items int, pkOf func(item int) []byte) replica.Pacer {
	return replica.Pacer{Env: t.env, Congested: t.countThrottledItems(items, pkOf) > 0}
}

// SetPeerCongested records another node's result of IsSelfCongested.
func (t *Throttle) SetPeerCongested(peer rt.NodeID, congested bool) {
	for {
		old := t.congestedPeers.Load()
		if slices.Contains(*old, peer) == congested {
			return
		}
		peers := slices.DeleteFunc(slices.Clone(*old), func(n rt.NodeID) bool { return n == peer })
		if congested {
			peers = append(peers, peer)
		}
		t.congestedPeers.CompareAndSwap(old, &peers)
	}
}

type unthrottledKey struct{}

// WithoutThrottle returns a context whose writes do not wait for their turn. It is meant for the steps that finish a
// change that has already taken effect. Rejecting those would leave the change half done, with an unknown outcome.
func WithoutThrottle(ctx context.Context) context.Context {
	return context.WithValue(ctx, unthrottledKey{}, true)
}

// Admit waits until a write of the given number of items may be sent. pkOf returns the partition key of each item. The
// caller must call release once the write has succeeded or failed.
//
// Errors: rpc.ErrOverloaded after five seconds, or after half of the time that ctx has left; the error of ctx.
func (t *Throttle) Admit(ctx context.Context, items int, pkOf func(item int) []byte) (release func(), err error) {
	return t.admitWithin(ctx, throttleWaitMax, items, pkOf)
}

// WriteInBatches calls write for consecutive ranges of the items, each after it has been admitted. There is only one
// range unless the quorums need a congested replica. It stops at the first error, and returns the number of items
// that it has passed to write.
//
// Errors: those of Admit and of write.
func (t *Throttle) WriteInBatches(ctx context.Context, items int, pkOf func(item int) []byte,
	write func(from, to int) error) (sent int, err error) {
	writeBatch := func(from, to int) error {
		wait := throttleWaitMax
		if from > 0 {
			wait = laterBatchWaitMax
		}
		release, err := t.admitWithin(ctx, wait, to-from, func(i int) []byte { return pkOf(from + i) })
		if err != nil {
			return err
		}
		defer release()
		sent = to
		return write(from, to)
	}
	for from, to := range t.PacerFor(items, pkOf).Batches(items) {
		if err := writeBatch(from, to); err != nil {
			return sent, err
		}
	}
	return sent, nil
}

func (t *Throttle) admitWithin(ctx context.Context, limit time.Duration, items int,
	pkOf func(item int) []byte) (release func(), err error) {
	weight := int64(t.countThrottledItems(items, pkOf))
	if weight == 0 {
		return func() {}, nil
	}
	if ctx.Value(unthrottledKey{}) != nil {
		return func() {}, nil
	}
	release = t.window.tryAcquire(weight)
	if release != nil {
		return release, nil
	}

	defer timing.From(ctx).Begin(timing.Commit).End()
	if left, ok := t.env.Remaining(ctx); ok {
		limit = min(limit, left/2)
	}
	waiting, cancel := t.env.WithTimeout(ctx, limit)
	defer cancel()
	switch release, err := t.window.acquire(waiting, weight); {
	case err == nil:
		t.env.Count("throttled_writes_total", 1, "result", "delayed")
		return release, nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	t.env.Count("throttled_writes_total", 1, "result", "rejected")
	return nil, errThrottled
}

// countThrottledItems returns the number of items that have no write quorum without a congested replica.
func (t *Throttle) countThrottledItems(items int, pkOf func(item int) []byte) (n int) {
	congested := *t.congestedPeers.Load()
	if t.isSelfCongested() {
		congested = append(slices.Clone(congested), t.env.Self())
	}
	for i := 0; i < items && len(congested) > 0; i++ {
		// Without a layout, the write itself reports the error.
		if view, err := t.viewOf(pkOf(i)); err == nil && t.needsAnyOf(view, congested) {
			n++
		}
	}
	return n
}

// needsAnyOf reports whether some replica set of the view has too few other reachable nodes for a write quorum.
func (t *Throttle) needsAnyOf(view migration.View, nodes []rt.NodeID) bool {
	for _, set := range view.Live {
		listed, others := 0, 0
		for _, node := range set.Nodes {
			switch {
			case node != t.env.Self() && !t.isConnected(node):
			case slices.Contains(nodes, node):
				listed++
			default:
				others++
			}
		}
		if listed > 0 && others < set.Write {
			return true
		}
	}
	return false
}

// itemWindow limits the number of items that are being written. An item that takes throttledWriteTarget or longer
// narrows it by one. Any other widens it by one, but only if it had to wait: a light load is no evidence that the disks
// can handle more.
//
// A batch starts as soon as there is room for one item. Later writes then wait for its other items too.
type itemWindow struct {
	env   rt.Env
	turn  *rt.Semaphore // held by the first waiting write, so that only one at a time can exceed the size
	slots *rt.Semaphore // of which the window itself holds throttledItemsMax - size
	lock  rt.Locker
	size  int64
}

func newItemWindow(env rt.Env) *itemWindow {
	w := &itemWindow{
		env:   env,
		turn:  rt.NewSemaphore(env, 1),
		slots: rt.NewSemaphore(env, throttledItemsMax),
		lock:  env.NewLock(),
		size:  throttledItemsMin,
	}
	w.slots.Overdraw(throttledItemsMax - w.size)
	return w
}

// tryAcquire is like acquire, but returns nil if the write would have to wait, or would exceed the size.
func (w *itemWindow) tryAcquire(items int64) (release func()) {
	if !w.turn.TryAcquire(1) {
		return nil
	}
	defer w.turn.Release(1)
	if !w.slots.TryAcquire(items) {
		return nil
	}
	return w.beginWrite(items, 0)
}

// acquire waits, in the order of the calls, until a write may start. The caller must call release when it has ended.
func (w *itemWindow) acquire(ctx context.Context, items int64) (release func(), err error) {
	if err := w.turn.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer w.turn.Release(1)
	if err := w.slots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	w.slots.Overdraw(min(items, throttledItemsMax) - 1)
	return w.beginWrite(items, items), nil
}

// beginWrite returns the function that frees the slots of a write, and widens the window by growth if it was fast.
func (w *itemWindow) beginWrite(items, growth int64) (release func()) {
	began := w.env.Now()
	return func() {
		w.lock.Lock()
		defer w.lock.Unlock()
		size := min(w.size+growth, throttledItemsMax)
		if w.env.Now()-began >= throttledWriteTarget {
			size = max(w.size-items, throttledItemsMin)
		}

		// The slots that the window gives up must be taken first, or a waiting write would get them.
		w.slots.Overdraw(max(w.size-size, 0))
		w.slots.Release(items)
		w.slots.Release(max(size-w.size, 0))
		w.size = size
	}
}

package table

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/internal/lib/timing"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// throttledItemsMax is the number of items that a coordinator writes concurrently to quorums that need a congested
	// replica. A hard disk commits that many in a second or two, even if it has to read every page first.
	throttledItemsMax = 64
	// throttleWaitMax is how long a write waits for its turn.
	throttleWaitMax = 5 * time.Second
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
	items           *rt.Semaphore
	congestedPeers  atomic.Pointer[[]rt.NodeID] // replaced, never modified
}

func newThrottle(c Config, viewOf func(pk []byte) (migration.View, error)) *Throttle {
	t := &Throttle{env: c.Env, viewOf: viewOf, isConnected: c.Endpoint.Connected, isSelfCongested: c.IsCongested,
		items: rt.NewSemaphore(c.Env, throttledItemsMax)}
	t.congestedPeers.Store(new([]rt.NodeID))
	if t.isSelfCongested == nil {
		t.isSelfCongested = func() bool { return false }
	}
	return t
}

// IsSelfCongested reports whether this node's metadata disk cannot keep up.
func (t *Throttle) IsSelfCongested() bool { return t.isSelfCongested() }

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

// Admit waits until a write of the given number of items may be sent. pkOf returns the partition key of each item. The
// caller must call release once the write has succeeded or failed.
//
// Errors: rpc.ErrOverloaded after five seconds, or after half of the time that ctx has left; the error of ctx.
func (t *Throttle) Admit(ctx context.Context, items int, pkOf func(item int) []byte) (release func(), err error) {
	weight := int64(t.countThrottledItems(items, pkOf))
	if weight == 0 {
		return func() {}, nil
	}
	release = func() { t.items.Release(weight) }
	if t.items.TryAcquire(weight) {
		return release, nil
	}

	defer timing.From(ctx).Begin(timing.Commit).End()
	limit := throttleWaitMax
	if left, ok := t.env.Remaining(ctx); ok {
		limit = min(limit, left/2)
	}
	waiting, cancel := t.env.WithTimeout(ctx, limit)
	defer cancel()
	switch err := t.items.Acquire(waiting, weight); {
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

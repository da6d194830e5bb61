package transfer

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

// AcceptsFragments reports whether a node is connected and has not made a write of fragments fail recently.
func (l *Links) AcceptsFragments(id rt.NodeID) bool {
	if id != l.Env.Self() && !l.Endpoint.Connected(id) {
		return false
	}
	t, now := l.sendTargetFor(id), l.Env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	return now >= t.avoidUntil
}

// avoidForFragments stops fragment quorums from relying on a node for a while.
func (l *Links) avoidForFragments(id rt.NodeID) {
	t, until := l.sendTargetFor(id), l.Env.Now()+avoidTime
	l.lock.Lock()
	defer l.lock.Unlock()
	t.avoidUntil = until
}

// allUnresponsive reports whether some calls are outstanding and all of them are to unresponsive nodes. It
// also probes those nodes, so callers must poll it.
func (l *Links) allUnresponsive(targets []rt.NodeID, ended []atomic.Bool) bool {
	open, silent := 0, 0
	for i, to := range targets {
		if !ended[i].Load() {
			l.Endpoint.ProbeLiveness(to)
			open++
			if l.isUnresponsive(to, 0) {
				silent++
			}
		}
	}
	return open > 0 && silent == open
}

// forwarderAvoidTime is how long uploads avoid a forwarder that has failed or lost against a hedge.
const forwarderAvoidTime = 5 * time.Minute

// sendTarget holds the flow control and recent failures of a node to which this node sends blocks. It is
// guarded by Links.lock.
type sendTarget struct {
	// window counts the block bytes in flight to the node.
	window *sendWindow
	// nextStart is the earliest time at which stagger lets the next block start.
	nextStart time.Duration
	// bypassUntil is the time until which uploads prefer other forwarders.
	bypassUntil time.Duration
	// avoidUntil is the time until which no write of fragments relies on the node.
	avoidUntil time.Duration
}

func (l *Links) sendTargetFor(id rt.NodeID) *sendTarget {
	limit := int64(sendWindowBytes)
	if id == l.Env.Self() {
		limit = math.MaxInt64 // this node's own copies need no further memory
	} else if l.Env.Buggify("block: tiny window", 0.5) {
		limit = 1
	}

	l.lock.Lock()
	defer l.lock.Unlock()
	if l.targets[id] == nil {
		l.targets[id] = &sendTarget{window: newSendWindow(l.Env, limit)}
	}
	return l.targets[id]
}

// stagger waits for a block's turn, or until ctx is done, and makes the next block start interval later. Striped blocks
// that start together also end together, which would leave a long link idle for a round trip.
func (l *Links) stagger(ctx context.Context, t *sendTarget, interval time.Duration) {
	now := l.Env.Now()
	l.lock.Lock()
	start := max(now, t.nextStart)
	t.nextStart = start + interval
	l.lock.Unlock()
	if start > now {
		_ = l.Env.Sleep(ctx, start-now) // the transfer will notice the context
	}
}

// avoidAsForwarder notes that a write had to reach its quorum without the replica that was chosen first.
func (l *Links) avoidAsForwarder(id rt.NodeID) {
	t, until := l.sendTargetFor(id), l.Env.Now()+forwarderAvoidTime
	l.lock.Lock()
	defer l.lock.Unlock()
	t.bypassUntil = until
}

// recordWriteRate records a rate sample of a write whose quorum a replica completed, which also makes the replica
// eligible as a forwarder again.
func (l *Links) recordWriteRate(id rt.NodeID, sample int64) {
	l.Endpoint.RecordWriteRate(id, sample)
	t := l.sendTargetFor(id)
	l.lock.Lock()
	defer l.lock.Unlock()
	t.bypassUntil = 0
}

func (l *Links) isAvoidedAsForwarder(id rt.NodeID) bool {
	t, now := l.sendTargetFor(id), l.Env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	return now < t.bypassUntil
}

package transfer

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"granary/core/rt"
	"granary/core/store/block/local"
)

// AcceptsFragments reports whether a node is connected and has not made a write of fragments fail recently.
func (l *Links) AcceptsFragments(id rt.NodeID) bool {
	if id != l.env.Self() && !l.endpoint.Connected(id) {
		return false
	}
	t, now := l.sendTargetFor(id), l.env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	return now >= t.avoidUntil
}

// avoidForFragments stops fragment quorums from relying on a node for a while.
func (l *Links) avoidForFragments(id rt.NodeID) {
	t, until := l.sendTargetFor(id), l.env.Now()+avoidTime
	l.lock.Lock()
	defer l.lock.Unlock()
	t.avoidUntil = until
}

// allUnresponsive reports whether some calls are outstanding and all of them are to unresponsive nodes.
func (l *Links) allUnresponsive(targets []rt.NodeID, ended []atomic.Bool) bool {
	open, silent := 0, 0
	for i, to := range targets {
		if !ended[i].Load() {
			if open++; l.isUnresponsive(to) {
				silent++
			}
		}
	}
	return open > 0 && silent == open
}

const (
	// nearWindow is the maximum number of block bytes in flight to a nearby node. Any more would only queue
	// in that node's memory, waiting for its disk.
	nearWindow = 6 * (local.SizeMax + local.TrailerLen)
	// probeInterval is the minimum interval between liveness probes of a node.
	probeInterval = 50 * time.Millisecond
)

// sendTarget holds the flow control and liveness state of a node to which this node sends blocks. It is
// guarded by Links.lock.
type sendTarget struct {
	// window counts the block bytes in flight to the node. Only sends to a nearby node block on it.
	window *rt.Semaphore
	// unansweredSince is when the first probe after the node's last response was sent, or 0 if there is none.
	unansweredSince time.Duration
	// probeAt is the earliest time of the next probe.
	probeAt time.Duration
	// avoidUntil is the time until which no write of fragments relies on the node.
	avoidUntil time.Duration
}

func (l *Links) sendTargetFor(id rt.NodeID) *sendTarget {
	l.lock.Lock()
	defer l.lock.Unlock()
	if l.targets[id] == nil {
		l.targets[id] = &sendTarget{window: rt.NewSemaphore(l.env, nearWindow)}
	}
	return l.targets[id]
}

// markResponsive records that a node has responded to a probe or stored a block.
func (l *Links) markResponsive(t *sendTarget) {
	l.lock.Lock()
	defer l.lock.Unlock()
	t.unansweredSince = 0
}

// isUnresponsive reports whether a node has left a probe unanswered for longer than the hedge delay. It also
// sends the probes, so callers must poll it. A node with a slow disk or a saturated link still counts as
// responsive, because probes need no disk access and do not queue behind blocks.
func (l *Links) isUnresponsive(id rt.NodeID) bool {
	if id == l.env.Self() {
		return false
	}
	t, now := l.sendTargetFor(id), l.env.Now()
	l.lock.Lock()
	due := now >= t.probeAt
	if due {
		t.probeAt, t.unansweredSince = now+presenceQueryTimeout, cmp.Or(t.unansweredSince, now)
	}
	since := t.unansweredSince
	l.lock.Unlock()
	if due {
		l.group.Go("probe", func(ctx context.Context) error { l.sendProbe(ctx, id, t); return nil })
	}
	return since != 0 && now-since >= l.topology.HedgeDelay([]rt.NodeID{id})+hedgeSlack
}

// sendProbe checks that a node is responsive by sending it an empty PresenceQuery.
func (l *Links) sendProbe(ctx context.Context, id rt.NodeID, t *sendTarget) {
	ctx, cancel := l.env.WithTimeout(ctx, presenceQueryTimeout)
	defer cancel()
	if _, err := methodPresenceQuery.Call(ctx, l.endpoint, id, &PresenceQuery{}); err == nil {
		l.markResponsive(t)
	}
	next := l.env.Now() + probeInterval
	l.lock.Lock()
	defer l.lock.Unlock()
	t.probeAt = next
}

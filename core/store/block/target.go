package block

import (
	"cmp"
	"context"
	"time"

	"granary/core/rt"
)

const (
	// nearWindow is the maximum number of block bytes in flight to a nearby node. Any more would only queue
	// in that node's memory, waiting for its disk.
	nearWindow = 6 * (SizeMax + trailerLen)
	// probeInterval is the minimum interval between liveness probes of a node.
	probeInterval = 50 * time.Millisecond
)

// sendTarget holds the flow control and liveness state of a node to which this node sends blocks. It is
// guarded by Store.lock.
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

func (s *Store) sendTargetFor(id rt.NodeID) *sendTarget {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.targets[id] == nil {
		s.targets[id] = &sendTarget{window: rt.NewSemaphore(s.env, nearWindow)}
	}
	return s.targets[id]
}

// markResponsive records that a node has responded to a probe or stored a block.
func (s *Store) markResponsive(t *sendTarget) {
	s.lock.Lock()
	defer s.lock.Unlock()
	t.unansweredSince = 0
}

// isUnresponsive reports whether a node has left a probe unanswered for longer than the hedge delay. It also
// sends the probes, so callers must poll it. A node with a slow disk or a saturated link still counts as
// responsive, because probes need no disk access and do not queue behind blocks.
func (s *Store) isUnresponsive(id rt.NodeID) bool {
	if id == s.env.Self() {
		return false
	}
	t, now := s.sendTargetFor(id), s.env.Now()
	s.lock.Lock()
	due := now >= t.probeAt
	if due {
		t.probeAt, t.unansweredSince = now+presenceQueryTimeout, cmp.Or(t.unansweredSince, now)
	}
	since := t.unansweredSince
	s.lock.Unlock()
	if due {
		s.group.Go("probe", func(ctx context.Context) error { s.sendProbe(ctx, id, t); return nil })
	}
	return since != 0 && now-since >= s.topology.HedgeDelay([]rt.NodeID{id})+hedgeSlack
}

// sendProbe checks that a node is responsive by sending it an empty presenceQuery.
func (s *Store) sendProbe(ctx context.Context, id rt.NodeID, t *sendTarget) {
	ctx, cancel := s.env.WithTimeout(ctx, presenceQueryTimeout)
	defer cancel()
	if _, err := methodPresenceQuery.Call(ctx, s.endpoint, id, &presenceQuery{}); err == nil {
		s.markResponsive(t)
	}
	next := s.env.Now() + probeInterval
	s.lock.Lock()
	defer s.lock.Unlock()
	t.probeAt = next
}

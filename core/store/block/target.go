package block

import (
	"cmp"
	"context"
	"time"

	"granary/core/rt"
)

const (
	// nearWindow is how many bytes of blocks may be on their way to a near node. More would only wait in its
	// memory, for its disk.
	nearWindow = 6 * (SizeMax + trailer)
	// probePause is the least time between two probes of a node.
	probePause = 50 * time.Millisecond
)

// target is what this node knows of a node that it sends blocks to. Under Store.lock.
type target struct {
	// window counts the bytes of blocks on their way there. Only blocks to a near node wait for room in it.
	window *rt.Semaphore
	// unanswered is when the first probe since the node's last answer was sent; 0 if there is none.
	unanswered time.Duration
	// probeAt is the earliest time of the next probe.
	probeAt time.Duration
}

func (s *Store) target(id rt.NodeID) *target {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.targets[id] == nil {
		s.targets[id] = &target{window: rt.NewSemaphore(s.env, nearWindow)}
	}
	return s.targets[id]
}

// answered notes that a node has answered a probe, or stored a block.
func (s *Store) answered(t *target) {
	s.lock.Lock()
	defer s.lock.Unlock()
	t.unanswered = 0
}

// silent reports whether a node has left a probe unanswered for as long as a read waits before it is hedged.
// It sends the probes, so callers ask again and again. A node with a slow disk or a full line is not silent:
// a probe needs no disk, and does not queue behind blocks.
func (s *Store) silent(id rt.NodeID) bool {
	if id == s.env.Self() {
		return false
	}
	t, now := s.target(id), s.env.Now()
	s.lock.Lock()
	due := now >= t.probeAt
	if due {
		t.probeAt, t.unanswered = now+haveTimeout, cmp.Or(t.unanswered, now)
	}
	since := t.unanswered
	s.lock.Unlock()
	if due {
		s.group.Go("probe", func(ctx context.Context) error { s.probe(ctx, id, t); return nil })
	}
	return since != 0 && now-since >= s.topology.HedgeDelay([]rt.NodeID{id})+transferTime
}

// probe asks a node which of no blocks it has.
func (s *Store) probe(ctx context.Context, id rt.NodeID, t *target) {
	ctx, cancel := s.env.WithTimeout(ctx, haveTimeout)
	defer cancel()
	if _, err := methodHave.Call(ctx, s.endpoint, id, &haveRequest{}); err == nil {
		s.answered(t)
	}
	next := s.env.Now() + probePause
	s.lock.Lock()
	defer s.lock.Unlock()
	t.probeAt = next
}

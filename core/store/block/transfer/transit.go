package transfer

import (
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// blockCopy identifies the copy of a block on one replica.
type blockCopy struct {
	hash local.Hash
	node rt.NodeID
}

// outgoingCopy is the state of a copy that this node is sending, or has undertaken to send.
type outgoingCopy struct {
	senders int
	until   time.Duration // when the copy stops being in transit, even if a sender hangs
}

// transitTracker records the blocks that are in transit from this node. It is kept in memory only, so
// a node that restarts suppresses no repair.
type transitTracker struct {
	env      rt.Env
	lock     rt.Locker
	outgoing map[blockCopy]outgoingCopy
	// coordinators holds the senders of recently stored blocks, if they are not replicas themselves.
	coordinators local.RecentBlocks[rt.NodeID]
}

func newTransitTracker(env rt.Env) *transitTracker {
	return &transitTracker{env: env, lock: env.NewLock(), outgoing: map[blockCopy]outgoingCopy{}}
}

// beginSend marks a copy as in transit until endSend is called, but for at most ttl.
func (t *transitTracker) beginSend(c blockCopy, ttl time.Duration) {
	until := t.env.Now() + ttl
	t.lock.Lock()
	defer t.lock.Unlock()
	was := t.outgoing[c]
	t.outgoing[c] = outgoingCopy{senders: was.senders + 1, until: max(was.until, until)}
}

func (t *transitTracker) endSend(c blockCopy) {
	t.lock.Lock()
	defer t.lock.Unlock()
	if o := t.outgoing[c]; o.senders > 1 {
		t.outgoing[c] = outgoingCopy{senders: o.senders - 1, until: o.until}
	} else {
		delete(t.outgoing, c)
	}
}

func (t *transitTracker) isSending(c blockCopy) bool {
	now := t.env.Now()
	t.lock.Lock()
	defer t.lock.Unlock()
	return now < t.outgoing[c].until
}

func (t *transitTracker) coordinatorOf(h local.Hash) (rt.NodeID, bool) {
	t.lock.Lock()
	defer t.lock.Unlock()
	return t.coordinators.Get(h)
}

// recordCoordinator remembers the sender of a block unless it is a replica. A survey asks only replicas, and
// they refer it to such a coordinator.
func (s *server) recordCoordinator(h local.Hash, from rt.NodeID) {
	if view, err := s.Topology.View(layout.PrefixOf(h[:])); err != nil || slices.Contains(view.Targets(), from) {
		return
	}
	s.transit.lock.Lock()
	defer s.transit.lock.Unlock()
	s.transit.coordinators.Put(h, from)
}

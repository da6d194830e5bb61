package block

import (
	"context"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/rt"
)

const (
	// transitCheckInterval is how often resync asks again whether blocks are still in transit.
	transitCheckInterval = 5 * time.Second
	// transitTTL is how long a sender's confirmation keeps a block from counting as missing.
	transitTTL = 3 * transitCheckInterval
	// surveyGrace is how long an absent block with a reference younger than recentRefAge does not count as
	// missing before its first survey.
	surveyGrace  = 3 * time.Second
	recentRefAge = 15 * time.Minute
	// recentMax is the number of blocks in one generation of a recentBlocks.
	recentMax = 4096
)

// blockCopy identifies the copy of a block on one replica.
type blockCopy struct {
	hash Hash
	node rt.NodeID
}

// outgoingCopy is the state of a copy that this node is sending, or has undertaken to send.
type outgoingCopy struct {
	senders int
	until   time.Duration // when the copy stops being in transit, even if a sender hangs
}

// transitTracker records the blocks that are in transit from and to this node. It is kept in memory only, so
// a node that restarts suppresses no repair.
type transitTracker struct {
	env      rt.Env
	lock     rt.Locker
	outgoing map[blockCopy]outgoingCopy
	// incoming holds the time until which an absent block is expected to arrive.
	incoming recentBlocks[time.Duration]
	// coordinators holds the senders of recently stored blocks, if they are not replicas themselves.
	coordinators recentBlocks[rt.NodeID]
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

// expect marks a block as in transit to this node for ttl.
func (t *transitTracker) expect(h Hash, ttl time.Duration) {
	until := t.env.Now() + ttl
	t.lock.Lock()
	defer t.lock.Unlock()
	t.incoming.put(h, until)
}

func (t *transitTracker) isExpected(h Hash) bool {
	now := t.env.Now()
	t.lock.Lock()
	defer t.lock.Unlock()
	until, _ := t.incoming.get(h)
	return now < until
}

func (t *transitTracker) coordinatorOf(h Hash) (rt.NodeID, bool) {
	t.lock.Lock()
	defer t.lock.Unlock()
	return t.coordinators.get(h)
}

// recentBlocks is a map that retains at least the recentMax blocks added last, and at most twice as many.
type recentBlocks[V any] struct{ current, previous map[Hash]V }

func (r *recentBlocks[V]) put(h Hash, v V) {
	if r.current == nil || len(r.current) == recentMax {
		r.previous, r.current = r.current, map[Hash]V{}
	}
	r.current[h] = v
}

func (r *recentBlocks[V]) get(h Hash) (v V, ok bool) {
	if v, ok = r.current[h]; !ok {
		v, ok = r.previous[h]
	}
	return v, ok
}

// recordCoordinator remembers the sender of a block unless it is a replica. A survey asks only replicas, and
// they refer it to such a coordinator.
func (s *Store) recordCoordinator(h Hash, from rt.NodeID) {
	if view, err := s.topology.View(layout.PrefixOf(h[:])); err != nil || slices.Contains(view.Targets(), from) {
		return
	}
	s.transit.lock.Lock()
	defer s.transit.lock.Unlock()
	s.transit.coordinators.put(h, from)
}

// isInTransit reports whether the block of a repair queue entry is expected to arrive without a repair.
func (s *Store) isInTransit(key, record []byte) bool {
	rank := repairRank(record[0])
	return (rank == rankUnknown || rank == rankInTransit) && repairCause(record[1]) == reasonNew &&
		s.transit.isExpected(Hash(key[len(key)-len(Hash{}):]))
}

// recheckTransit surveys the blocks in transit again if that is due, so that resync fetches those whose sender
// has given up or failed.
func (q *resyncJob) recheckTransit(ctx context.Context) error {
	if q.s.env.Now() < q.recheckAt {
		return nil
	}
	q.recheckAt = q.s.env.Now() + transitCheckInterval
	lo := repairRankKey(rankInTransit, Hash{})
	for hi := kv.PrefixEnd(lo[:len(keyRank)+1]); ; {
		page, err := q.s.listRankRange(lo, hi, presenceQueryMax)
		if err != nil || len(page) == 0 {
			return err
		}
		if err := q.surveyCopies(ctx, page); err != nil {
			return err
		}
		lo = append(repairRankKey(rankInTransit, page[len(page)-1]), 0)
	}
}

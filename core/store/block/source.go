package block

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/layout"
	"granary/core/rt"
)

const (
	// depthMax bounds Depth.
	depthMax = 16
	// blockTime is the transfer time of a block at 1 Gbit/s.
	blockTime = 8400 * time.Microsecond
	// unknownRTT is used for a node whose round trip was not measured.
	unknownRTT = 10 * time.Second
)

// source is what this node has measured about a node that it reads blocks from. Under Store.lock.
type source struct {
	inFlight  int
	mean, dev time.Duration // of the transfer times of blocks; 0 before the first
	arrived   atomic.Int64  // bytes of blocks, of all calls; without the lock
}

// observe adds the transfer time of a block to the smoothed mean and deviation (as in RFC 6298).
func (r *source) observe(d time.Duration) {
	if r.mean == 0 {
		r.mean, r.dev = d, d/2
		return
	}
	diff := d - r.mean
	r.mean += diff / 8
	r.dev += (max(diff, -diff) - r.dev) / 4
}

// source returns the measurements of a node. Under lock.
func (s *Store) source(id rt.NodeID) *source {
	r := s.sources[id]
	if r == nil {
		r = &source{}
		s.sources[id] = r
	}
	return r
}

// order sorts the replicas of a block for reading: this node, those of its zone, then by rtt * (1 + blocks in
// flight). So equally far replicas share the load, and nearer ones get more of it. Those without a
// connection come last.
func (s *Store) order(replicas []rt.NodeID) []rt.NodeID {
	nodes := s.topology.Nearest(replicas)
	cost := map[rt.NodeID]time.Duration{}
	for _, id := range nodes {
		connected := id == s.env.Self() || s.endpoint.Connected(id)
		if connected && s.topology.SameZone(id) {
			continue
		}
		rtt, ok := s.endpoint.RTT(id)
		if !ok || !connected {
			rtt.Mean = unknownRTT
		}
		s.lock.Lock()
		cost[id] = rtt.Mean * time.Duration(1+s.source(id).inFlight)
		s.lock.Unlock()
	}
	slices.SortStableFunc(nodes, func(a, b rt.NodeID) int { return cmp.Compare(cost[a], cost[b]) })
	return nodes
}

// beginFetch and endFetch count a block in flight from a node. A delivered one updates the node's transfer
// time.
func (s *Store) beginFetch(from rt.NodeID) (r *source, at time.Duration) {
	at = s.env.Now()
	s.lock.Lock()
	defer s.lock.Unlock()
	r = s.source(from)
	r.inFlight++
	return r, at
}

func (s *Store) endFetch(r *source, departed time.Duration, delivered bool) {
	now := s.env.Now()
	s.lock.Lock()
	defer s.lock.Unlock()
	if r.inFlight--; delivered {
		r.observe(now - departed)
	}
}

// arrivedFrom returns how many bytes have arrived from a node, and the transfer time that a block from it
// rarely exceeds (mean + 4 deviations); 0 if unknown.
func (s *Store) arrivedFrom(from rt.NodeID) (bytes int64, usual time.Duration) {
	s.lock.Lock()
	defer s.lock.Unlock()
	r := s.source(from)
	return r.arrived.Load(), r.mean + 4*r.dev
}

// Depth is how many blocks must be in flight from the nearest replica of h to use 1 Gbit/s, in [2, 16].
func (s *Store) Depth(h Hash) int {
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return 2
	}
	nearest := s.topology.Nearest(view.Targets())[0]
	if s.topology.SameZone(nearest) {
		return 2
	}
	rtt, _ := s.endpoint.RTT(nearest)
	return min(max(2, 1+int(rtt.Least/blockTime)), depthMax)
}

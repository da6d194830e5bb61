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
	// depthMax is the upper bound of ReadAheadDepth.
	depthMax = 16
	// blockTime is the transfer time of a block at 1 Gbit/s.
	blockTime = 8400 * time.Microsecond
	// unknownRTT is the round-trip time assumed for a node that is disconnected or has not been measured.
	unknownRTT = 10 * time.Second
)

// sourceStats holds the transfer statistics of a node from which this node reads blocks. It is guarded by
// Store.lock.
type sourceStats struct {
	inFlight  int
	mean, dev time.Duration // smoothed block transfer time and its deviation; 0 before the first sample
	received  atomic.Int64  // block bytes received over all calls; accessed without the lock
}

// addSample adds a block's transfer time to the smoothed mean and deviation, as in RFC 6298.
func (r *sourceStats) addSample(d time.Duration) {
	if r.mean == 0 {
		r.mean, r.dev = d, d/2
		return
	}
	diff := d - r.mean
	r.mean += diff / 8
	r.dev += (max(diff, -diff) - r.dev) / 4
}

// sourceStatsFor returns the statistics of a node, creating them if necessary. The caller must hold s.lock.
func (s *Store) sourceStatsFor(id rt.NodeID) *sourceStats {
	r := s.sources[id]
	if r == nil {
		r = &sourceStats{}
		s.sources[id] = r
	}
	return r
}

// orderForRead sorts a block's replicas by read preference: this node, then its zone, then by rtt * (1 +
// blocks in flight), and disconnected nodes last. Equidistant replicas thus share the load, and nearer ones
// receive more of it.
func (s *Store) orderForRead(replicas []rt.NodeID) []rt.NodeID {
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
		cost[id] = rtt.Mean * time.Duration(1+s.sourceStatsFor(id).inFlight)
		s.lock.Unlock()
	}
	slices.SortStableFunc(nodes, func(a, b rt.NodeID) int { return cmp.Compare(cost[a], cost[b]) })
	return nodes
}

// beginFetch counts a block as in flight from a node. The matching endFetch updates the node's transfer time
// if the block was delivered.
func (s *Store) beginFetch(from rt.NodeID) (r *sourceStats, at time.Duration) {
	at = s.env.Now()
	s.lock.Lock()
	defer s.lock.Unlock()
	r = s.sourceStatsFor(from)
	r.inFlight++
	return r, at
}

func (s *Store) endFetch(r *sourceStats, started time.Duration, delivered bool) {
	now := s.env.Now()
	s.lock.Lock()
	defer s.lock.Unlock()
	if r.inFlight--; delivered {
		r.addSample(now - started)
	}
}

// transferStats returns the total bytes received from a node, and a transfer time that its blocks rarely
// exceed (mean + 4 deviations), or 0 if unknown.
func (s *Store) transferStats(from rt.NodeID) (bytes int64, usual time.Duration) {
	s.lock.Lock()
	defer s.lock.Unlock()
	r := s.sourceStatsFor(from)
	return r.received.Load(), r.mean + 4*r.dev
}

// ReadAheadDepth returns how many blocks must be in flight to sustain 1 Gbit/s from the nearest replica of
// h or, for an erasure-coded block, from the k nearest. The result is in [2, 16].
func (s *Store) ReadAheadDepth(h Hash, opts ReadOptions) int {
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return 2
	}
	replicas := s.topology.Nearest(view.Targets())
	nearest := replicas[0]
	if k := dataFragmentsIn(view); opts.Coded && k > 0 {
		nearest = replicas[min(k, len(replicas))-1]
	}
	if s.topology.SameZone(nearest) {
		return 2
	}
	rtt, _ := s.endpoint.RTT(nearest)
	return min(max(2, 1+int(rtt.Least/blockTime)), depthMax)
}

package transfer

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// markFetchStart records the start time and initial byte count of a fetch from a replica.
func (l *Links) markFetchStart(c *fetchCall, from rt.NodeID) {
	c.started = l.env.Now()
	c.bytesSeen, _ = l.transferStats(from)
}

// isProgressing reports whether a fetch is still within the replica's usual transfer time and bytes have
// arrived from the replica since the last check. The bytes may belong to this block or to an earlier one.
// On a paced or limited link the transfer time depends on the other traffic, so any progress is enough.
func (l *Links) isProgressing(from rt.NodeID, c *fetchCall) bool {
	arrived, usual := l.transferStats(from)
	progressed := arrived > c.bytesSeen
	c.bytesSeen = arrived
	return progressed && (usual == 0 || l.env.Now()-c.started < usual || l.endpoint.InboundRate(from) != 0)
}

const (
	// depthMax is the upper bound of ReadAheadDepth.
	depthMax = 16
	// blockTime is the transfer time of a block at 1 Gbit/s.
	blockTime = 8400 * time.Microsecond
	// unknownRTT is the round-trip time assumed for a node that is disconnected or has not been measured.
	unknownRTT = 10 * time.Second
)

// sourceStats holds the transfer statistics of a node from which this node reads blocks. It is guarded by
// Links.lock.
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

// sourceStatsFor returns the statistics of a node, creating them if necessary. The caller must hold l.lock.
func (l *Links) sourceStatsFor(id rt.NodeID) *sourceStats {
	r := l.sources[id]
	if r == nil {
		r = &sourceStats{}
		l.sources[id] = r
	}
	return r
}

// orderForRead sorts a block's replicas by read preference: this node, then its zone, then by rtt * (1 +
// blocks in flight), and disconnected nodes last. Equidistant replicas thus share the load, and nearer ones
// receive more of it.
func (l *Links) orderForRead(replicas []rt.NodeID) []rt.NodeID {
	nodes := l.topology.Nearest(replicas)
	cost := map[rt.NodeID]time.Duration{}
	for _, id := range nodes {
		connected := id == l.env.Self() || l.endpoint.Connected(id)
		if connected && l.topology.SameZone(id) {
			continue
		}
		rtt, ok := l.endpoint.RTT(id)
		if !ok || !connected {
			rtt.Mean = unknownRTT
		}
		l.lock.Lock()
		cost[id] = rtt.Mean * time.Duration(1+l.sourceStatsFor(id).inFlight)
		l.lock.Unlock()
	}
	slices.SortStableFunc(nodes, func(a, b rt.NodeID) int { return cmp.Compare(cost[a], cost[b]) })
	return nodes
}

// beginFetch counts a block as in flight from a node. The matching endFetch updates the node's transfer time
// if the block was delivered.
func (l *Links) beginFetch(from rt.NodeID) (r *sourceStats, at time.Duration) {
	at = l.env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	r = l.sourceStatsFor(from)
	r.inFlight++
	return r, at
}

func (l *Links) endFetch(r *sourceStats, started time.Duration, delivered bool) {
	now := l.env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	if r.inFlight--; delivered {
		r.addSample(now - started)
	}
}

// transferStats returns the total bytes received from a node, and a transfer time that its blocks rarely
// exceed (mean + 4 deviations), or 0 if unknown.
func (l *Links) transferStats(from rt.NodeID) (bytes int64, usual time.Duration) {
	l.lock.Lock()
	defer l.lock.Unlock()
	r := l.sourceStatsFor(from)
	return r.received.Load(), r.mean + 4*r.dev
}

// ReadAheadDepth returns how many blocks must be in flight to sustain 1 Gbit/s from the nearest replica of
// h or, for an erasure-coded block, from the k nearest. The result is in [2, 16].
func (l *Links) ReadAheadDepth(h local.Hash, opts ReadOptions) int {
	view, err := l.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return 2
	}
	replicas := l.topology.Nearest(view.Targets())
	nearest := replicas[0]
	if k := dataFragmentsIn(view); opts.Coded && k > 0 {
		nearest = replicas[min(k, len(replicas))-1]
	}
	if l.topology.SameZone(nearest) {
		return 2
	}
	rtt, _ := l.endpoint.RTT(nearest)
	return min(max(2, 1+int(rtt.Least/blockTime)), depthMax)
}

package transfer

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/layout"
	"granary/core/lib/link"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// fetchCall is the state of one block fetch from one node.
type fetchCall struct {
	from      rt.NodeID
	buf       *local.Buffer // receives a copy; set before the call starts
	source    *sourceStats
	bytesSeen int64 // source.received at the last progress check

	// These fields are guarded by Links.lock.
	begun    bool // the fetch has its buffer, and transfer is valid
	transfer link.Transfer
}

// watchFetch prepares the progress checks of a fetch that is about to start.
func (l *Links) watchFetch(c *fetchCall) {
	l.lock.Lock()
	defer l.lock.Unlock()
	c.source = l.sourceStatsFor(c.from)
	c.bytesSeen = c.source.received.Load()
}

// isStalled reports whether a fetch is overdue, or no bytes have arrived from its node since the last check. The
// bytes may belong to this block or to an earlier one.
func (l *Links) isStalled(c *fetchCall) bool {
	seen := c.bytesSeen
	c.bytesSeen = c.source.received.Load()
	if c.bytesSeen == seen {
		return true
	}

	// On a paced or limited link the transfer time depends on the other traffic, so any progress is enough.
	estimate, now := l.endpoint.Estimate(c.from), l.env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	return estimate.ReceiveLimit == 0 && c.begun && c.source.meter.IsOverdue(now, c.transfer, estimate.RTT)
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
	inFlight int // blocks
	meter    link.Meter
	received atomic.Int64 // block bytes received over all calls; accessed without the lock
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
		rtt := l.endpoint.Estimate(id).RTT
		if !rtt.IsKnown() || !connected {
			rtt.Mean = unknownRTT
		}
		l.lock.Lock()
		cost[id] = rtt.Mean * time.Duration(1+l.sourceStatsFor(id).inFlight)
		l.lock.Unlock()
	}
	slices.SortStableFunc(nodes, func(a, b rt.NodeID) int { return cmp.Compare(cost[a], cost[b]) })
	return nodes
}

// beginFetch counts a block of at most sizeMax bytes as in flight from a node.
func (l *Links) beginFetch(c *fetchCall, sizeMax int64) {
	now := l.env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	c.source.inFlight++
	c.transfer, c.begun = c.source.meter.Begin(now, sizeMax), true
}

// endFetch ends a fetch that delivered size bytes, or 0 if it failed, and updates the node's rate.
func (l *Links) endFetch(c *fetchCall, sizeMax, size int64) {
	rtt := l.endpoint.Estimate(c.from).RTT
	now := l.env.Now()
	meter := &c.source.meter
	l.lock.Lock()
	defer l.lock.Unlock()
	if size > 0 {
		// A fragment or a compressed block is smaller than expected, and so are probably the others in flight.
		meter.Sample(now, c.transfer, meter.MeanInFlight(now, c.transfer)*size/sizeMax, rtt)
	}
	meter.Resize(now, &c.transfer, 0)
	c.source.inFlight--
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
	rtt := l.endpoint.Estimate(nearest).RTT
	return min(max(2, 1+int(rtt.Least/blockTime)), depthMax)
}

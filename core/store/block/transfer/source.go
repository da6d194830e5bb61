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
	isRepair  bool
	buf       *local.Buffer // receives a copy; set before the call starts
	source    *sourceStats
	bytesSeen int64 // source.received at the last progress check

	// These fields are guarded by Links.lock.
	isWatched      bool // the fetch counts in source.inFlight
	sizeMax        int  // 0 until the fetch has begun, and the following fields are valid
	transfer       link.Transfer
	receivedBefore int64 // source.received when the fetch began
}

// watchFetch prepares the progress checks of a fetch that is about to start. The fetch counts as load at once, because
// a download chooses the sources of many blocks before any of their fetches has begun. The caller must call
// unwatchFetch.
func (l *Links) watchFetch(c *fetchCall) {
	l.lock.Lock()
	defer l.lock.Unlock()
	c.source = l.sourceStatsFor(sourceKey{c.from, c.isRepair})
	c.bytesSeen, c.isWatched = c.source.received.Load(), true
	c.source.inFlight++
}

// unwatchFetch undoes watchFetch, if that is still necessary.
func (l *Links) unwatchFetch(c *fetchCall) {
	l.lock.Lock()
	defer l.lock.Unlock()
	if c.isWatched {
		c.isWatched = false
		c.source.inFlight--
	}
}

// isStalled reports whether no bytes have arrived from the node of a fetch since the last check, the fetch is overdue,
// or one of the alternatives is much faster. The bytes may belong to this block or to another one.
func (l *Links) isStalled(c *fetchCall, alternatives []rt.NodeID) bool {
	seen := c.bytesSeen
	c.bytesSeen = c.source.received.Load()
	estimate, now := l.Endpoint.Estimate(c.from), l.Env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()

	// A source that loses against every hedge never completes a block, so its rate is measured here.
	var fastest int64
	for _, id := range alternatives {
		fastest = max(fastest, l.sourceStatsFor(sourceKey{node: id}).meter.RecentRate(now))
	}
	delivered := max(c.bytesSeen-c.receivedBefore, stripeBytes)
	if c.sizeMax > smallBlockMax && c.transfer.IsSlowerThan(fastest, now, delivered, estimate.RTT) {
		c.source.meter.Sample(now, c.transfer, delivered, estimate.RTT)
		return true
	}

	// On a paced or limited link the transfer time depends on the other traffic, so its own past says little.
	isOverdue := estimate.ReceiveLimit == 0 && c.sizeMax > 0 && c.source.meter.IsOverdue(now, c.transfer, estimate.RTT)
	return c.bytesSeen == seen || isOverdue
}

const (
	// depthMax is the upper bound of ReadAheadDepth.
	depthMax = 16
	// blockTime is the transfer time of a block at 1 Gbit/s.
	blockTime = 8400 * time.Microsecond
	// unknownRTT is the round-trip time assumed for a node that is disconnected or has not been measured.
	unknownRTT = 10 * time.Second
	// slowdownMax bounds the factor by which a low rate raises the cost of a source, since a peer may announce any.
	slowdownMax = 1000
)

// sourceKey identifies a sourceStats. Repairs have their own, because they yield to other traffic at the source, so
// that their rate is not the one that a client would get.
type sourceKey struct {
	node     rt.NodeID
	isRepair bool
}

// sourceStats holds the transfer statistics of a node from which this node reads blocks. It is guarded by
// Links.lock.
type sourceStats struct {
	inFlight       int // blocks
	meter          link.Meter
	received       atomic.Int64  // block bytes received over all calls; accessed without the lock
	stripedRepairs *rt.Semaphore // see admitStripedRepair
}

// sourceStatsFor returns the statistics of a node, creating them if necessary. The caller must hold l.lock.
func (l *Links) sourceStatsFor(key sourceKey) *sourceStats {
	r := l.sources[key]
	if r == nil {
		r = &sourceStats{stripedRepairs: rt.NewSemaphore(l.Env, stripedRepairsMax)}
		l.sources[key] = r
	}
	return r
}

// orderForRead sorts a block's replicas by read preference: this node, then its zone, then by rtt * (1 +
// blocks in flight), and disconnected nodes last. Equidistant replicas thus share the load, and nearer ones
// receive more of it.
//
// A replica that is 2n times slower than the fastest counts as n times as far, for whole n. Smaller differences are
// noise, and so are those above slowRate. An unknown rate counts as that, so that the replica gets measured.
func (l *Links) orderForRead(replicas []rt.NodeID) []rt.NodeID {
	nodes := l.Topology.Nearest(replicas)
	cost, rates := map[rt.NodeID]time.Duration{}, map[rt.NodeID]int64{}
	now, fastest := l.Env.Now(), int64(0)
	for _, id := range nodes {
		connected := id == l.Env.Self() || l.Endpoint.Connected(id)
		if connected && l.Topology.SameZone(id) {
			continue
		}
		estimate := l.Endpoint.Estimate(id)
		rtt := estimate.RTT
		if !rtt.IsKnown() || !connected {
			rtt.Mean = unknownRTT
		}
		l.lock.Lock()
		source := l.sourceStatsFor(sourceKey{node: id})
		cost[id] = rtt.Mean * time.Duration(1+source.inFlight)
		rates[id] = link.LowerLimit(link.LowerLimit(source.meter.RecentRate(now), estimate.ReceiveLimit), slowRate)
		l.lock.Unlock()
		fastest = max(fastest, rates[id])
	}

	for id, rate := range rates {
		cost[id] *= time.Duration(min(max(fastest/rate/2, 1), slowdownMax))
	}
	slices.SortStableFunc(nodes, func(a, b rt.NodeID) int { return cmp.Compare(cost[a], cost[b]) })
	return nodes
}

// beginFetch counts a block of at most sizeMax bytes as in flight from a node. It reports whether the link is fast and
// already busy, so that stripes would not help.
func (l *Links) beginFetch(c *fetchCall, sizeMax int) (isBusy bool) {
	now, meter := l.Env.Now(), &c.source.meter
	l.lock.Lock()
	defer l.lock.Unlock()
	isBusy = meter.RecentRate(now) >= slowRate && meter.InFlight() > stripedBytesMax
	c.transfer, c.sizeMax = meter.Begin(now, int64(sizeMax)), sizeMax
	c.receivedBefore = c.source.received.Load()
	return isBusy
}

// endFetch ends a fetch that delivered size bytes, or 0 if it failed, and updates the node's rate.
func (l *Links) endFetch(c *fetchCall, size int) {
	rtt := l.Endpoint.Estimate(c.from).RTT
	now, meter := l.Env.Now(), &c.source.meter
	l.lock.Lock()
	defer l.lock.Unlock()

	// Small blocks measure the latency rather than the rate.
	if size > 0 && c.sizeMax > smallBlockMax {
		// A fragment or a compressed block is smaller than expected, and so are probably the others in flight.
		meter.Sample(now, c.transfer, meter.MeanInFlight(now, c.transfer)*int64(size)/int64(c.sizeMax), rtt)
	}
	meter.Resize(now, &c.transfer, 0)
}

// repairLoad returns the number of blocks that repairs are fetching from a node.
func (l *Links) repairLoad(id rt.NodeID) int {
	l.lock.Lock()
	defer l.lock.Unlock()
	return l.sourceStatsFor(sourceKey{node: id, isRepair: true}).inFlight
}

// recentRate returns the measured rate of the source of a fetch, or 0.
func (l *Links) recentRate(c *fetchCall) int64 {
	now := l.Env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	return c.source.meter.RecentRate(now)
}

// ReadAheadDepth returns how many blocks must be in flight to sustain 1 Gbit/s from the nearest replica of
// h or, for an erasure-coded block, from the k nearest. The result is in [2, 16].
func (l *Links) ReadAheadDepth(h local.Hash, opts ReadOptions) int {
	view, err := l.Topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return 2
	}
	replicas := l.Topology.Nearest(view.Targets())
	nearest := replicas[0]
	if k := dataFragmentsIn(view); opts.Coded && k > 0 {
		nearest = replicas[min(k, len(replicas))-1]
	}
	if l.Topology.SameZone(nearest) {
		return 2
	}
	rtt := l.Endpoint.Estimate(nearest).RTT
	depth := min(max(2, 1+int(rtt.Least/blockTime)), depthMax)
	if opts.Coded {
		depth -= depth % 2 // two other zones share the fetches, and an odd one would delay the first block
	}
	return depth
}

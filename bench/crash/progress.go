package crash

import (
	"slices"
	"sync"
	"time"
)

// successTracker tracks successful operations: their latencies, and the longest periods without a successful read
// or write.
type successTracker struct {
	mu         sync.Mutex
	last       map[bool]time.Time // time of the last success; the key is true for writes
	stall      map[bool]time.Duration
	latencies  []time.Duration // one per successful operation
	maxLatency time.Duration   // highest value in latencies
	slowestOp  string          // description of the operation that took maxLatency
}

func newSuccessTracker() *successTracker {
	now := time.Now()
	return &successTracker{last: map[bool]time.Time{true: now, false: now},
		stall: map[bool]time.Duration{}}
}

// recordSuccess records a successful operation, and its duration.
func (p *successTracker) recordSuccess(writes bool, took time.Duration, what string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.stall[writes] = max(p.stall[writes], now.Sub(p.last[writes]))
	p.latencies = append(p.latencies, took)
	if took > p.maxLatency {
		p.maxLatency, p.slowestOp = took, what
	}
	p.last[writes] = now
}

// longestStalls returns the longest periods so far without a successful read and without a successful write.
func (p *successTracker) longestStalls() (reads, writes time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	return max(p.stall[false], now.Sub(p.last[false])), max(p.stall[true], now.Sub(p.last[true]))
}

// latency returns the median, p99 and maximum latency of the successful operations so far.
func (p *successTracker) latency() LatencySummary {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := len(p.latencies)
	if n == 0 {
		return LatencySummary{}
	}
	slices.Sort(p.latencies)
	return LatencySummary{Median: p.latencies[n/2], P99: p.latencies[n*99/100], Max: p.maxLatency, Slowest: p.slowestOp}
}

// outageLog records the node that is currently down and the sequence of nodes that have been down.
type outageLog struct {
	mu      sync.Mutex
	all     []int
	current int // -1 if all nodes are up
	// essential lists the nodes whose outage affects all others. It must be set before the load starts.
	essential []int
}

func (d *outageLog) markDown(node int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.all, d.current = append(d.all, node), node
}

func (d *outageLog) markUp() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.current = -1
}

// downNode returns the node that is down, -1 for none.
func (d *outageLog) downNode() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.current
}

// completedCount returns the number of outages that have ended.
func (d *outageLog) completedCount() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current >= 0 {
		return len(d.all) - 1
	}
	return len(d.all)
}

// stayedUp reports whether a node and the essential nodes have been up continuously since completedCount
// returned before.
func (d *outageLog) stayedUp(node, before int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !slices.ContainsFunc(d.all[before:], func(down int) bool {
		return down == node || slices.Contains(d.essential, down)
	})
}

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
	return &successTracker{
		last:  map[bool]time.Time{true: now, false: now},
		stall: map[bool]time.Duration{},
	}
}

// recordSuccess records a successful operation, and its duration.
func (t *successTracker) recordSuccess(writes bool, took time.Duration, what string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.stall[writes] = max(t.stall[writes], now.Sub(t.last[writes]))
	t.latencies = append(t.latencies, took)
	if took > t.maxLatency {
		t.maxLatency, t.slowestOp = took, what
	}
	t.last[writes] = now
}

// longestStalls returns the longest periods so far without a successful read and without a successful write.
func (t *successTracker) longestStalls() (reads, writes time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	return max(t.stall[false], now.Sub(t.last[false])), max(t.stall[true], now.Sub(t.last[true]))
}

// latency returns the median, p99 and maximum latency of the successful operations so far.
func (t *successTracker) latency() LatencySummary {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := len(t.latencies)
	if n == 0 {
		return LatencySummary{}
	}
	slices.Sort(t.latencies)
	return LatencySummary{Median: t.latencies[n/2], P99: t.latencies[n*99/100], Max: t.maxLatency, Slowest: t.slowestOp}
}

// outageLog records the node that is currently down and the sequence of nodes that have been down.
type outageLog struct {
	mu      sync.Mutex
	all     []int
	current int // -1 if all nodes are up
	// essential lists the nodes whose outage affects all others. It must be set before the load starts.
	essential []int
}

func (l *outageLog) markDown(node int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all, l.current = append(l.all, node), node
}

func (l *outageLog) markUp() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current = -1
}

// downNode returns the node that is down, -1 for none.
func (l *outageLog) downNode() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current
}

// completedCount returns the number of outages that have ended.
func (l *outageLog) completedCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current >= 0 {
		return len(l.all) - 1
	}
	return len(l.all)
}

// stayedUp reports whether a node and the essential nodes have been up continuously since completedCount
// returned before.
func (l *outageLog) stayedUp(node, before int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !slices.ContainsFunc(l.all[before:], func(down int) bool {
		return down == node || slices.Contains(l.essential, down)
	})
}

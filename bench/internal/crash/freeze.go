package crash

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"granary/bench/internal/harness"
)

// LatencySummary summarizes the latency of successful operations through nodes that stayed up.
type LatencySummary struct {
	Median, P99, Max time.Duration
	Slowest          string // the operation that took Max
}

// String formats the latencies in milliseconds.
func (l LatencySummary) String() string {
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	return fmt.Sprintf("median %.1f ms, 99%% within %.0f ms, all within %.0f ms (%s)", ms(l.Median),
		ms(l.P99), ms(l.Max), l.Slowest)
}

// FreezeNode suspends a node with SIGSTOP while clients use the others. A frozen node accepts connections but
// never responds. Freeze resumes it after d and waits until it is ready. It returns the latency through the
// other nodes during a period of length d before the freeze, and during the freeze.
func (l *Load) FreezeNode(ctx context.Context, node int, d time.Duration) (before, meanwhile LatencySummary,
	err error) {
	n := l.cluster.Nodes[node]
	l.avoidDown.Store(true)
	defer l.avoidDown.Store(false)
	calm := newSuccessTracker()
	l.progress.Store(calm)
	if err := harness.Sleep(ctx, d); err != nil {
		return before, meanwhile, err
	}
	frozen := newSuccessTracker()
	l.outages.markDown(node)
	defer l.outages.markUp()
	l.progress.Store(frozen)
	if err := n.Signal(syscall.SIGSTOP); err != nil {
		return before, meanwhile, err
	}
	err = harness.Sleep(ctx, d)
	before, meanwhile = calm.latency(), frozen.latency()
	if e := n.Signal(syscall.SIGCONT); err == nil {
		err = e
	}
	if err != nil {
		return before, meanwhile, err
	}
	return before, meanwhile, n.WaitReady(ctx)
}

// freezeDuration is how long a node stays frozen. frozenLatencyMax is the highest acceptable latency through
// the other nodes during the freeze: half the latency of a request that waits for the frozen node.
const (
	freezeDuration   = 6 * time.Second
	frozenLatencyMax = 5 * time.Second
)

// CheckFrozenNodes freezes each node of a cluster in turn. All operations through the other nodes must succeed
// without waiting for a timeout.
func CheckFrozenNodes(ctx context.Context, o Options) error {
	c, l, err := o.startLoadedCluster(ctx, "frozen")
	if err != nil {
		return err
	}
	defer c.Close()
	stop := l.Start(ctx)
	defer stop()
	for i, n := range c.Nodes {
		before, meanwhile, err := l.FreezeNode(ctx, i, freezeDuration)
		if err != nil {
			return err
		}
		o.Logf("%s is frozen for %v: before, %v; meanwhile, %v", n.Name, freezeDuration, before, meanwhile)
		if meanwhile.Max > frozenLatencyMax {
			return fmt.Errorf("an operation through another node took %v, want at most %v", meanwhile.Max,
				frozenLatencyMax)
		}
	}
	stop()
	if n, first := l.Failures(); n > 0 {
		return fmt.Errorf("%d operations through other nodes failed, the first: %w", n, first)
	}
	if err := l.Verify(ctx); err != nil {
		return err
	}
	return c.Stop(ctx)
}

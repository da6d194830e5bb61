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

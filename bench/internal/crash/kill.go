package crash

import (
	"context"
	"fmt"
	"time"

	"granary/bench/internal/harness"
)

// KillPlan describes how to kill a node.
type KillPlan struct {
	Node int
	// Point is the failpoint at which the node kills itself. The zero Point means an immediate SIGKILL.
	Point Failpoint
	// MustReach makes it an error if the running node does not reach Point.
	MustReach bool
	// AtStart kills the node with SIGKILL and arms Point for its next startup.
	AtStart bool
	// DownFor is how long the node stays down. UpFor is how long Load.KillAndRestart waits after the restart.
	DownFor, UpFor time.Duration
	// AfterRestart, if not nil, is called once the node is ready. The outage lasts until it returns.
	AfterRestart func()
}

// KillResult describes a completed kill and restart.
type KillResult struct {
	Node  string
	Cause string        // "SIGKILL", or the name of the failpoint
	Check time.Duration // duration of granary check
	Ready time.Duration // from the start of the process until it was ready
	// ReadStall and WriteStall are the longest periods since the kill without a successful read or write
	// through any node.
	ReadStall, WriteStall time.Duration
}

// failpointTimeout is how long a node may take to reach a failpoint before it is killed with SIGKILL instead.
const failpointTimeout = 5 * time.Second

// KillAndRestart kills a node as planned, checks its data with granary check, and starts it again.
func (l *Load) KillAndRestart(ctx context.Context, k KillPlan) (KillResult, error) {
	n := l.cluster.Nodes[k.Node]
	d := KillResult{Node: n.Name, Cause: "SIGKILL"}
	p := newSuccessTracker()
	l.progress.Store(p)
	l.outages.markDown(k.Node)
	defer l.outages.markUp()
	if k.Point != (Failpoint{}) && !k.AtStart {
		if err := k.Point.arm(n, true); err != nil {
			return d, err
		}
		if n.WaitExit(ctx, failpointTimeout) || (k.MustReach && n.WaitExit(ctx, time.Minute)) {
			d.Cause = k.Point.String()
		} else if k.MustReach {
			return d, fmt.Errorf("%s did not reach the failpoint %s", n.Name, k.Point)
		}
	}
	if err := n.Kill(ctx); err != nil {
		return d, err
	}
	if k.Point != (Failpoint{}) && k.AtStart {
		died, err := l.killDuringStartup(ctx, k)
		if err != nil {
			return d, err
		}
		if died {
			d.Cause = k.Point.String() + ", at the start"
		}
	}
	if err := harness.Sleep(ctx, k.DownFor); err != nil {
		return d, err
	}
	began := time.Now()
	if out, err := n.RunCommand(ctx, "check", "--blocks"); err != nil {
		return d, fmt.Errorf("after %s of %s: %w\n%s", d.Cause, n.Name, err, out)
	}
	d.Check = time.Since(began)
	var err error
	if d.Ready, err = n.Restart(ctx); err != nil {
		return d, fmt.Errorf("after %s: %w", d.Cause, err)
	}
	if k.AfterRestart != nil {
		k.AfterRestart()
	}
	l.outages.markUp()
	err = harness.Sleep(ctx, k.UpFor)
	d.ReadStall, d.WriteStall = p.longestStalls()
	return d, err
}

// killDuringStartup starts a node with a failpoint armed. It reports false if the node became ready without
// reaching the failpoint.
func (l *Load) killDuringStartup(ctx context.Context, k KillPlan) (died bool, err error) {
	n := l.cluster.Nodes[k.Node]
	if err := k.Point.arm(n, false); err != nil {
		return false, err
	}
	if _, err := n.Restart(ctx); err != nil {
		if n.Running() {
			return false, err
		}
		return true, nil
	}
	return false, n.Kill(ctx)
}

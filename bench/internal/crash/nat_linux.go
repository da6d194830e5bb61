package crash

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/netsim"
	"granary/netsim/wan"
)

const (
	// natKillsMax is the maximum number of random kills per cluster.
	natKillsMax = 12
	// natTimeout is the shortened idle timeout of a NAT. It expires all connections but those that carry pings.
	natTimeout = 2 * time.Second
	// recoveryTimeout limits the wait for connections and answers to settle after a fault.
	recoveryTimeout = time.Minute
	// leaseExpiry is long enough for a node without a quorum to stop serving.
	leaseExpiry = 20 * time.Second
)

// natTest is a cluster of three zones, of which the last one or two are behind NAT, with its clients.
type natTest struct {
	Options
	cluster *cluster.WANCluster
	load    *Load
	open    int // number of nodes with an open port; they come first
}

// NATFaults runs three nodes in network namespaces, first with two and then with one of them behind nftables
// masquerading. Under load, mappings expire, public addresses change and nodes are killed. Requests through the
// unaffected nodes must succeed unless the only open node is down, and no acknowledged write may be lost. After
// each fault, status and ok-to-stop must give the expected answer at every node.
//
// Errors: errors.ErrUnsupported without root or /dev/net/tun; checker violations; wrong answers.
func NATFaults(ctx context.Context, o Options) error {
	if err := wan.CheckPrivileges(); err != nil {
		return fmt.Errorf("%w: NAT needs root and /dev/net/tun: %w", errors.ErrUnsupported, err)
	}
	for _, open := range []int{1, 2} {
		o.Logf("%d of 3 zones behind NAT:", 3-open)
		if err := (&natTest{Options: o, open: open}).run(ctx); err != nil {
			return fmt.Errorf("%d zones behind NAT: %w", 3-open, err)
		}
	}
	return nil
}

func (t *natTest) run(ctx context.Context) (err error) {
	topology := netsim.UniformTopology("nat", 3, 1, netsim.Path{Delay: 12 * time.Millisecond}, netsim.Path{})
	for i := t.open; i < 3; i++ {
		topology.Zones[i].NAT = true
	}
	nodes := cluster.Options{Binary: t.Binary, Folder: filepath.Join(t.Folder, fmt.Sprint("nat", 3-t.open))}
	if t.cluster, err = cluster.StartOnWAN(ctx, nodes, t.Wan, topology); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.cluster.Close()) }()
	if t.load, err = NewLoad(ctx, t.cluster.Cluster, t.Seed, networkPace); err != nil {
		return err
	}
	if t.open == 1 {
		t.load.outages.essential = []int{0}
	}
	for _, step := range []func(context.Context) error{
		t.checkJoinReports, t.expireMappings, t.changeAddresses, t.killRelay, t.killAtRandom, t.restartAll,
	} {
		if err := step(ctx); err != nil {
			return err
		}
		if err := pollFor(ctx, func() error { return t.checkAnswers(ctx) }); err != nil {
			return err
		}
	}
	if err := t.load.Verify(ctx); err != nil {
		return err
	}
	t.Logf("  verified: %s", t.load.Summary())
	if n, first := t.load.Failures(); n > 0 {
		return fmt.Errorf("no data was lost, but %d operations through unaffected nodes failed, the first %w", n, first)
	}
	return t.cluster.Stop(ctx)
}

func pollFor(ctx context.Context, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	return cluster.Poll(ctx, 500*time.Millisecond, f)
}

// checkJoinReports checks that each join has printed the true state of its node's port.
func (t *natTest) checkJoinReports(ctx context.Context) error {
	return pollFor(ctx, func() error {
		for i := 1; i < 3; i++ {
			want := "connected to this node"
			if i >= t.open {
				want = "cannot connect to this node"
			}
			if log, err := os.ReadFile(t.cluster.Nodes[i].LogFile); !strings.Contains(string(log), want) {
				return errors.Join(fmt.Errorf("the join of %s did not print %q", t.cluster.Nodes[i].Name, want), err)
			}
		}
		return nil
	})
}

// askJSON runs a command with --json. It ignores the exit status, since a refused stop is an error.
func askJSON[T any](ctx context.Context, n *cluster.Node, args ...string) (answer T, err error) {
	out, failure := n.RunCommand(ctx, append(args, "--json")...)
	if err := json.NewDecoder(strings.NewReader(out)).Decode(&answer); err != nil {
		return answer, errors.Join(failure, err)
	}
	return answer, nil
}

// checkAnswers checks that every node reports the closed ports, and that only a sole open node is needed.
func (t *natTest) checkAnswers(ctx context.Context) error {
	want := "any zone"
	if t.open == 1 {
		want = "nothing; without node " + t.cluster.Nodes[0].Name + ", everything stops"
	}
	for _, asked := range t.cluster.Nodes {
		s, err := askJSON[statusapi.Status](ctx, asked, "status")
		if err != nil {
			return err
		}
		warned := strings.Contains(s.Warnings.String(), "single point")
		if s.FaultTolerance == nil || s.FaultTolerance.Text != want || warned != (t.open == 1) {
			return fmt.Errorf("status at %s: %+v and %q, want %q", asked.Name, s.FaultTolerance, s.Warnings, want)
		}
		for i, n := range t.cluster.Nodes {
			check, err := askJSON[diagnosis.StopCheck](ctx, asked, "node", "ok-to-stop", n.Name, "--dry-run")
			if err != nil {
				return err
			}
			closed := slices.ContainsFunc(s.Nodes, func(o diagnosis.Node) bool {
				return o.Name == n.Name &&
					o.NoOpenPort
			})
			if check.OKToStop != (i > 0 || t.open > 1) || closed != (i >= t.open) {
				return fmt.Errorf("%s about %s: ok-to-stop %+v, no open port: %t", asked.Name, n.Name, check, closed)
			}
		}
	}
	return nil
}

// underFault runs the load, calls inject, and waits until all nodes are connected and serve requests again. Only
// requests through the victim may fail meanwhile. It prints the time from the end of inject to the recovery.
func (t *natTest) underFault(ctx context.Context, victim int, name string, inject func() error) error {
	defer t.load.Start(ctx)()
	t.load.outages.markDown(victim)
	defer t.load.outages.markUp()
	if err := inject(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	began := time.Now()
	if err := t.awaitRecovery(ctx); err != nil {
		return fmt.Errorf("after %s: %w", name, err)
	}
	t.Logf("  %s at %s: recovered after %.1f s", name, t.cluster.Nodes[victim].Name, time.Since(began).Seconds())
	t.load.outages.markUp()
	return harness.Sleep(ctx, 2*time.Second)
}

// awaitRecovery waits until a write succeeds through each node, and all nodes are connected.
func (t *natTest) awaitRecovery(ctx context.Context) error {
	for i := range t.cluster.Nodes {
		if err := pollFor(ctx, func() error { return t.putThrough(ctx, i) }); err != nil {
			return err
		}
	}
	return t.cluster.WaitConnected(ctx)
}

// putThrough writes an object of one block through a node, and records it in the history.
func (t *natTest) putThrough(ctx context.Context, node int) error {
	return t.load.newWorker(2*workers+node).put(ctx, node, keyName(node), 100<<10)
}

// expireMappings lets the last zone's NAT forget the connections that are idle during a pause of the load.
func (t *natTest) expireMappings(ctx context.Context) error {
	zone := t.cluster.Nodes[2].Zone
	if err := t.cluster.Network.SetNATTimeout(zone, natTimeout); err != nil {
		return err
	}
	t.load.outages.markDown(2)
	stop := t.load.Start(ctx) // a mapping gets the new timeout with its next packet
	err := harness.Sleep(ctx, 3*time.Second)
	if stop(); err != nil {
		return err
	}
	if err := harness.Sleep(ctx, 2*natTimeout); err != nil {
		return err
	}
	return t.underFault(ctx, 2, "expired mappings", func() error {
		if err := t.cluster.Network.SetNATTimeout(zone, time.Hour); err != nil {
			return err
		}
		return harness.Sleep(ctx, detectionTime)
	})
}

func (t *natTest) changeAddresses(ctx context.Context) error {
	for i := t.open; i < 3; i++ {
		err := t.underFault(ctx, i, "new public address", func() error {
			return t.cluster.Network.ChangePublicAddress(t.cluster.Nodes[i].Zone)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// killRelay kills the first open node, and checks that the others behave as ok-to-stop has predicted.
func (t *natTest) killRelay(ctx context.Context) error {
	relay := t.cluster.Nodes[0]
	return t.underFault(ctx, 0, "restart after SIGKILL", func() error {
		if err := errors.Join(relay.Kill(ctx), harness.Sleep(ctx, leaseExpiry)); err != nil {
			return err
		}
		for i := 1; i < 3; i++ {
			s, err := askJSON[statusapi.Status](ctx, t.cluster.Nodes[i], "status")
			if err != nil {
				return err
			}
			if err := t.putThrough(ctx, i); (err != nil) != (t.open == 1) || s.FaultTolerance.Stopped != (err != nil) {
				return fmt.Errorf("through %s: write error %v, status %+v", t.cluster.Nodes[i].Name, err,
					s.FaultTolerance)
			}
		}
		return relay.Start()
	})
}

// killAtRandom kills nodes in quick succession, as RunKillRounds does.
func (t *natTest) killAtRandom(ctx context.Context) error {
	defer t.load.Start(ctx)()
	random, points := rand.New(rand.NewPCG(t.Seed, uint64(t.open))), HasFailpoints(t.cluster.Nodes[0])
	var kills [3]int
	for range min(t.Kills, natKillsMax) {
		plan := t.load.randomKill(random, points)
		essential := slices.Contains(t.load.outages.essential, plan.Node)
		if kills[plan.Node]++; essential {
			plan.AfterRestart = t.awaitRecovery
		}
		if _, err := t.load.KillAndRestart(ctx, plan); err != nil {
			return err
		}
	}
	t.Logf("  kills of each node: %v", kills)
	return nil
}

// restartAll runs a rolling restart from the first node, which is restarted last. It must be refused at that point
// if the node is the only open one.
func (t *natTest) restartAll(ctx context.Context) error {
	out, err := t.cluster.Nodes[0].RunCommand(ctx, "node", "restart", "--rolling", "--wait", "1m")
	refused := err != nil && strings.Contains(err.Error(), "2 of 3") && strings.Contains(err.Error(), "no open port")
	if (t.open == 1 && !refused) || (t.open > 1 && err != nil) {
		return errors.Join(fmt.Errorf("the rolling restart printed %q", out), err)
	}
	t.Logf("  rolling restart: %d of 3 nodes", strings.Count(out, "restarted"))
	return nil
}

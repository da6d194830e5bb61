package crash

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/netsim"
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
	*proctest.T
	cluster *cluster.WANCluster
	load    *Load
	open    int // number of nodes with an open port; they come first
}

// TestNAT runs three nodes in network namespaces, first with two and then with one of them behind nftables
// masquerading. Under load, mappings expire, public addresses change and nodes are killed. Requests through the
// unaffected nodes must succeed unless the only open node is down, and no acknowledged write may be lost. After
// each fault, status and ok-to-stop must give the expected answer at every node.
func TestNAT(test *testing.T) {
	t := proctest.Start(test)
	for _, open := range []int{1, 2} {
		t.Run(fmt.Sprint(3-open, " behind NAT"), func(t *proctest.T) { (&natTest{T: t, open: open}).run() })
	}
}

func (t *natTest) run() {
	topology := netsim.UniformTopology("nat", 3, 1, netsim.Path{Delay: 12 * time.Millisecond}, netsim.Path{})
	for i := t.open; i < 3; i++ {
		topology.Zones[i].NAT = true
	}
	t.cluster = startOnWAN(t.T, topology)
	t.load = t.Get(NewLoad(t.Context(), t.cluster.Cluster, t.Seed, networkPace))
	if t.open == 1 {
		t.load.outages.essential = []int{0}
	}
	for _, step := range []func(){
		t.checkJoinReports, t.expireMappings, t.changeAddresses, t.killRelay, t.killAtRandom, t.restartAll,
	} {
		step()
		t.Eventually(recoveryTimeout, func() error { return t.checkAnswers(t.Context()) })
	}
	verifyAndStop(t.T, t.load)
}

// checkJoinReports checks that each join has printed the true state of its node's port.
func (t *natTest) checkJoinReports() {
	t.Eventually(recoveryTimeout, func() error {
		for i := 1; i < 3; i++ {
			want := "connected to this node"
			if i >= t.open {
				want = "cannot connect to this node"
			}
			if !strings.Contains(string(t.Get(os.ReadFile(t.cluster.Nodes[i].LogFile))), want) {
				return fmt.Errorf("the join of %s did not print %q", t.cluster.Nodes[i].Name, want)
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
func (t *natTest) underFault(victim int, name string, inject func()) {
	t.Logf("%s at %s", name, t.cluster.Nodes[victim].Name)
	defer t.load.Start(t.Context())()
	t.load.outages.markDown(victim)
	inject()
	began := time.Now()
	t.awaitRecovery()
	t.Logf("recovered after %.1f s", time.Since(began).Seconds())
	t.load.outages.markUp()
	t.Sleep(2 * time.Second)
}

// awaitRecovery waits until a write succeeds through each node, and all nodes are connected.
func (t *natTest) awaitRecovery() {
	for i := range t.cluster.Nodes {
		t.Eventually(recoveryTimeout, func() error { return t.putThrough(i) })
	}
	t.Must(t.cluster.WaitConnected(t.Context()))
}

// putThrough writes an object of one block through a node, and records it in the history.
func (t *natTest) putThrough(node int) error {
	return t.load.newWorker(2*workers+node).put(t.Context(), node, keyName(node), 100<<10)
}

// expireMappings lets the last zone's NAT forget the connections that are idle during a pause of the load.
func (t *natTest) expireMappings() {
	zone := t.cluster.Nodes[2].Zone
	t.Must(t.cluster.Network.SetNATTimeout(zone, natTimeout))
	t.load.outages.markDown(2)
	stop := t.load.Start(t.Context()) // a mapping gets the new timeout with its next packet
	t.Sleep(3 * time.Second)
	stop()
	t.Sleep(2 * natTimeout)
	t.underFault(2, "expired mappings", func() {
		t.Must(t.cluster.Network.SetNATTimeout(zone, time.Hour))
		t.Sleep(detectionTime)
	})
}

func (t *natTest) changeAddresses() {
	for i := t.open; i < 3; i++ {
		t.underFault(i, "new public address", func() {
			t.Must(t.cluster.Network.ChangePublicAddress(t.cluster.Nodes[i].Zone))
		})
	}
}

// killRelay kills the first open node, and checks that the others behave as ok-to-stop has predicted.
func (t *natTest) killRelay() {
	relay := t.cluster.Nodes[0]
	t.underFault(0, "restart after SIGKILL", func() {
		t.Must(relay.Kill(t.Context()))
		t.Sleep(leaseExpiry)
		for i := 1; i < 3; i++ {
			s := t.Get(askJSON[statusapi.Status](t.Context(), t.cluster.Nodes[i], "status"))
			if err := t.putThrough(i); (err != nil) != (t.open == 1) || s.FaultTolerance.Stopped != (err != nil) {
				t.Fatalf("through %s: write error %v, status %+v", t.cluster.Nodes[i].Name, err, s.FaultTolerance)
			}
		}
		t.Must(relay.Start())
	})
}

// killAtRandom kills nodes in quick succession, as TestKills does.
func (t *natTest) killAtRandom() {
	defer t.load.Start(t.Context())()
	random, points := rand.New(rand.NewPCG(t.Seed, uint64(t.open))), HasFailpoints(t.cluster.Nodes[0])
	var kills [3]int
	for range min(*faultCount, natKillsMax) {
		plan := t.load.randomKill(random, points)
		kills[plan.Node]++
		if slices.Contains(t.load.outages.essential, plan.Node) {
			plan.AfterRestart = t.awaitRecovery
		}
		t.Get(t.load.KillAndRestart(t.Context(), plan))
	}
	t.Logf("kills of each node: %v", kills)
}

// restartAll runs a rolling restart from the first node, which is restarted last. It must be refused at that point
// if the node is the only open one.
func (t *natTest) restartAll() {
	out, err := t.cluster.Nodes[0].RunCommand(t.Context(), "node", "restart", "--rolling", "--wait", "1m")
	refused := err != nil && strings.Contains(err.Error(), "2 of 3") && strings.Contains(err.Error(), "no open port")
	if (t.open == 1 && !refused) || (t.open > 1 && err != nil) {
		t.Fatalf("the rolling restart printed %q, and ended with %v", out, err)
	}
	t.Logf("rolling restart: %d of 3 nodes", strings.Count(out, "restarted"))
}

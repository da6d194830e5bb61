package crash

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/netsim"
)

// TestMTU drops the large packets that one of three nodes sends. After one failed upload, the other nodes
// must name it and refuse to stop. Once the packets pass again, they must become healthy without further requests.
func TestMTU(test *testing.T) {
	const victim = 2
	t := proctest.Start(test)
	ctx := t.Context()
	c := startOnWAN(t, netsim.UniformTopology("mtu", 3, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	load := t.Get(NewLoad(ctx, c.Cluster, t.Seed, networkPace))
	others := c.Nodes[:victim]
	limitMTU := func(mtu int) {
		for _, n := range others {
			t.Must(c.Network.LimitMTU(c.Nodes[victim].Zone, n.Zone, mtu))
		}
	}
	awaitFailing := func(name string) {
		t.Eventually(recoveryTimeout, func() error { return checkFailingNode(ctx, others, name) })
	}

	awaitFailing("")
	limitMTU(1420)
	if load.newWorker(0).put(ctx, victim, keyName(0), 300<<10) == nil {
		t.Fatal("an upload succeeded without large packets")
	}
	awaitFailing(c.Nodes[victim].Name)
	limitMTU(netsim.MTU)
	awaitFailing("")
	t.Must(c.Stop(ctx))
}

// checkFailingNode checks that the nodes report failing transfers only for the node named want, and that they are
// healthy and may stop exactly if want is empty.
func checkFailingNode(ctx context.Context, nodes []*cluster.Node, want string) error {
	for _, asked := range nodes {
		status, statusErr := askJSON[statusapi.Status](ctx, asked, "status")
		stop, stopErr := askJSON[diagnosis.StopCheck](ctx, asked, "node", "ok-to-stop", "--dry-run")
		if err := errors.Join(statusErr, stopErr); err != nil {
			return err
		}

		failing := ""
		for _, n := range status.Nodes {
			if n.TransfersFailing {
				failing += n.Name
			}
		}
		isHealthy := status.Health.State == diagnosis.Healthy
		if failing != want || isHealthy != (want == "") || stop.OKToStop != isHealthy {
			return fmt.Errorf("%s is %v with the stop check %+v, want failing transfers for %q", asked.Name,
				status.Health, stop, want)
		}
	}
	return nil
}

package crash

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/netsim"
	"granary/netsim/wan"
)

// CheckMTUBlackHole drops the large packets that one of three nodes sends. After one failed upload, the other nodes
// must name it and refuse to stop. Once the packets pass again, they must become healthy without further requests.
//
// Errors: errors.ErrUnsupported without root or /dev/net/tun; wrong answers.
func CheckMTUBlackHole(ctx context.Context, o Options) (err error) {
	if err := wan.CheckPrivileges(); err != nil {
		return fmt.Errorf("%w: dropping packets needs root and /dev/net/tun: %w", errors.ErrUnsupported, err)
	}
	topology := netsim.UniformTopology("mtu", 3, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
	nodes := cluster.Options{Binary: o.Binary, Folder: filepath.Join(o.Folder, "mtu")}
	c, err := cluster.StartOnWAN(ctx, nodes, o.Wan, topology)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	load, err := NewLoad(ctx, c.Cluster, o.Seed, networkPace)
	if err != nil {
		return err
	}

	const victim = 2
	others := c.Nodes[:victim]
	limitMTU := func(mtu int) (err error) {
		for _, n := range others {
			err = errors.Join(err, c.Network.LimitMTU(c.Nodes[victim].Zone, n.Zone, mtu))
		}
		return err
	}
	awaitFailing := func(name string) error {
		return pollFor(ctx, func() error { return checkFailingNode(ctx, others, name) })
	}

	if err := errors.Join(awaitFailing(""), limitMTU(1420)); err != nil {
		return err
	}
	if load.newWorker(0).put(ctx, victim, keyName(0), 300<<10) == nil {
		return errors.New("an upload succeeded without large packets")
	}
	if err := awaitFailing(c.Nodes[victim].Name); err != nil {
		return err
	}
	if err := errors.Join(limitMTU(netsim.MTU), awaitFailing("")); err != nil {
		return err
	}
	o.Logf("a path that dropped large packets was reported until it worked again")
	return c.Stop(ctx)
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

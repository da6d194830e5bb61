//go:build linux

package clients

import (
	"context"
	"errors"
	"time"

	"granary/bench/cluster"
	"granary/netsim"
)

// The addresses of a node within its own network namespace.
const (
	imapAddress = "127.0.0.1:1143"
	lmtpAddress = "127.0.0.1:1024"
)

// wanCluster is a cluster of three nodes in three zones, on an emulated network that can be partitioned.
type wanCluster struct{ *cluster.WANCluster }

// startWANCluster starts the network and the nodes. env is added to the environment of the nodes.
func (e *testEnv) startWANCluster(ctx context.Context, folder string, env []string) (wanCluster, error) {
	topology := netsim.UniformTopology("mail", 3, 1, netsim.Path{Delay: 2 * time.Millisecond}, netsim.Path{})
	env = append(env, "GRANARY_MAIL_IMAP_LISTEN="+imapAddress, "GRANARY_MAIL_LMTP_LISTEN="+lmtpAddress)
	nodes := cluster.Options{Binary: e.binary, Folder: folder, Env: env}
	c, err := cluster.StartOnWAN(ctx, nodes, e.wan, topology)
	return wanCluster{c}, err
}

// fault is a kind of node failure.
type fault string

const (
	noFault     fault = ""
	killed      fault = "killed"  // by SIGKILL
	partitioned fault = "cut off" // all packets to and from other zones are dropped
)

// injectFault kills a node or partitions its zone.
func (c wanCluster) injectFault(ctx context.Context, node int, f fault) error {
	if f == killed {
		return c.Nodes[node].Kill(ctx)
	}
	return c.Network.Cut(c.Nodes[node].Zone, netsim.AnyNode)
}

// healFaults restores the network, restarts killed nodes, and waits until all nodes are ready and connected.
func (c wanCluster) healFaults(ctx context.Context) error {
	err := c.Network.Heal(netsim.AnyNode, netsim.AnyNode)
	for _, n := range c.Nodes {
		if !n.Running() {
			err = errors.Join(err, n.Start())
		}
	}
	return errors.Join(err, c.WaitReady(ctx), c.WaitConnected(ctx))
}

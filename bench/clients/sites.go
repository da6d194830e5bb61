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

// sites is a cluster of three nodes at three sites, with a network between them that can be cut.
type sites struct{ *cluster.Sites }

// startSites starts the network and the nodes. env is added to the environment of the nodes.
func (s *scene) startSites(ctx context.Context, folder string, env []string) (sites, error) {
	topology := netsim.Regular("mail", 3, 1, netsim.Path{Delay: 2 * time.Millisecond}, netsim.Path{})
	env = append(env, "GRANARY_MAIL_IMAP_LISTEN="+imapAddress, "GRANARY_MAIL_LMTP_LISTEN="+lmtpAddress)
	nodes := cluster.Options{Binary: s.binary, Folder: folder, Env: env}
	c, err := cluster.OnSites(ctx, nodes, s.wan, topology)
	return sites{c}, err
}

// fault is what happens to a node.
type fault string

const (
	noFault fault = ""
	killed  fault = "killed"  // by SIGKILL
	cutOff  fault = "cut off" // every packet to and from other sites is lost
)

// inject begins a fault.
func (t sites) inject(ctx context.Context, node int, f fault) error {
	if f == killed {
		return t.Nodes[node].Kill(ctx)
	}
	return t.Network.Cut(t.Nodes[node].Zone, netsim.Any)
}

// heal ends all faults, and waits until all nodes serve.
func (t sites) heal(ctx context.Context) error {
	err := t.Network.Heal(netsim.Any, netsim.Any)
	for _, n := range t.Nodes {
		if !n.Up() {
			err = errors.Join(err, n.Start())
		}
	}
	return errors.Join(err, t.WaitReady(ctx), t.WaitConnected(ctx))
}

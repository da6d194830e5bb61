//go:build linux

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"

	"granary/netsim"
	"granary/netsim/wan"
)

// WANCluster is a cluster on a network emulated by netsim/wan. Each node has its own loopback interface, so
// all nodes can listen on the same addresses.
type WANCluster struct {
	*Cluster
	Network *wan.Network

	stop context.CancelCauseFunc // stops the network's control socket
}

// networkCount is used to give each network of this process a unique name.
var networkCount atomic.Int64

// StartOnWAN starts an emulated network and a granary node for each node of the topology. wanBinary is the
// path of the netsim/cmd/wan binary. It requires root.
func StartOnWAN(ctx context.Context, o Options, wanBinary string, t netsim.Topology) (*WANCluster, error) {
	network, err := wan.StartNetwork(t, wan.Options{})
	if err != nil {
		return nil, err
	}
	name := fmt.Sprint("sites-", os.Getpid(), "-", networkCount.Add(1))
	serving, stop := context.WithCancelCause(ctx)
	go func() { stop(wan.ServeControl(serving, name, network)) }()
	var c *Cluster
	err = Poll(serving, pollInterval, func() error { _, err := wan.Connect(name); return err })
	if err == nil {
		c, err = StartFromSpecs(ctx, o, wanSpecs(wanBinary, name, network.Nodes()))
	}
	if err != nil {
		stop(nil)
		return nil, errors.Join(err, network.Close())
	}
	s := &WANCluster{Cluster: c, Network: network, stop: stop}
	c.dial = s.Dial
	return s, nil
}

// Dial connects to an address from inside a node's network namespace, so it reaches the node even while its
// zone is partitioned.
func (w *WANCluster) Dial(node int, address string) (conn net.Conn, err error) {
	err = w.Network.RunInNamespace(w.Nodes[node].Name, func() (err error) {
		conn, err = net.Dial("tcp", address)
		return err
	})
	return conn, err
}

// Close kills the nodes and ends the network.
func (w *WANCluster) Close() error {
	err := w.Cluster.Close()
	w.stop(nil)
	return errors.Join(err, w.Network.Close())
}

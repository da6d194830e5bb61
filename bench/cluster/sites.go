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

// Sites is a cluster on a network of netsim/wan. Each node has a loopback of its own, so all may listen at
// the same addresses.
type Sites struct {
	*Cluster
	Network *wan.Network

	stop context.CancelCauseFunc // of the network's control socket
}

// networks counts the networks of this process, whose names must differ.
var networks atomic.Int64

// OnSites starts a network, and a node at each of its places. wanBinary is the path of netsim/cmd/wan. It
// needs root.
func OnSites(ctx context.Context, o Options, wanBinary string, t netsim.Topology) (*Sites, error) {
	network, err := wan.Up(t, wan.Options{})
	if err != nil {
		return nil, err
	}
	name := fmt.Sprint("sites-", os.Getpid(), "-", networks.Add(1))
	serving, stop := context.WithCancelCause(ctx)
	go func() { stop(wan.Serve(serving, name, network)) }()
	var places []Place
	for _, p := range network.Places() {
		places = append(places, Place{Name: p.Name, Zone: p.Zone, S3: "127.0.0.1:3900",
			Peers:  net.JoinHostPort(p.Addr.String(), "3901"),
			Prefix: []string{wanBinary, "exec", "-name", name, p.Name, "--"}})
	}
	var c *Cluster
	err = Poll(serving, awaitEvery, func() error { _, err := wan.Connect(name); return err })
	if err == nil {
		c, err = At(ctx, o, places)
	}
	if err != nil {
		stop(nil)
		return nil, errors.Join(err, network.Close())
	}
	s := &Sites{Cluster: c, Network: network, stop: stop}
	c.dial = s.Dial
	return s, nil
}

// Dial connects to an address of a node from within its site, so it works while the site is cut off.
func (s *Sites) Dial(node int, address string) (conn net.Conn, err error) {
	err = s.Network.Enter(s.Nodes[node].Name, func() (err error) {
		conn, err = net.Dial("tcp", address)
		return err
	})
	return conn, err
}

// Close kills the nodes and ends the network.
func (s *Sites) Close() error {
	err := s.Cluster.Close()
	s.stop(nil)
	return errors.Join(err, s.Network.Close())
}

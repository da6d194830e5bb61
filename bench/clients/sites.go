//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/netsim"
	"granary/netsim/wan"
)

// The addresses of a node within its own network namespace.
const (
	imapAddress = "127.0.0.1:1143"
	lmtpAddress = "127.0.0.1:1024"
	s3Address   = "127.0.0.1:3900"
	peersPort   = "3901"
)

// sites is a cluster of three nodes at three sites, with a network between them that can be cut.
type sites struct {
	*cluster.Cluster
	network *wan.Network
	stop    context.CancelCauseFunc // of the network's control socket
}

// startSites starts the network and the nodes. env is added to the environment of the nodes.
func (s *scene) startSites(ctx context.Context, folder string, env []string) (*sites, error) {
	topology := netsim.Regular("mail", 3, 1, netsim.Path{Delay: 2 * time.Millisecond}, netsim.Path{})
	network, err := wan.Up(topology, wan.Options{})
	if err != nil {
		return nil, err
	}
	name := fmt.Sprint("clients", os.Getpid(), "-", filepath.Base(filepath.Dir(folder)))
	serving, stop := context.WithCancelCause(ctx)
	t := &sites{network: network, stop: stop}
	go func() { stop(wan.Serve(serving, name, network)) }()
	connect := func() error { _, err := wan.Connect(name); return err }
	if err := cluster.Poll(serving, 10*time.Millisecond, connect); err != nil {
		return nil, errors.Join(err, t.close())
	}
	var places []cluster.Place
	for _, p := range network.Places() {
		places = append(places, cluster.Place{Name: p.Name, Zone: p.Zone, S3: s3Address,
			Peers:  net.JoinHostPort(p.Addr.String(), peersPort),
			Prefix: []string{s.wan, "exec", "-name", name, p.Name, "--"}})
	}
	env = append(env, "GRANARY_MAIL_IMAP_LISTEN="+imapAddress, "GRANARY_MAIL_LMTP_LISTEN="+lmtpAddress)
	t.Cluster, err = cluster.At(ctx, cluster.Options{Binary: s.binary, Folder: folder, Env: env}, places)
	if err != nil {
		return nil, errors.Join(err, t.close())
	}
	return t, nil
}

func (t *sites) close() (err error) {
	if t.Cluster != nil {
		err = t.Close()
	}
	t.stop(nil)
	return errors.Join(err, t.network.Close())
}

// dial connects to a node from within its site, so it works while the site is cut off.
func (t *sites) dial(node int, address string) (conn net.Conn, err error) {
	err = t.network.Enter(t.Nodes[node].Name, func() (err error) {
		conn, err = net.Dial("tcp", address)
		return err
	})
	return conn, err
}

// fault is what happens to a node.
type fault string

const (
	noFault fault = ""
	killed  fault = "killed"  // by SIGKILL
	cutOff  fault = "cut off" // every packet to and from other sites is lost
)

// inject begins a fault.
func (t *sites) inject(ctx context.Context, node int, f fault) error {
	if f == killed {
		return t.Nodes[node].Kill(ctx)
	}
	return t.network.Cut(t.Nodes[node].Zone, netsim.Any)
}

// heal ends all faults, and waits until all nodes serve.
func (t *sites) heal(ctx context.Context) error {
	err := t.network.Heal(netsim.Any, netsim.Any)
	for _, n := range t.Nodes {
		if !n.Up() {
			err = errors.Join(err, n.Start())
		}
	}
	return errors.Join(err, t.WaitReady(ctx), t.WaitConnected(ctx))
}

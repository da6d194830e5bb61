package study

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"granary/bench/cluster"
	"granary/experiments/internal/realnode"
	"granary/netsim/cmd/wan/wancmd"
	"granary/sim/testbed"
)

// A study with real processes starts its own program again, as the emulator or as the node of a store.
const (
	emulatorName = "study-wan"  // of the link through which it is the emulator
	nodeVariable = "STUDY_NODE" // the environment variable with the nodeSettings
)

// nodeSettings tell a process which node it is.
type nodeSettings struct {
	realnode.Config
	System  system
	Clients string // the host:port for requests
}

// playRole does not return if this process is part of a study.
func playRole(stores map[string]testbed.OpenFunc) {
	if filepath.Base(os.Args[0]) == emulatorName {
		wancmd.Main()
		os.Exit(0)
	}
	if text := os.Getenv(nodeVariable); text != "" {
		fmt.Fprintln(os.Stderr, serveNode(text, stores))
		os.Exit(1)
	}
}

func serveNode(text string, stores map[string]testbed.OpenFunc) error {
	var n nodeSettings
	if err := json.Unmarshal([]byte(text), &n); err != nil {
		return err
	}
	open := n.System.findStore(stores)
	if open == nil {
		return fmt.Errorf("the store %q was not passed to study.Init", n.System.Type)
	}
	clients, err := net.Listen("tcp", n.Clients)
	if err != nil {
		return err
	}
	return realnode.Serve(n.Config, open, clients)
}

// nodeStartTimeout limits the time until the process of a store listens.
const nodeStartTimeout = 30 * time.Second

// startStore starts a process of the given program for each node, and waits until they accept requests.
func (p *processes) startStore(program, folder string) error {
	specs := p.emulator.Specs()
	n := nodeSettings{System: p.System}
	n.Timeout = p.Timeout.Duration
	for _, spec := range specs {
		n.Members = append(n.Members, realnode.Member{Name: spec.Name, Zone: spec.Zone, Peers: spec.Peers})
	}
	p.cluster = &cluster.Cluster{}
	for i, spec := range specs {
		node := cluster.Options{Binary: program, Folder: folder}.PrepareNode(spec)
		n.Self = i
		n.Dir, n.Clients = node.DataDir, node.S3
		text, err := json.Marshal(n)
		if err != nil {
			return err
		}
		node.Setenv(nodeVariable + "=" + string(text))
		p.cluster.Nodes = append(p.cluster.Nodes, node)
		if err := node.Start(); err != nil {
			return err
		}
	}

	ctx, cancel := context.WithTimeout(p.ctx, nodeStartTimeout)
	defer cancel()
	return cluster.Poll(ctx, 20*time.Millisecond, func() error {
		if slices.ContainsFunc(p.cluster.Nodes, func(n *cluster.Node) bool { return !n.Running() }) {
			cancel()
		}
		for i, node := range p.cluster.Nodes {
			conn, err := p.emulator.Dial(i, node.S3)
			if err != nil {
				return err
			}
			conn.Close()
		}
		return nil
	})
}

// checkStoreExits returns the last output of a store's processes that have ended by themselves.
func (p *processes) checkStoreExits() (err error) {
	for _, node := range p.cluster.Nodes {
		if node.ExitCode() >= 0 {
			err = errors.Join(err, fmt.Errorf("the node %s has ended:\n%s", node.Name, node.LogTail(60)))
		}
	}
	return err
}

//go:build linux

package mail

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"

	"granary/bench/cluster"
	"granary/bench/dovecot"
	"granary/netsim"
)

// listener is one of the ports of a node.
type listener int

const (
	imaps listener = iota
	lmtp
)

// server is a mail server of one node or more.
type server interface {
	// dial connects to the first node, or to the last one.
	dial(last bool, l listener) (net.Conn, error)
	// forget makes the first node forget what it has in memory. Its sessions must have ended.
	forget(ctx context.Context, env ...string) error
	// usage returns the CPU time of all nodes.
	usage() (cluster.Usage, error)
	// memory returns the bytes that the first node uses.
	memory(ctx context.Context) (int64, error)
	close() error
}

// start starts a setup.
func (p plan) start(ctx context.Context, setup string, d *dovecot.Server) (server, error) {
	o := cluster.Options{Binary: p.granary, Folder: filepath.Join(p.folder, setup),
		Env: []string{"GRANARY_MAIL_TLS_CERT=" + d.Cert, "GRANARY_MAIL_TLS_KEY=" + d.Key}}
	g := &granary{}
	var err error
	switch setup {
	case "dovecot":
		return dovecotServer{d}, nil
	case "one":
		if g.Cluster, _, err = cluster.Dev(ctx, o); err != nil {
			return nil, err
		}
	case "three":
		if g.Cluster, err = cluster.Three(ctx, o); err != nil {
			return nil, err
		}
	case "sites":
		topology, err := netsim.Preset("3dc-100ms")
		if err == nil {
			g.sites, err = cluster.OnSites(ctx, o, p.wan, topology)
		}
		if err != nil {
			return nil, err
		}
		g.Cluster = g.sites.Cluster
	default:
		return nil, errors.New("no such setup; there are dovecot, one, three and sites")
	}
	if err := g.serveMail(ctx, p.users()); err != nil {
		return nil, errors.Join(err, g.close())
	}
	return g, nil
}

type dovecotServer struct{ *dovecot.Server }

func (d dovecotServer) dial(_ bool, l listener) (net.Conn, error) {
	return net.Dial("tcp", []string{imaps: d.IMAPS, lmtp: d.LMTP}[l])
}

// forget does nothing: each session has a new process.
func (d dovecotServer) forget(context.Context, ...string) error { return nil }

func (d dovecotServer) usage() (cluster.Usage, error) { return cluster.FamilyUsage(d.PID()) }

func (d dovecotServer) memory(context.Context) (int64, error) {
	u, err := d.usage()
	return u.Anon, err
}

func (d dovecotServer) close() error { return nil }

// granary is a cluster whose nodes serve mail.
type granary struct {
	*cluster.Cluster
	sites     *cluster.Sites // nil: all nodes are on loopback
	addresses [][]string     // by node and listener
}

// serveMail restarts each node with listeners for mail, and adds users.
func (g *granary) serveMail(ctx context.Context, users map[string]string) error {
	if err := g.WaitStable(ctx); err != nil {
		return err
	}
	for _, n := range g.Nodes {
		ports, err := cluster.FreePorts(2)
		if err != nil {
			return err
		}
		g.addresses = append(g.addresses, ports)
		if err := g.restart(ctx, n, "GRANARY_MAIL_IMAPS_LISTEN="+ports[imaps],
			"GRANARY_MAIL_LMTP_LISTEN="+ports[lmtp]); err != nil {
			return err
		}
	}
	for _, user := range slices.Sorted(maps.Keys(users)) {
		if err := g.Nodes[0].AddMailUser(ctx, user, users[user]); err != nil {
			return err
		}
	}
	return nil
}

func (g *granary) restart(ctx context.Context, n *cluster.Node, env ...string) error {
	for _, setting := range env {
		n.Setenv(setting)
	}
	if err := n.Stop(ctx); err != nil {
		return err
	}
	if _, err := n.Restart(ctx); err != nil {
		return err
	}
	return g.WaitConnected(ctx)
}

func (g *granary) dial(last bool, l listener) (net.Conn, error) {
	node := 0
	if last {
		node = len(g.Nodes) - 1
	}
	if g.sites != nil {
		return g.sites.Dial(node, g.addresses[node][l])
	}
	return net.Dial("tcp", g.addresses[node][l])
}

func (g *granary) forget(ctx context.Context, env ...string) error {
	return g.restart(ctx, g.Nodes[0], env...)
}

func (g *granary) usage() (cluster.Usage, error) { return g.Usage() }

// eagerGC makes a node collect its garbage all the time. Else new connections would fill the memory that
// logins have left, and seem to cost nothing.
const eagerGC = "GOGC=1"

// memory returns heap and stacks after the next collections. Each request for metrics makes some garbage.
func (g *granary) memory(ctx context.Context) (used int64, err error) {
	const collections = "go_gc_duration_seconds_count"
	n := g.Nodes[0]
	before, err := n.Count(ctx, collections)
	for now, asked := before, 0; err == nil && now < before+3; asked++ {
		if asked == 1000 {
			return 0, fmt.Errorf("%s collects no garbage", n.Name)
		}
		now, err = n.Count(ctx, collections)
	}
	if err != nil {
		return 0, err
	}
	return n.Count(ctx, "go_memstats_heap_inuse_bytes", "go_memstats_stack_inuse_bytes")
}

func (g *granary) close() error {
	if g.sites != nil {
		return g.sites.Close()
	}
	return g.Close()
}

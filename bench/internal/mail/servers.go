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
	"granary/bench/internal/dovecot"
	"granary/netsim"
	"granary/netsim/loopback"
)

// protocol identifies a mail protocol port of a node.
type protocol int

const (
	imaps protocol = iota
	lmtp
)

// mailServer is a mail server under test, with one or more nodes.
type mailServer interface {
	// dial connects to a mail port of the first node, or of the last node if last is set.
	dial(last bool, l protocol) (net.Conn, error)
	// dropCaches discards the in-memory state of the first node. Its sessions must have ended.
	dropCaches(ctx context.Context, env ...string) error
	// usage returns the CPU time of all nodes.
	usage() (cluster.ResourceUsage, error)
	// memoryUsage returns the memory used by the first node, in bytes.
	memoryUsage(ctx context.Context) (int64, error)
	close() error
}

// startSetup starts the server for the named setup.
func (c config) startSetup(ctx context.Context, setup string, d *dovecot.Server) (mailServer, error) {
	o := cluster.Options{
		Binary: c.granary,
		Folder: filepath.Join(c.folder, setup),
		Env:    []string{"GRANARY_MAIL_TLS_CERT=" + d.Cert, "GRANARY_MAIL_TLS_KEY=" + d.Key},
	}
	g := &granaryServer{}
	var err error
	switch setup {
	case "dovecot":
		return dovecotServer{d}, nil
	case "one":
		if g.Cluster, _, err = cluster.StartDev(ctx, o); err != nil {
			return nil, err
		}
	case "three":
		if g.Cluster, err = cluster.StartThreeNodes(ctx, o); err != nil {
			return nil, err
		}
	case "sites":
		topology, err := netsim.Preset("3dc-100ms")
		if err == nil {
			g.sites, err = cluster.StartOnWAN(ctx, o, c.wan, topology)
		}
		if err != nil {
			return nil, err
		}
		g.Cluster = g.sites.Cluster
	default:
		return nil, errors.New("unknown setup: want dovecot, one, three or sites")
	}
	if err := g.enableMail(ctx, c.userPasswords()); err != nil {
		return nil, errors.Join(err, g.close())
	}
	return g, nil
}

type dovecotServer struct{ *dovecot.Server }

func (d dovecotServer) dial(_ bool, l protocol) (net.Conn, error) {
	return net.Dial("tcp", []string{imaps: d.IMAPS, lmtp: d.LMTP}[l])
}

// dropCaches is a no-op, because Dovecot starts a new process for each session.
func (d dovecotServer) dropCaches(context.Context, ...string) error { return nil }

func (d dovecotServer) usage() (cluster.ResourceUsage, error) {
	return cluster.UsageWithChildren(d.PID())
}

func (d dovecotServer) memoryUsage(context.Context) (int64, error) {
	u, err := d.usage()
	return u.Anon, err
}

func (d dovecotServer) close() error { return nil }

// granaryServer is a cluster whose nodes serve mail.
type granaryServer struct {
	*cluster.Cluster
	sites     *cluster.WANCluster // nil if all nodes are on loopback
	addresses [][]string          // by node and listener
}

// enableMail restarts each node with listeners for mail, and adds users.
func (g *granaryServer) enableMail(ctx context.Context, users map[string]string) error {
	if err := g.WaitLayoutStable(ctx); err != nil {
		return err
	}
	for _, n := range g.Nodes {
		ports, err := loopback.Reserve(2)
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

func (g *granaryServer) restart(ctx context.Context, n *cluster.Node, env ...string) error {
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

func (g *granaryServer) dial(last bool, l protocol) (net.Conn, error) {
	node := 0
	if last {
		node = len(g.Nodes) - 1
	}
	if g.sites != nil {
		return g.sites.Dial(node, g.addresses[node][l])
	}
	return net.Dial("tcp", g.addresses[node][l])
}

func (g *granaryServer) dropCaches(ctx context.Context, env ...string) error {
	return g.restart(ctx, g.Nodes[0], env...)
}

func (g *granaryServer) usage() (cluster.ResourceUsage, error) { return g.Usage() }

// eagerGC makes a node collect garbage continuously. Otherwise new connections would reuse the memory freed
// after logins and appear to cost nothing.
const eagerGC = "GOGC=1"

// memoryUsage returns the heap and stack size after a few more garbage collections, which the metrics requests
// themselves trigger.
func (g *granaryServer) memoryUsage(ctx context.Context) (used int64, err error) {
	const collections = "go_gc_duration_seconds_count"
	n := g.Nodes[0]
	before, err := n.SumCounters(ctx, collections)
	for now, asked := before, 0; err == nil && now < before+3; asked++ {
		if asked == 1000 {
			return 0, fmt.Errorf("%s does not run the garbage collector", n.Name)
		}
		now, err = n.SumCounters(ctx, collections)
	}
	if err != nil {
		return 0, err
	}
	return n.SumCounters(ctx, "go_memstats_heap_inuse_bytes", "go_memstats_stack_inuse_bytes")
}

func (g *granaryServer) close() error {
	if g.sites != nil {
		return g.sites.Close()
	}
	return g.Close()
}

// Package testcluster connects simulated hosts for the tests of a single storage package. It provides the
// scheduler, the network, RPC endpoints and a static layout in which every host replicates everything. The
// test adds the stores that it needs. Tests of whole nodes use package world instead.
//
// This package is not public API, and may change at any time.
package testcluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
	simnet "granary/sim/net"
	"granary/sim/sched"
)

// Cluster is a set of simulated hosts. Its methods and those of its hosts fail the test on any error.
type Cluster struct {
	T     testing.TB
	Sched *sched.Sched
	Model *netsim.Model
	Hosts []*Host
	// View is the layout of every partition. Tests may replace it.
	View migration.View

	net       *simnet.Net
	roundTrip time.Duration
}

// FlatTopology returns a topology of n zones with one host each, and a fixed round-trip time between them.
func FlatTopology(n int, roundTrip time.Duration) netsim.Topology {
	return netsim.UniformTopology("flat", n, 1, netsim.Path{Delay: roundTrip / 2}, netsim.Path{})
}

// SchedOptions returns scheduler options in which the seed also selects how tasks are interleaved.
func SchedOptions(seed uint64, mutants ...string) sched.Options {
	return sched.Options{Seed: seed, Shuffle: seed%2 == 1, YieldPerMille: int(seed%3) * 30, Mutants: mutants}
}

// New returns a cluster with one host for each node of topo. The hosts are not booted yet. Requests are hedged
// after three times roundTrip.
func New(t testing.TB, topo netsim.Topology, roundTrip time.Duration, so sched.Options, no simnet.Options) *Cluster {
	t.Helper()
	c := &Cluster{T: t, Sched: sched.New(so), roundTrip: roundTrip}
	t.Cleanup(c.Sched.Stop)
	var err error
	c.Model, err = netsim.NewModel(topo)
	c.failOnError(err)
	c.net, err = simnet.New(c.Sched, c.Model, no)
	c.failOnError(err)
	for _, spec := range topo.Nodes {
		h := &Host{Name: spec.Name, cluster: c}
		copy(h.identity.Seed[:], h.Name)
		h.ID = simnet.NodeIDOf(h.identity)
		c.Hosts = append(c.Hosts, h)
	}
	c.View = migration.View{Layout: 1, Live: []layout.QuorumSet{layout.MajorityQuorumSet(1, c.hostIDs())}}
	return c
}

// Run advances virtual time by d.
func (c *Cluster) Run(d time.Duration) {
	c.T.Helper()
	c.failOnError(c.Sched.Run(d))
}

func (c *Cluster) failOnError(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

func (c *Cluster) hostIDs() (ids []rt.NodeID) {
	for _, h := range c.Hosts {
		ids = append(ids, h.ID)
	}
	return ids
}

// Host is one simulated machine.
type Host struct {
	Name string
	ID   rt.NodeID
	// Intercept, if not nil, is called in place of the host's RPC handlers; see rpc.Config. It must be set before Boot.
	Intercept func(ctx context.Context, from rt.NodeID, method string, handle func(context.Context) error) error

	// Boot replaces these fields.
	Env      *sched.Env
	Clock    *hlc.Clock
	Endpoint *rpc.Endpoint
	Group    *rt.Group
	Quorum   *quorum.RoundRunner
	Jobs     *job.Registry

	cluster  *Cluster
	identity rpc.Identity
	addr     string
}

// Boot starts a new process on the host and runs start in it. start must register the test's RPC handlers and
// then start the Endpoint.
func (h *Host) Boot(start func()) {
	c := h.cluster
	c.T.Helper()
	h.Env = c.Sched.NewEnv(h.ID, h.Name)
	tr, err := c.net.NewTransport(h.Env, h.Name, h.identity)
	c.failOnError(err)
	h.addr = tr.Addr()
	tr.Admit(func(rt.NodeID) bool { return true })
	h.runTask("boot", func(ctx context.Context) {
		h.Clock = hlc.New(h.Env, 0, func(context.Context, hlc.Stamp) error { return nil })
		config := rpc.DefaultConfig()
		config.Clock, config.Intercept = h.Clock, h.Intercept
		h.Endpoint = rpc.New(h.Env, tr, config)
		h.Endpoint.SetHooks(rpc.Hooks{Route: h.Route})
		h.Group = rt.NewGroup(h.Env, ctx)
		h.Quorum, h.Jobs = quorum.New(h.Env, h.Group), job.NewRegistry(h.Env)
		start()
	})
}

// Route returns the address of a peer, for rpc.Hooks.
func (h *Host) Route(id rt.NodeID) (rpc.Route, bool) {
	for _, peer := range h.cluster.Hosts {
		if peer.ID == id {
			return rpc.Route{Addr: peer.addr}, true
		}
	}
	return rpc.Route{}, false
}

// Do runs f as a task of the host and advances virtual time until it returns.
func (h *Host) Do(f func(context.Context)) {
	h.cluster.T.Helper()
	h.runTask("test", f)
}

func (h *Host) runTask(name string, f func(context.Context)) {
	h.cluster.T.Helper()
	done := false
	h.Env.Go(name, func() { f(h.Env.Background()); done = true })
	h.cluster.failOnError(h.cluster.Sched.RunUntil(time.Hour, func() bool { return done }))
}

// Crash kills the host's process and then calls cutPower, which should drop the unsynced writes of its disks.
func (h *Host) Crash(cutPower func()) {
	h.cluster.T.Helper()
	done := false
	h.cluster.Sched.After(0, func() { h.Env.Kill(); cutPower(); done = true })
	h.cluster.failOnError(h.cluster.Sched.RunUntil(time.Minute, func() bool { return done }))
}

// Topology is a host's view of the cluster. It implements the Topology interfaces of packages table, repair
// and block; a test embeds it to override single methods.
type Topology struct{ *Host }

// View returns Cluster.View, the same replica set for every partition.
func (t Topology) View(layout.Prefix) (migration.View, error) { return t.cluster.View, nil }

// GlobalView returns Cluster.View, since global tables have the same replicas as all partitions.
func (t Topology) GlobalView() (migration.View, error) { return t.cluster.View, nil }

// IsInSyncReplica implements table.Topology. It does not know which nodes are in sync, so it checks only the placement.
func (t Topology) IsInSyncReplica(id rt.NodeID, prefix layout.Prefix) bool {
	view, err := t.View(prefix)
	return err == nil && slices.Contains(view.Targets(), id)
}

// EachView calls f once, for all partitions.
func (t Topology) EachView(f func(first, last layout.Prefix, v migration.View)) {
	f(0, 0xffff, t.cluster.View)
}

// HedgeDelay returns three times the cluster's round-trip time as the wait before a request is also sent to
// another replica.
func (t Topology) HedgeDelay([]rt.NodeID) time.Duration { return 3 * t.cluster.roundTrip }

// FetchDocument has no effect, since all hosts share one view.
func (t Topology) FetchDocument(context.Context, rt.NodeID) error { return nil }

// DataHolders returns all hosts.
func (t Topology) DataHolders() []rt.NodeID { return t.cluster.hostIDs() }

// SameZone reports whether id is this host; each host is a zone.
func (t Topology) SameZone(id rt.NodeID) bool { return id == t.ID }

// Zone returns the abbreviated node ID, since each host is a zone.
func (t Topology) Zone(id rt.NodeID) layout.ZoneName { return layout.ZoneName(id.Short()) }

// Describe returns the abbreviated node ID, for messages.
func (t Topology) Describe(id rt.NodeID) string { return id.Short() }

// Nearest returns a copy of ids with this host first.
func (t Topology) Nearest(ids []rt.NodeID) []rt.NodeID {
	if i := slices.Index(ids, t.ID); i > 0 {
		return slices.Concat(ids[i:i+1], ids[:i], ids[i+1:])
	}
	return slices.Clone(ids)
}

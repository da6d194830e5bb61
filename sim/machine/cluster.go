// Package machine simulates the hardware of a cluster: machines with disks and clocks, the network between
// them, and the scheduler that runs them in virtual time. Machines can lose power, and their processes can be
// killed, paused and restarted.
//
// The package does not know which program the machines run. Package world runs granary on them, package
// testbed runs other stores, and package fault injects faults into either. It is part of the testbed's API.
//
// This package is part of granary's public API.
package machine

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"granary/core/lib/kv/memkv"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/disk"
	"granary/sim/net"
	"granary/sim/sched"
)

// Options configure the scheduler, the network and the disks of a Cluster.
type Options struct {
	Sched    sched.Options
	Net      net.Options     // start from net.DefaultOptions
	Topology netsim.Topology // one machine is created per node, except for Bystanders
	Disk     disk.Timing
	NoSync   bool // disk syncs have no effect
	// Bystanders are the names of the nodes that exist only in the network's model, as the ends of other traffic.
	Bystanders []string
}

// Cluster is a set of simulated machines. A run is determined by the seed in its options.
type Cluster struct {
	Sched    *sched.Sched
	Net      *net.Net
	Machines []*Machine // in the order of the topology
	// Env is the environment of tasks outside the cluster: clients, operators, faults.
	Env *sched.Env
}

// NewCluster creates the machines of a topology. The caller sets the Process of each machine, boots it, and
// finally closes the cluster.
//
// Errors: netsim.ErrTopology, net.ErrOptions.
func NewCluster(o Options) (*Cluster, error) {
	s := sched.New(o.Sched)
	model, err := netsim.NewModel(o.Topology)
	if err != nil {
		return nil, err
	}
	network, err := net.New(s, model, o.Net)
	if err != nil {
		return nil, err
	}
	c := &Cluster{Sched: s, Net: network, Env: s.NewEnv(rt.NodeID{}, "world")}
	for _, n := range o.Topology.Nodes {
		if slices.Contains(o.Bystanders, n.Name) {
			continue
		}
		m := &Machine{Name: n.Name, Zone: n.Zone, KV: memkv.NewDiskImage(), Disk: disk.NewImage()}
		binary.BigEndian.PutUint64(m.Identity.Seed[:], o.Sched.Seed)
		binary.BigEndian.PutUint32(m.Identity.Seed[28:], uint32(len(c.Machines)+1))
		m.ID = net.NodeIDOf(m.Identity)
		m.Disk.Timing, m.Disk.NoSync = o.Disk, o.NoSync
		c.Machines = append(c.Machines, m)
	}
	return c, nil
}

// Close ends the run and frees its resources.
func (c *Cluster) Close() { c.Sched.Stop() }

// MachineNamed returns the machine with the given name, or nil if there is none.
func (c *Cluster) MachineNamed(name string) *Machine {
	for _, m := range c.Machines {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// Do runs f as a task outside the cluster and advances the simulation until f returns, for at most limit of
// virtual time.
func (c *Cluster) Do(limit time.Duration, f func(ctx context.Context) error) error {
	done := false
	var result error
	c.Env.Go("do", func() {
		result = f(c.Env.Background())
		done = true
	})
	return errors.Join(c.Sched.RunUntil(limit, func() bool { return done }), result)
}

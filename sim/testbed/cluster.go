package testbed

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/lib/kv/memkv"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/netsim"
	"granary/sim/check"
	"granary/sim/disk"
	"granary/sim/explore"
	"granary/sim/machine"
	"granary/sim/net"
	"granary/sim/sched"
)

// DefaultTimeout is how long a client waits for a response, unless it is configured otherwise.
const DefaultTimeout = 10 * time.Second

// defaultRecovery is how long a store may take to serve requests again after the faults are healed.
const defaultRecovery = 15 * time.Second

// Settings vary the behavior of the simulated machines. With the zero value, tasks run in the order in which they
// become ready, and commits take no time.
type Settings struct {
	Shuffle       bool          `json:"shuffle,omitempty"`    // run ready tasks in random order
	YieldPerMille int           `json:"yield,omitempty"`      // see sched.Options
	Buggify       bool          `json:"buggify,omitempty"`    // enable rt.Env.Buggify
	CommitLatency time.Duration `json:"commit,omitempty"`     // duration of a commit of Node.KV
	ClockStartMax time.Duration `json:"clockstart,omitempty"` // bounds the start of each monotonic clock
}

// Config describes a Cluster.
type Config struct {
	Seed uint64
	// Topology has one machine per node. If it has no nodes, DefaultTopology is used.
	Topology netsim.Topology
	// Bystanders are the nodes of Topology that get no machine; see machine.Options.
	Bystanders []string
	Settings   Settings
	// Mutants are the deliberate bugs to enable in a build of sim/cmd/mutants.
	Mutants []string
	// Recorder, if not nil, receives the log and the messages.
	Recorder *explore.Recorder

	intercept interceptFunc // may be nil
}

// interceptFunc is called in place of the handler of each call; see rpc.Config.Intercept.
type interceptFunc func(ctx context.Context, from, to *machine.Machine, method string,
	handle func(context.Context) error) error

// DefaultTopology returns the zones a, b and c with the nodes a1, b1 and c1. A packet between two zones takes 40
// to 60 ms.
func DefaultTopology() netsim.Topology {
	between := netsim.Path{Delay: 50 * time.Millisecond, Jitter: 10 * time.Millisecond}
	return netsim.UniformTopology("three zones", 3, 1, between, netsim.Path{})
}

// OneNodePerZone returns t with only the first node of each zone.
func OneNodePerZone(t netsim.Topology) netsim.Topology {
	zones, removed := map[string]bool{}, map[string]bool{}
	for _, n := range t.Nodes {
		removed[n.Name], zones[n.Zone] = zones[n.Zone], true
	}
	t.Nodes = slices.DeleteFunc(slices.Clone(t.Nodes), func(n netsim.Node) bool { return removed[n.Name] })
	t.Links = slices.DeleteFunc(slices.Clone(t.Links),
		func(l netsim.Link) bool { return removed[l.From] || removed[l.To] })
	return t
}

func topologyOrDefault(t netsim.Topology) netsim.Topology {
	if len(t.Nodes) == 0 {
		return DefaultTopology()
	}
	return t
}

// Cluster is a set of simulated machines that run a store. Virtual time advances only inside Do, Sched.Run and
// Sched.RunUntil. Faults are injected with fault.Start, or directly with Crash, Kill, BootIfDown and Net.Model.
// A Cluster is not safe for concurrent use, except by its own tasks.
type Cluster struct {
	*machine.Cluster
	// History records the calls of Get, Put and Delete.
	History check.History
	// Timeout is how long Get, Put and Delete wait for a response. It starts as DefaultTimeout.
	Timeout time.Duration
	// ValueSize is the size in bytes to which Put pads its values.
	ValueSize int

	commitLatency time.Duration
	open          OpenFunc
	intercept     interceptFunc
	members       []rt.NodeID
	addresses     []string // of the members
	watchdog      *watchdog
	running       map[string]process // by machine
}

// process is the store of one incarnation of a machine.
type process struct {
	env   *sched.Env
	store Store
}

// NewCluster boots a store on every machine. The caller must close the cluster.
//
// Errors: netsim.ErrTopology, and the errors of open.
func NewCluster(cfg Config, open OpenFunc) (*Cluster, error) {
	s, watch := cfg.Settings, &watchdog{}
	o := machine.Options{
		Net:        net.DefaultOptions(),
		Topology:   topologyOrDefault(cfg.Topology),
		Bystanders: cfg.Bystanders,
		Disk:       disk.SSDTiming(),
		Sched: sched.Options{
			Seed:          cfg.Seed,
			Shuffle:       s.Shuffle,
			YieldPerMille: s.YieldPerMille,
			Buggify:       s.Buggify,
			ClockStartMax: s.ClockStartMax,
			Mutants:       cfg.Mutants,
			OnSwitch:      watch.noteSwitch,
		},
	}
	if cfg.Recorder != nil {
		o.Sched.Log, o.Net.Observe = cfg.Recorder.Log, cfg.Recorder.Observe
	}
	machines, err := machine.NewCluster(o)
	if err != nil {
		return nil, err
	}
	watch.start(machines.Env)
	c := &Cluster{
		Cluster:       machines,
		Timeout:       DefaultTimeout,
		commitLatency: s.CommitLatency,
		open:          open,
		intercept:     cfg.intercept,
		watchdog:      watch,
		running:       map[string]process{},
	}
	for _, m := range c.Machines {
		c.members, c.addresses = append(c.members, m.ID), append(c.addresses, c.Net.Addr(m.Name))
		m.Process = machine.Process{
			Start:    func(env *sched.Env) error { return c.startStore(m, env) },
			Stopping: func() { delete(c.running, m.Name) },
		}
		c.Boot(m)
	}
	err = c.Sched.RunUntil(time.Minute, func() bool { return len(c.running) == len(c.Machines) })
	if err = cmp.Or(err, c.Sched.Run(0)); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close stops all machines, and frees the cluster's resources.
func (c *Cluster) Close() {
	c.watchdog.stop()
	c.Cluster.Close()
}

var errDeadDisk = errors.New("the disk is dead")

// startStore opens the store of a new incarnation of m.
func (c *Cluster) startStore(m *machine.Machine, env *sched.Env) error {
	transport, err := c.Net.NewTransport(env, m.Name, m.Identity)
	if err != nil {
		return err
	}
	var intercept func(context.Context, rt.NodeID, string, func(context.Context) error) error
	if c.intercept != nil {
		intercept = func(ctx context.Context, from rt.NodeID, method string, handle func(context.Context) error) error {
			return c.intercept(ctx, c.Machines[slices.Index(c.members, from)], m, method, handle)
		}
	}
	storage := memkv.Open(env, m.KV, memkv.Options{
		Latency: func(int, int64) time.Duration { return c.commitLatency * time.Duration(max(m.Disk.Slow, 1)) },
		Sync: func() error {
			if m.Disk.Dead {
				return errDeadDisk
			}
			return m.SyncError()
		},
		OnFailure: func(error) { c.Restart(m, env) },
	})
	store, err := Host{
		Name:      m.Name,
		Zone:      m.Zone,
		Env:       env,
		Transport: transport,
		Members:   c.members,
		Addresses: c.addresses,
		KV:        storage,
		OpenDisk:  func() (block.Disk, error) { return disk.Open(env, m.Disk) },
		Fail:      c.Sched.Fail,
		intercept: intercept,
	}.Start(c.open)
	if err != nil {
		return err
	}
	c.running[m.Name] = process{env, store}
	return nil
}

// ErrDown is returned by RunOn if the node is down.
var ErrDown = errors.New("the node is down")

// RunOn runs f in a task of the named node, on behalf of a client that waits up to timeout. It must be called from
// a task outside the cluster, such as the function passed to Do. It panics if the topology has no such node.
//
// Errors: ErrDown; context.DeadlineExceeded, also if the node crashes during the call; the error of f.
func (c *Cluster) RunOn(node string, timeout time.Duration, f func(ctx context.Context, s Store) error) error {
	if c.MachineNamed(node) == nil {
		rt.Break("the topology has no node %q", node)
	}
	p, up := c.running[node]
	if !up || p.env.Dead() {
		return ErrDown
	}
	answer := rt.NewFuture[empty](c.Env)
	p.env.Go("request", func() {
		ctx, cancel := p.env.WithTimeout(p.env.Background(), timeout)
		defer cancel()
		answer.Set(empty{}, f(ctx, p.store))
	})
	ctx, cancel := c.Env.WithTimeout(c.Env.Background(), timeout)
	defer cancel()
	_, err := answer.Get(ctx)
	return err
}

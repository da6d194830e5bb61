// Package world builds simulated clusters: real nodes of core on a simulated network, with simulated stores
// and disks. The nodes can be crashed, restarted and cut off, and everything follows from one seed.
package world

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/lib/rpc"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/repair"
	"granary/netsim"
	"granary/sim/disk"
	"granary/sim/net"
	"granary/sim/outside"
	"granary/sim/sched"
)

// Options configure a world. Start from Default.
type Options struct {
	Sched    sched.Options
	Net      net.Options
	Topology netsim.Topology // a machine for every node
	Replicas int
	Capacity uint64        // capacity of every node that is not a gateway, in bytes
	Gateways []string      // nodes of the topology that store nothing
	Commit   time.Duration // how long a commit of a node's store takes
	Disk     disk.Timing
	NoSync   bool // syncs of the disks have no effect
	Compress bool
	// Resting: nodes start without anti-entropy, until Wake.
	Resting bool
	// EncodeSelf makes nodes encode and decode even their messages to themselves.
	EncodeSelf bool
	// PingEvery is the time between pings on a connection; 0: that of rpc.DefaultConfig.
	PingEvery time.Duration
	// GC says when garbage is collected; zero: never.
	GC table.GC
	// StartTimeMax bounds the random time from the start of a process until it opens its node.
	StartTimeMax time.Duration
	// LifecycleDay is the day that lifecycle rules count in; zero: a calendar day.
	LifecycleDay lifecycle.Day

	wrap func(*sched.Env, kv.Store) kv.Store // lets a test stand between a node and its store
}

// Default returns the options of a world with the topology's nodes, three replicas and fast disks.
func Default(seed uint64, t netsim.Topology) Options {
	return Options{Sched: sched.Options{Seed: seed}, Net: net.DefaultOptions(), Topology: t, Replicas: 3,
		Capacity: 1 << 40,
		Disk:     disk.Timing{}}
}

// Machine is the host of a node: the state that survives a crash of the node.
type Machine struct {
	Name string
	Zone string
	ID   rt.NodeID
	seed rpc.Identity
	kv   *memkv.Image
	Disk *disk.Image
	Env  *sched.Env // environment of the current or last incarnation
	Node *node.Node // nil while the machine is down
	// Program is what the machine runs from its next start on.
	Program membership.Program
	// Encrypted is what it tells others of its disks from its next start on.
	Encrypted bool
	// SyncDelay is added to every commit of its store.
	SyncDelay time.Duration
	boots     int
	wall      time.Duration
	sync      error  // if not nil, the error of the next sync of the store
	dark      bool   // the power is cut
	again     bool   // the node has ended by itself, and its supervisor will restart it
	halt      func() // ends the node, if it is stopping
}

// Region is the region of the S3 endpoints of every world.
const Region = "sim"

// World is a simulated cluster.
type World struct {
	Sched    *sched.Sched
	Net      *net.Net
	Machines []*Machine
	// Env is the environment of tasks outside the cluster: clients, operators, faults.
	Env *sched.Env
	// Outside has the servers outside of the cluster that nodes reach.
	Outside outside.Servers
	opts    Options
}

// New creates the machines and starts their nodes, which are not in a cluster yet. Close the world.
func New(o Options) (*World, error) {
	s := sched.New(o.Sched)
	model, err := netsim.NewModel(o.Topology)
	if err != nil {
		return nil, err
	}
	network, err := net.New(s, model, o.Net)
	if err != nil {
		return nil, err
	}
	w := &World{Sched: s, Net: network, Env: s.NewEnv(rt.NodeID{}, "world"), opts: o,
		Outside: outside.Servers{}}
	for i, n := range o.Topology.Nodes {
		m := &Machine{Name: n.Name, Zone: n.Zone, kv: memkv.NewImage(), Disk: disk.NewImage()}
		binary.BigEndian.PutUint64(m.seed.Seed[:], o.Sched.Seed)
		m.seed.Seed[31] = byte(i + 1)
		m.ID = net.PeerOf(m.seed)
		m.Program.Level = membership.LevelMax
		m.Disk.Timing, m.Disk.NoSync = o.Disk, o.NoSync
		w.Machines = append(w.Machines, m)
	}
	for _, m := range w.Machines {
		w.Boot(m)
	}
	return w, nil
}

// Close ends the run and frees its resources.
func (w *World) Close() { w.Sched.Stop() }

// Boot starts a machine's node, as a task of the new incarnation.
func (w *World) Boot(m *Machine) {
	m.boots++
	m.dark, m.again, m.Disk.Interrupt = false, false, nil
	m.Env = w.Sched.NewEnv(m.ID, m.Name)
	m.Env.SetWallOffset(m.wall)
	env := m.Env
	env.Go("boot", func() {
		n, err := w.open(m, env)
		switch {
		case err != nil && (m.Disk.Dead || m.sync != nil || errors.Is(err, membership.ErrOldProgram)):
			env.Warn("the node does not start", "error", err)
			w.Kill(m)
			return
		case err != nil:
			w.Sched.Fail(fmt.Errorf("start of %s: %w", m.Name, err))
			return
		}
		if w.opts.Resting {
			n.Jobs().Find(repair.AntiEntropyJob).Pause()
		}
		n.Start()
		m.Node = n
	})
}

func (w *World) open(m *Machine, env *sched.Env) (*node.Node, error) {
	if most := w.opts.StartTimeMax; most > 0 {
		delay := time.Duration(env.Rand("start").Int64N(int64(most)))
		if err := env.Sleep(env.Background(), delay); err != nil {
			return nil, err
		}
	}
	transport, err := w.Net.NewTransport(env, m.Name, m.seed)
	if err != nil {
		return nil, err
	}
	d, err := disk.Open(env, m.Disk)
	if err != nil {
		return nil, err
	}
	var store kv.Store = memkv.Open(env, m.kv, memkv.Options{
		Latency: func(int, int64) time.Duration { return w.opts.Commit + m.SyncDelay },
		Sync:    func() error { return m.sync },
		Failed:  func(err error) { w.storeFailed(m, env, err) },
	})
	if w.opts.wrap != nil {
		store = w.opts.wrap(env, store)
	}
	cfg := rpc.DefaultConfig()
	cfg.EncodeSelf = w.opts.EncodeSelf
	if w.opts.PingEvery > 0 {
		cfg.PingEvery = w.opts.PingEvery
	}
	return node.Open(env.Background(), node.Config{Env: env, Transport: transport, KV: store, Disk: d,
		Spool:    m.Disk.Spool,
		Identity: m.seed, Program: m.Program, Encrypted: m.Encrypted,
		Name: m.Name, Region: Region, Compress: w.opts.Compress, RPC: &cfg,
		LifecycleDay: w.opts.LifecycleDay,
		GC:           w.opts.GC, RemoveDelay: w.opts.GC.Every, Outbound: w.Outside.Client(env),
		RolledBack: func(error) { w.again(m, env) }, Restart: func() { w.again(m, env) }})
}

// join makes a machine a member, with a token of another one.
func (w *World) join(ctx context.Context, m, via *Machine, role layout.Role) error {
	var token membership.Token
	err := w.On(ctx, via, func(ctx context.Context, n *node.Node) (err error) {
		token, err = n.Cluster().NewToken(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return w.On(ctx, m, func(ctx context.Context, n *node.Node) error {
		return n.Cluster().JoinWith(ctx, token, role)
	})
}

// Wake resumes the anti-entropy of all nodes.
func (w *World) Wake() {
	w.opts.Resting = false
	for _, m := range w.Machines {
		if !m.Down() {
			m.Node.Jobs().Find(repair.AntiEntropyJob).Resume()
		}
	}
}

// Serve returns the S3 endpoint of machine i, and the environment in which its requests run.
func (w *World) Serve(i int) (*sched.Env, http.Handler, bool) {
	m := w.Machines[i]
	if m.Down() {
		return nil, nil, false
	}
	return m.Env, m.Node.S3(), true
}

// Do runs f as a task outside the cluster, and the world until f has returned, for at most limit of virtual
// time.
func (w *World) Do(limit time.Duration, f func(ctx context.Context) error) error {
	done := false
	var result error
	w.Env.Go("do", func() {
		result = f(w.Env.Background())
		done = true
	})
	return errors.Join(w.Sched.RunUntil(limit, func() bool { return done }), result)
}

// onMax limits how long On waits, since a node that crashes meanwhile never answers.
const onMax = time.Minute

// On runs f as a task of machine m's node and waits for its result, for at most a minute. It must be called
// from a task outside the cluster.
func (w *World) On(ctx context.Context, m *Machine, f func(ctx context.Context, n *node.Node) error) error {
	if m.Down() {
		return fmt.Errorf("machine %s is down", m.Name)
	}
	ctx, cancel := w.Env.WithTimeout(ctx, onMax)
	defer cancel()
	result := rt.NewFuture[struct{}](w.Env)
	n, env := m.Node, m.Env
	env.Go("on", func() { result.Set(struct{}{}, f(env.Background(), n)) })
	_, err := result.Get(ctx)
	return err
}

// Operate runs f with the cluster state of machine m's node, as an operator would.
func (w *World) Operate(ctx context.Context, m *Machine,
	f func(context.Context, *membership.Cluster) error) error {
	return w.On(ctx, m, func(ctx context.Context, n *node.Node) error { return f(ctx, n.Cluster()) })
}

// keyWithAllRights returns a new access key that may create buckets and enable object lock.
func keyWithAllRights(name string) bucket.Key {
	return bucket.Key{Name: name, CreateBuckets: true, EnableObjectLock: true}
}

// MakeBucket creates an access key and a bucket that belongs to it, through the first machine. It runs the
// world meanwhile.
func (w *World) MakeBucket(name string) (key bucket.Key, err error) {
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return w.On(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) (err error) {
			if key, err = n.Buckets().PutKey(ctx, keyWithAllRights("of the world")); err != nil {
				return err
			}
			_, err = n.Buckets().Create(ctx, name, key.ID)
			return err
		})
	})
	return key, err
}

// OnBucket runs f for a bucket, through the first machine. The other nodes learn soon what it changes. It
// runs the world meanwhile.
func (w *World) OnBucket(name string,
	f func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error) error {
	return w.Do(time.Minute, func(ctx context.Context) error {
		return w.On(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			b, err := n.Buckets().ByName(ctx, name)
			if err != nil {
				return err
			}
			return f(ctx, n.Buckets(), b)
		})
	})
}

// SetConsistency sets the level of a bucket, as OnBucket does.
func (w *World) SetConsistency(name string, level table.Consistency) error {
	return w.OnBucket(name, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetConsistency(ctx, b, level)
	})
}

// SetVersioning changes the versioning of a bucket, as OnBucket does.
func (w *World) SetVersioning(name string, v bucket.Versioning) error {
	return w.OnBucket(name, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetVersioning(ctx, b, v)
	})
}

// SetObjectLock enables the object lock of a bucket, as OnBucket does.
func (w *World) SetObjectLock(name string) error {
	return w.OnBucket(name, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetObjectLock(ctx, b, bucket.ObjectLock{})
	})
}

// Form makes all machines one cluster: the first one creates it, the others join with its tokens, and the
// first layout is applied. It runs the world meanwhile.
func (w *World) Form() error {
	if err := w.Sched.RunUntil(time.Minute, func() bool { return w.allUp() }); err != nil {
		return err
	}
	err := w.Do(10*time.Minute, func(ctx context.Context) error {
		for i, m := range w.Machines {
			if err := w.enlist(ctx, i, m); err != nil {
				return fmt.Errorf("machine %s: %w", m.Name, err)
			}
		}
		err := w.Operate(ctx, w.Machines[0], func(ctx context.Context, c *membership.Cluster) error {
			return c.StageParams(ctx, func(p *layout.Params) { p.Replicas = w.opts.Replicas })
		})
		if err != nil {
			return err
		}
		if err := w.Env.Sleep(ctx, 5*time.Second); err != nil { // until all nodes know each other
			return err
		}
		return w.On(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			_, err := n.Cluster().Apply(ctx) // the first layout may lack nodes that joined late
			return err
		})
	})
	if err != nil {
		return err
	}
	return w.Sched.RunUntil(10*time.Minute, func() bool { return w.ready() })
}

// enlist makes machine i a member. The first one founds the cluster and asks for more replicas than there are
// machines, if that is legal. So the first layout waits until all have joined, and no data moves after it.
func (w *World) enlist(ctx context.Context, i int, m *Machine) error {
	role := w.role(m)
	if i > 0 {
		return w.join(ctx, m, w.Machines[0], role)
	}
	params := layout.DefaultParams()
	if params.Replicas = w.opts.Replicas; len(w.Machines) < layout.ReplicasMax {
		params.Replicas = len(w.Machines) + 1
	}
	return w.Operate(ctx, m, func(ctx context.Context, c *membership.Cluster) error {
		return c.Found(ctx, params, role)
	})
}

// role returns the role of a machine in the first layout.
func (w *World) role(m *Machine) layout.Role {
	role := layout.Role{Node: m.ID, Zone: layout.ZoneName(m.Zone), Capacity: w.opts.Capacity}
	if slices.Contains(w.opts.Gateways, m.Name) {
		role.Capacity = 0
	}
	return role
}

func (w *World) allUp() bool {
	for _, m := range w.Machines {
		if m.Down() {
			return false
		}
	}
	return true
}

// Settled reports whether all machines are up and in sync with one layout, which all know and which is the
// only live one.
func (w *World) Settled() bool {
	for _, m := range w.Machines {
		if !m.Whole() || m.Node.Cluster().Layouts().Migrating() ||
			m.Node.Cluster().LayoutNumber() != w.Machines[0].Node.Cluster().LayoutNumber() {
			return false
		}
	}
	return true
}

// ready reports whether every node knows the layout that has all of them, and that it is the only live one.
func (w *World) ready() bool {
	for _, m := range w.Machines {
		if m.Down() {
			return false
		}
		c := m.Node.Cluster()
		l := c.Layouts()
		if l.Layout == nil || l.Migrating() ||
			len(l.Layout.StorageNodes()) != len(w.Machines)-len(w.opts.Gateways) {
			return false
		}
	}
	return true
}

package repair

import (
	"context"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/netsim"
	simnet "granary/sim/net"
	"granary/sim/sched"
)

// mark is the row of these tests: the greatest stamp wins, of equal ones the dead one.
type mark struct {
	Stamp uint64 `cbor:"1,keyasint"`
	Dead  bool   `cbor:"2,keyasint,omitempty"`
	Pad   []byte `cbor:"3,keyasint,omitempty"` // content, which takes space
}

func (m mark) join(o mark) mark {
	if o.Stamp > m.Stamp || o.Stamp == m.Stamp && o.Dead {
		return o
	}
	return m
}

func (m mark) equal(o mark) bool { return m.Stamp == o.Stamp && m.Dead == o.Dead }

// marks are rows by sort key.
type marks map[string]mark

var (
	markPK     = []byte("p")
	kindMark   = codec.Register(0xf1, 1, "mark")
	everything = []rowkey.Range{rowkey.Under(0, 0xffff)}
)

func markDef(id replica.ID, name string) replica.Def[mark] {
	return replica.Def[mark]{ID: id, Name: name, Kind: kindMark, Version: 1, PKLen: 1, Join: mark.join,
		SpaceHooks: replica.SpaceHooks[mark]{Data: func(m mark) bool { return m.Pad != nil }},
	}
}

// cluster has three nodes that only repair. Each has a replica of everything.
type cluster struct {
	t     *testing.T
	s     *sched.Sched
	model *netsim.Model
	nodes []*node
	view  migration.View
}

type node struct {
	*Repairer
	env   *sched.Env
	jobs  *job.Registry
	image *memkv.Image
	voted *replica.Table[mark]
	plain *replica.Table[mark] // without votes
	full  error                // why there is no room
}

// topologyOf is a Topology that never changes.
type topologyOf struct{ *cluster }

func (o topologyOf) View(layout.Prefix) (migration.View, error)            { return o.view, nil }
func (o topologyOf) GlobalView() (migration.View, error)                   { return o.view, nil }
func (o topologyOf) EachView(f func(_, _ layout.Prefix, _ migration.View)) { f(0, 0xffff, o.view) }
func (o topologyOf) Describe(id rt.NodeID) string                          { return id.Short() }
func (o topologyOf) Nearest(ids []rt.NodeID) []rt.NodeID                   { return slices.Clone(ids) }

func newCluster(t *testing.T, seed uint64) *cluster {
	t.Helper()
	topo := netsim.Regular("flat", 3, 1, netsim.Path{Delay: 50 * time.Millisecond}, netsim.Path{})
	model, err := netsim.NewModel(topo)
	if err != nil {
		t.Fatal(err)
	}
	options := sched.Options{Seed: seed, Shuffle: seed%2 == 1, YieldPerMille: int(seed%3) * 30}
	c := &cluster{t: t, s: sched.New(options), model: model}
	t.Cleanup(c.s.Stop)
	network, err := simnet.New(c.s, model, simnet.DefaultOptions())
	if err != nil {
		t.Fatal(err)
	}
	var ids []rt.NodeID
	addrs := map[rt.NodeID]string{}
	for _, m := range topo.Nodes {
		id := rpc.Identity{}
		copy(id.Seed[:], m.Name)
		ids = append(ids, simnet.PeerOf(id))
		c.nodes = append(c.nodes, c.boot(network, m.Name, id, addrs))
	}
	c.view = migration.View{Layout: 1, Live: []layout.Set{layout.Majority(1, ids)}}
	return c
}

func (c *cluster) boot(network *simnet.Net, name string, id rpc.Identity, addrs map[rt.NodeID]string) *node {
	c.t.Helper()
	self := simnet.PeerOf(id)
	n := &node{env: c.s.NewEnv(self, name), image: memkv.NewImage()}
	tr, err := network.NewTransport(n.env, name, id)
	if err != nil {
		c.t.Fatal(err)
	}
	addrs[self] = tr.Addr()
	tr.Admit(func(rt.NodeID) bool { return true })
	c.do(n, func(context.Context) {
		clock := hlc.New(n.env, 0, func(context.Context, hlc.Stamp) error { return nil })
		cfg := rpc.DefaultConfig()
		cfg.Clock = clock
		endpoint := rpc.New(n.env, tr, cfg)
		endpoint.SetHooks(rpc.Hooks{Route: func(p rt.NodeID) (rpc.Route, bool) {
			return rpc.Route{Addr: addrs[p]}, true
		}})
		group := rt.NewGroup(n.env, n.env.Background())
		registry := &replica.Registry{}
		n.plain = replica.Register(registry, markDef(200, "mark"))
		def := markDef(202, "voted mark")
		def.Head = func(m mark) replica.Head { return replica.Head{Stamp: hlc.Stamp(m.Stamp)} }
		n.voted = replica.Register(registry, def)
		n.jobs = job.NewRegistry(n.env)
		queue := NewQueue(n.env, n.jobs)
		rows := replica.NewStore(replica.StoreConfig{Env: n.env,
			KV: memkv.Open(n.env, n.image, memkv.Options{}), Clock: clock, Registry: registry,
			Room: func() error { return n.full }, Unreadable: queue.Add})
		n.Repairer = New(Config{Env: n.env, Rows: rows, Unreadable: queue, Topology: topologyOf{c},
			Quorum: quorum.New(n.env, group), Endpoint: endpoint, Jobs: n.jobs, Group: group})
		endpoint.Start()
	})
	return n
}

// do runs f as a task of a node.
func (c *cluster) do(n *node, f func(ctx context.Context)) {
	c.t.Helper()
	done := false
	n.env.Go("test", func() { f(n.env.Background()); done = true })
	if err := c.s.RunUntil(time.Hour, func() bool { return done }); err != nil {
		c.t.Fatal(err)
	}
}

// have merges rows into the store of one node.
func (c *cluster) have(n *node, tab *replica.Table[mark], pk []byte, rows marks) {
	c.t.Helper()
	c.do(n, func(ctx context.Context) {
		err := n.rows.Change(ctx, func(of func([]byte) *replica.Tx) error {
			for _, k := range sorted(rows) {
				row, err := tab.Row([]byte(k), rows[k])
				if err == nil {
					_, err = of(pk).Offer(replica.Bootstrap, []replica.Row{row})
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			c.t.Error(err)
		}
	})
}

// local returns the rows of one node.
func (c *cluster) local(n *node, tab *replica.Table[mark], pk []byte) marks {
	c.t.Helper()
	all := marks{}
	c.do(n, func(context.Context) {
		err := n.rows.Local(pk, func(r *replica.Reader) error {
			return tab.Scan(r, nil, nil, func(sort []byte, v mark) bool {
				all[string(sort)] = v
				return true
			})
		})
		if err != nil {
			c.t.Error(err)
		}
	})
	return all
}

// sync makes everything equal at two nodes.
func (c *cluster) sync(a, b *node) (done Stats, err error) {
	c.t.Helper()
	c.do(a, func(ctx context.Context) {
		done, err = a.Sync(ctx, b.env.Self(), everything, migration.Source{},
			func(context.Context, int) error { return nil })
	})
	return done, err
}

// mustSync is sync without an error.
func (c *cluster) mustSync(a, b *node) Stats {
	c.t.Helper()
	done, err := c.sync(a, b)
	if err != nil {
		c.t.Error(err)
	}
	return done
}

// checkDigests checks that a node's digests are those of its rows.
func (c *cluster) checkDigests(n *node) {
	c.t.Helper()
	c.do(n, func(context.Context) {
		if err := n.rows.CheckDigests(); err != nil {
			c.t.Errorf("%s: %v", n.env.Name(), err)
		}
	})
}

// guard sets the layouts that a node knows.
func (c *cluster) guard(n *node, g migration.Guard) {
	c.t.Helper()
	c.do(n, func(ctx context.Context) {
		if err := n.store.Update(ctx, func(w kv.Writer) error { g.Put(w); return nil }); err != nil {
			c.t.Error(err)
		}
	})
}

// keyOf returns the local key of a row under markPK.
func keyOf(tab *replica.Table[mark], sort string) []byte {
	return rowkey.Append(nil, layout.PrefixOf(markPK), byte(tab.ID()), markPK, []byte(sort))
}

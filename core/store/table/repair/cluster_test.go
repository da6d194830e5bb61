package repair

import (
	"context"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/store/space"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	simnet "granary/sim/net"
	"granary/sim/testcluster"
)

// mark is the row of these tests: the greatest stamp wins, of equal ones the dead one.
type mark struct {
	Stamp uint64 `cbor:"1,keyasint"`
	Dead  bool   `cbor:"2,keyasint,omitempty"`
	Pad   []byte `cbor:"3,keyasint,omitempty"` // content, which takes space
}

func (m mark) join(o mark) mark {
	if o.Stamp > m.Stamp || (o.Stamp == m.Stamp && o.Dead) {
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
	everything = []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)}
)

func markDef(id replica.TableID, name string) replica.TableDef[mark] {
	return replica.TableDef[mark]{
		ID:         id,
		Name:       name,
		Kind:       kindMark,
		PKLen:      1,
		Join:       mark.join,
		SpaceHooks: replica.SpaceHooks[mark]{Data: func(m mark) bool { return m.Pad != nil }},
	}
}

// cluster has three nodes that only repair. Each has a replica of everything.
type cluster struct {
	*testcluster.Cluster
	nodes []*node
}

type node struct {
	*Repairer
	*testcluster.Host
	image *memkv.DiskImage
	voted replica.Table[mark]
	plain replica.Table[mark] // without votes
	full  error               // why there is no room
	// Each row of objects has one dependent in contents, under the same sort key, and is garbage collected with it.
	objects, contents replica.Table[mark]
}

func newCluster(t *testing.T, seed uint64, mutants ...string) *cluster {
	t.Helper()
	const roundTrip = 100 * time.Millisecond
	c := &cluster{Cluster: testcluster.New(t, testcluster.FlatTopology(3, roundTrip), roundTrip,
		testcluster.SchedOptions(seed, mutants...), simnet.DefaultOptions())}
	for _, h := range c.Hosts {
		c.nodes = append(c.nodes, bootNode(h))
	}
	return c
}

func bootNode(h *testcluster.Host) *node {
	n := &node{Host: h, image: memkv.NewDiskImage()}
	n.Boot(func() {
		registry := &replica.Registry{}
		n.plain = replica.Register(registry, markDef(200, "mark"))
		def := markDef(202, "voted mark")
		def.Head = func(m mark) replica.Head { return replica.Head{Stamp: hlc.Stamp(m.Stamp)} }
		// Each node accounts for rows differently, as two releases may. That must not make their digests differ.
		def.Usage = func(_, _ []byte) merkle.Usage { return merkle.Usage{Bytes: int64(h.Env.Name()[0])} }
		n.voted = replica.Register(registry, def)
		n.registerObjects(registry)
		queue := NewUnreadableQueue(n.Env, n.Jobs)
		checkDisk := func() error { return n.full }
		rows := replica.NewStore(replica.StoreConfig{
			Env:          n.Env,
			KV:           memkv.Open(n.Env, n.image, memkv.Options{}),
			Clock:        n.Clock,
			Registry:     registry,
			Space:        space.New(space.Config{Env: n.Env, CheckDisk: checkDisk, CheckDiskReserve: checkDisk}),
			OnUnreadable: queue.Add,
		})
		n.Repairer = New(Config{
			Env:        n.Env,
			Rows:       rows,
			Unreadable: queue,
			Topology:   testcluster.Topology{Host: h},
			Quorum:     n.Quorum,
			Endpoint:   n.Endpoint,
			Jobs:       n.Jobs,
			Group:      n.Group,
		})
		n.Endpoint.Start()
	})
	return n
}

func (n *node) registerObjects(registry *replica.Registry) {
	def := markDef(203, "content")
	def.Derived = true
	n.contents = replica.Register(registry, def)

	def = markDef(204, "object")
	def.Newest = func(m mark) hlc.Stamp { return hlc.Stamp(m.Stamp) }
	def.Tombstone = func(m mark) bool { return m.Dead }
	def.Dependents = func(r *replica.Reader, at replica.Address, _ mark, f func(replica.Row)) (bool, error) {
		row, ok, err := n.contents.GetRow(r, at.Sort)
		if ok {
			f(row)
		}
		return ok, err
	}
	def.OnCollect = func(tx *replica.Tx, at replica.Address, _ mark) error {
		n.contents.Drop(tx, at.Sort)
		return nil
	}
	n.objects = replica.Register(registry, def)
}

// mergeRows merges rows into the store of one node.
func (c *cluster) mergeRows(n *node, tab replica.Table[mark], pk []byte, rows marks) {
	c.T.Helper()
	n.Do(func(ctx context.Context) {
		err := n.Rows.UpdateLocal(ctx, func(of func([]byte) *replica.Tx) error {
			for _, k := range sorted(rows) {
				row, err := tab.EncodeRow([]byte(k), rows[k])
				if err == nil {
					_, err = of(pk).MergeFrom(replica.Bootstrap, []replica.Row{row})
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			c.T.Error(err)
		}
	})
}

// localRows returns the rows of one node.
func (c *cluster) localRows(n *node, tab replica.Table[mark], pk []byte) marks {
	c.T.Helper()
	all := marks{}
	n.Do(func(context.Context) {
		err := n.Rows.ViewLocal(pk, func(r *replica.Reader) error {
			return tab.Scan(r, nil, nil, func(sort []byte, v mark) bool {
				all[string(sort)] = v
				return true
			})
		})
		if err != nil {
			c.T.Error(err)
		}
	})
	return all
}

// sync makes everything equal at two nodes.
func (c *cluster) sync(a, b *node) (done SyncStats, err error) {
	c.T.Helper()
	a.Do(func(ctx context.Context) {
		done, err = a.Sync(ctx, b.Env.Self(), everything, migration.SourceRequirement{},
			func(context.Context, int) error { return nil })
	})
	return done, err
}

// mustSync is sync without an error.
func (c *cluster) mustSync(a, b *node) SyncStats {
	c.T.Helper()
	done, err := c.sync(a, b)
	if err != nil {
		c.T.Error(err)
	}
	return done
}

// checkDigests checks that a node's digests are those of its rows.
func (c *cluster) checkDigests(n *node) {
	c.T.Helper()
	n.Do(func(context.Context) {
		if err := n.Rows.CheckDigests(); err != nil {
			c.T.Errorf("%s: %v", n.Env.Name(), err)
		}
	})
}

// guard sets the layouts that a node knows.
func (c *cluster) guard(n *node, g migration.Guard) {
	c.T.Helper()
	n.Do(func(ctx context.Context) {
		if err := n.store.Update(ctx, func(w kv.Writer) error { g.Put(w); return nil }); err != nil {
			c.T.Error(err)
		}
	})
}

// keyOf returns the local key of a row under markPK.
func keyOf(tab replica.Table[mark], sort string) []byte {
	return rowkey.Append(nil, layout.PrefixOf(markPK), byte(tab.ID()), markPK, []byte(sort))
}

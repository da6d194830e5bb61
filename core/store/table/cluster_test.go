package table

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv/memkv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/space"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	simnet "granary/sim/net"
	"granary/sim/sched"
	"granary/sim/testcluster"
	"granary/sim/testtier"
)

// roundTrip is the round trip time between any two nodes of a testCluster.
const roundTrip = 100 * time.Millisecond

// testCluster has three nodes in three zones. Each has a replica of everything.
type testCluster struct {
	*testcluster.Cluster
	nodes []*testNode
	// views, if not nil, returns the views instead of view. learn, if not nil, is called to fetch newer ones.
	views func(layout.Prefix) (migration.View, error)
	learn func()
	// atNewestLevel enables all features. Without it, none is enabled.
	atNewestLevel bool
}

type testNode struct {
	*testcluster.Host
	tables *Tables
	marks  replica.Table[mark]
	lists  replica.Table[mark]
	cells  replica.Table[cell]
	locks  replica.Table[lock]
	items  replica.Table[item]
	store  *memkv.Store
	image  *memkv.DiskImage
	full   error // why there is no room
	// waited is how far the compliance clock is ahead of the time since the start.
	waited time.Duration
	commit time.Duration // how long a commit of the store takes
	// refusesLocks makes the validation of every lock fail on this replica.
	refusesLocks bool
	refusesMark  string // the sort key of a mark that only this node refuses
}

// topologyOf lets a test replace the views and observe calls of Learn.
type topologyOf struct {
	testcluster.Topology
	c *testCluster
}

func (o topologyOf) View(p layout.Prefix) (migration.View, error) {
	if o.c.views != nil {
		return o.c.views(p)
	}
	return o.c.View, nil
}
func (o topologyOf) FetchDocument(context.Context, rt.NodeID) error {
	if o.c.learn != nil {
		o.c.learn()
	}
	return nil
}

func newTestCluster(t *testing.T, seed uint64, full bool, mutants ...string) *testCluster {
	t.Helper()
	return newTestClusterWith(t, testcluster.SchedOptions(seed, mutants...), full)
}

func newTestClusterWith(t *testing.T, o sched.Options, full bool) *testCluster {
	t.Helper()
	c := &testCluster{Cluster: testcluster.New(t, testcluster.FlatTopology(3, roundTrip), roundTrip, o,
		simnet.DefaultOptions())}
	for _, h := range c.Hosts {
		c.nodes = append(c.nodes, c.boot(h, full))
	}
	return c
}

func (c *testCluster) boot(h *testcluster.Host, full bool) *testNode {
	n := &testNode{Host: h}
	n.Boot(func() {
		n.image = memkv.NewDiskImage()
		n.store = memkv.Open(n.Env, n.image, memkv.Options{
			Latency: func(int, int64) time.Duration { return n.commit }})
		n.Endpoint.SetHooks(rpc.Hooks{
			Route:     n.Route,
			Piggyback: func(bool) []byte { return n.tables.Heartbeat() },
			OnPiggyback: func(from rt.NodeID, news []byte, asked time.Duration) {
				n.tables.OnHeartbeat(from, news, asked)
			},
		})
		reg := &replica.Registry{}
		def := markDef()
		def.Global = full
		n.lists = replica.Register(reg, def)
		voted := markDef()
		voted.ID, voted.Name = 202, "voted mark"
		voted.Standings = true
		voted.Decided = func(mark) replica.Ballot { return replica.Ballot{} } // standings need it
		voted.Head = func(m mark) replica.Head { return replica.Head{Stamp: hlc.Stamp(m.Stamp)} }
		voted.Validate = func(_ *replica.Tx, at replica.Address, _ *mark, in mark) error {
			if sort := string(at.Sort); sort == "refused" || (sort != "" && sort == n.refusesMark) {
				return &replica.Refusal{Code: "no", Msg: "refused"}
			}
			return nil
		}
		n.marks = replica.Register(reg, voted)
		n.cells = replica.Register(reg, cellDef())
		locks := lockDef()
		locks.Validate = func(*replica.Tx, replica.Address, *lock, lock) error {
			if n.refusesLocks {
				return &replica.Refusal{Code: "no", Msg: "refused"}
			}
			return nil
		}
		n.locks = replica.Register(reg, locks)
		n.items = replica.Register(reg, itemDef())
		collect := GCConfig{WriteMax: testKeep, ReadMax: testWait, Interval: time.Hour}
		if full { // it runs its jobs
			collect = GCConfig{}
		}
		checkDisk := func() error { return n.full }
		n.tables = New(Config{
			Env:             n.Env,
			Features:        c.requireFeature,
			Store:           n.store,
			Clock:           n.Clock,
			Topology:        topologyOf{testcluster.Topology{Host: h}, c},
			Quorum:          n.Quorum,
			Endpoint:        n.Endpoint,
			Registry:        reg,
			Group:           n.Group,
			Jobs:            n.Jobs,
			Space:           space.New(space.Config{Env: n.Env, CheckDisk: checkDisk, CheckDiskReserve: checkDisk}),
			GC:              collect,
			ComplianceClock: func() time.Duration { return n.Env.Now() + n.waited },
		})
		n.tables.RegisterFetch("row", fetchOneRow(n.marks))
		n.tables.RegisterFetch("cell", fetchOneRow(n.cells))
		n.tables.RegisterFetch("lock", fetchOneRow(n.locks))
		n.tables.RegisterFetch("item", fetchOneRow(n.items))
		n.tables.EnableSpeculativeWrites(func(context.Context, []byte) error { return nil })
		if full {
			n.tables.Start()
		}
		n.Endpoint.Start()
	})
	c.Run(time.Microsecond)
	return n
}

// fetchOneRow returns a Fetcher whose argument is a sort key.
func fetchOneRow[T any](tab replica.Table[T]) Fetcher {
	return func(r *replica.Reader, sort []byte) ([]replica.Row, error) {
		row, ok, err := tab.GetRow(r, sort)
		if !ok {
			return nil, err
		}
		return []replica.Row{row}, err
	}
}

// do runs f as a task of a node, and returns how many round trips it took.
func (c *testCluster) do(n *testNode, f func(ctx context.Context)) int {
	c.T.Helper()
	start := c.Sched.Now()
	n.Do(f)
	return int((c.Sched.Now() - start + roundTrip/2) / roundTrip)
}

// mergeRows merges rows into the store of one node.
func (c *testCluster) mergeRows(n *testNode, tab replica.Table[mark], pk []byte, rows marks) {
	c.T.Helper()
	c.do(n, func(ctx context.Context) {
		err := n.tables.Store.UpdateLocal(ctx, func(of func([]byte) *replica.Tx) error {
			for _, k := range rows.keys() {
				if err := mergeUnchecked(of(pk), tab, k, rows[k]); err != nil {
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

// mergeUnchecked merges a row into a store without a check.
func mergeUnchecked[T any](tx *replica.Tx, tab replica.Table[T], sort string, v T) error {
	row, err := tab.EncodeRow([]byte(sort), v)
	if err == nil {
		_, err = tx.MergeFrom(replica.Bootstrap, []replica.Row{row})
	}
	return err
}

// keyOf returns the local key of a row under markPK.
func keyOf[T any](tab replica.Table[T], sort string) []byte {
	return rowkey.Append(nil, layout.PrefixOf(markPK), byte(tab.ID()), markPK, []byte(sort))
}

// localRows returns the rows of one node.
func (c *testCluster) localRows(n *testNode, tab replica.Table[mark], pk []byte) marks {
	c.T.Helper()
	all := marks{}
	c.do(n, func(context.Context) {
		err := n.tables.Store.ViewLocal(pk, func(r *replica.Reader) error {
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

// openConnections opens every connection.
func (c *testCluster) openConnections() {
	c.T.Helper()
	for _, n := range c.nodes {
		c.do(n, func(ctx context.Context) {
			for range 2 {
				if _, err := ListRows(ctx, n.tables, n.lists, ListRequest{PK: markPK}, ReadOptions{}); err != nil {
					c.T.Error(err)
				}
				if err := n.Env.Sleep(ctx, time.Second); err != nil {
					c.T.Error(err)
				}
			}
		})
	}
}

func TestListRowsOverANetwork(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(3) {
		c := newTestCluster(t, seed, false)
		c.openConnections()
		rows := marks{}
		for i := range 2_500 {
			rows[fmt.Sprintf("%02d/%04d", i/50, i)] = mark{Stamp: 1, Dead: i%7 == 0}
		}
		for _, n := range c.nodes {
			c.mergeRows(n, n.lists, markPK, rows)
		}
		n := c.nodes[seed]
		list := func(q ListRequest) (page ListResult[mark]) {
			q.PK = markPK
			trips := c.do(n, func(ctx context.Context) {
				var err error
				if page, err = ListRows(ctx, n.tables, n.lists, q, ReadOptions{}); err != nil {
					t.Error(err)
				}
			})
			if trips != page.Rounds {
				t.Errorf("%d round trips, %d rounds", trips, page.Rounds)
			}
			return page
		}
		folded := list(ListRequest{Delimiter: []byte("/")})
		if len(folded.Items) != 50 || folded.More || folded.Rounds != 1 {
			t.Errorf("folded: %d items, more %v, %d rounds", len(folded.Items), folded.More, folded.Rounds)
		}
		var got []string
		for q := (ListRequest{Max: 400}); ; {
			page := list(q)
			if got = append(got, formatPage(page)...); page.Rounds != 1 {
				t.Errorf("%d rounds", page.Rounds)
			}
			if q.From = page.Next; !page.More {
				break
			}
		}
		if !slices.Equal(got, listNaively(rows, ListRequest{}, markDef())) {
			t.Errorf("%d rows", len(got))
		}
		c.mergeRows(c.nodes[(seed+1)%3], n.lists, markPK, marks{"00/0001": {Stamp: 2, Dead: true}})
		c.mergeRows(c.nodes[(seed+2)%3], n.lists, markPK, marks{"00/0001": {Stamp: 2, Dead: true}})
		page := list(ListRequest{Delimiter: []byte("/"), Max: 3})
		if len(page.Items) != 3 || page.Rounds != 2 {
			t.Errorf("after a missed deletion: %d items in %d rounds", len(page.Items), page.Rounds)
		}
		if err := c.Model.Isolate("b"); err != nil {
			t.Fatal(err)
		}
		if seed != 1 {
			if page := list(ListRequest{Max: 5}); page.Rounds != 1 || len(page.Items) != 5 {
				t.Errorf("without a zone: %d items in %d rounds", len(page.Items), page.Rounds)
			}
		}
	}
}

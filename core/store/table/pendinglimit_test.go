package table

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
	"granary/core/store/table/internal/conditional"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// seedWithFewPendingWrites returns a seed that lowers the limit of pending writes, but not the size of a response. A
// listing with tiny responses takes many rounds, each of which resolves more writes.
func seedWithFewPendingWrites() uint64 {
	for seed := uint64(0); ; seed++ {
		env := sched.New(sched.Options{Seed: seed, TinyLimits: true}).NewEnv(rt.NodeID{1}, "a")
		hasFullPages := env.BatchLimit("listing: bytes per response", pageBytesMax) == pageBytesMax
		if hasFullPages && conditional.PendingLimit(env) < 4 {
			return seed
		}
	}
}

// A listing includes all decided writes that the replicas have not learned, even if one response cannot name them all.
func TestListingWithManyPendingWrites(t *testing.T) {
	seed := seedWithFewPendingWrites()
	for _, mutant := range sched.MutantsToTest("conditional: listings resolve only one batch") {
		c := newTestClusterWith(t, sched.Options{Seed: seed, TinyLimits: true, Mutants: []string{mutant}}, false)
		c.openConnections()
		n := c.nodes[1]
		writes := 2*conditional.PendingLimit(n.Env) + 3
		for i := range writes {
			row := lockRow
			row.Sort = []byte{'k', byte(i)}
			c.acceptRow(replica.Accept, row, 1, c.nodes[0], c.nodes[2])
		}

		c.do(n, func(ctx context.Context) {
			page, err := ListRows(ctx, n.tables, n.locks, ListRequest{PK: markPK}, ReadOptions{})
			if missed := len(page.Items) != writes; err != nil || missed != (mutant != "") {
				t.Errorf("with mutant %q the listing has %d of %d rows: %v", mutant, len(page.Items), writes, err)
			}
		})
		c.Sched.Stop()
	}
}

// The recovery job reaches an abandoned write behind others that it cannot resolve.
func TestRecoveryPassesStuckWrites(t *testing.T) {
	// The obstacles have the lowest hash prefix, so a scan finds them first.
	stuck := lockRow
	for i := range 256 {
		if pk := []byte{byte(i)}; layout.PrefixOf(pk) < layout.PrefixOf(stuck.PK) {
			stuck.PK = pk
		}
	}

	for _, tc := range []struct {
		name     string
		obstruct func(*testCluster, *testNode)
	}{
		{"no obstacle", func(*testCluster, *testNode) {}},
		{"unavailable partition", func(c *testCluster, n *testNode) {
			c.views = func(p layout.Prefix) (migration.View, error) {
				if p != layout.PrefixOf(stuck.PK) {
					return c.View, nil
				}
				set := layout.MajorityQuorumSet(c.View.Live[0].Version, []rt.NodeID{n.ID, {1}, {2}})
				return migration.View{Layout: c.View.Layout, Live: []layout.QuorumSet{set}}, nil
			}
			for i := range conditional.PendingLimit(n.Env) {
				row := stuck
				row.Sort = []byte{'k', byte(i)}
				c.acceptRow(replica.Accept, row, 1, n)
			}
		}},
		{"damaged acceptor", func(c *testCluster, n *testNode) {
			row := replica.NewReader(nil, stuck.PK).KeyOf(stuck.Table, stuck.Sort)
			c.do(n, func(ctx context.Context) {
				err := n.store.Update(ctx, func(w kv.Writer) error {
					w.Put(slices.Concat([]byte(keyspace.RowAcceptor), row), []byte("damaged"))
					return nil
				})
				if err != nil {
					c.T.Error(err)
				}
			})
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newTestClusterWith(t, sched.Options{Seed: seedWithFewPendingWrites(), TinyLimits: true}, true)
			c.openConnections()
			n := c.nodes[0]
			tc.obstruct(c, n)
			c.accept(1, n)
			c.Run(2 * time.Minute)

			c.do(n, func(context.Context) {
				err := n.tables.Store.ViewLocal(lockRow.PK, func(r *replica.Reader) error {
					_, pending, err := r.Acceptor(lockRow.Table, lockRow.Sort)
					return errors.Join(err, brokenIf(pending, "the write is still pending"))
				})
				if err != nil {
					t.Error(err)
				}
			})
		})
	}
}

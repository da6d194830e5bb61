package table

import (
	"context"
	"testing"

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

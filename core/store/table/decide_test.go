package table

import (
	"context"
	"testing"

	"granary/core/cluster/migration"
	"granary/core/store/table/replica"
)

// During a migration, a coordinator may tell its own replica that a row is missing. That request is not encoded, so
// its list of rows is empty but not nil.
func TestLearnOfMissingRow(t *testing.T) {
	c := newTestCluster(t, 0, false)
	n := c.nodes[0]
	c.do(n, func(ctx context.Context) {
		req := &replica.PaxosRequest{
			Phase:    replica.Learn,
			Row:      lockRow,
			Ballot:   replica.Ballot{Stamp: 1},
			Proposal: &replica.Proposal{Rows: []replica.Row{}},
			Plan:     migration.Plan{Newest: 1, Anchor: 1},
		}
		reply, err := n.tables.Store.HandlePaxosRequest(ctx, req, n.tables.clock.Horizon(),
			func(*replica.Reader) error { return nil })
		if err != nil || !reply.OK {
			t.Errorf("got %+v and error %v, want success", reply, err)
		}
	})
}

package table

import (
	"context"
	"errors"
	"testing"

	"granary/core/cluster/migration"
	"granary/core/store/table/replica"
)

// A coordinator of version 0.7 sends a write that may take effect only if the replica confirms a read. It has no
// preconditions, so a replica that ignored the read would store it.
func TestWriteThatDependsOnReadIsRefused(t *testing.T) {
	c := newTestCluster(t, 1, false)
	n := c.nodes[0]
	c.do(n, func(ctx context.Context) {
		row, err := n.marks.EncodeRow([]byte("k"), mark{Stamp: 1})
		if err != nil {
			t.Error(err)
		}
		req := &speculativeRequest{Read: &readCheck{}}
		req.Write = writeRequest{PK: markPK, Plan: migration.Plan{Newest: 1, Anchor: 1}, Items: [][]replica.Row{{row}}}
		_, err = methodSpeculative.Call(ctx, n.tables.endpoint, n.Env.Self(), req)
		if !errors.Is(err, ErrPrecondition) {
			t.Errorf("with a read: %v, want ErrPrecondition", err)
		}
		req.Read = nil
		if _, err := methodSpeculative.Call(ctx, n.tables.endpoint, n.Env.Self(), req); err != nil {
			t.Errorf("without a read: %v", err)
		}
	})
}

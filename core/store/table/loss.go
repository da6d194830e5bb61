package table

import (
	"bytes"
	"context"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// answerDespiteLoss is Repairer.RunDespiteLoss for a request that overwrites no row unread.
func answerDespiteLoss[R any](ctx context.Context, t *Tables, answer func() (R, error)) (resp R, err error) {
	err = t.Repairer.RunDespiteLoss(ctx, nil, func() (err error) {
		resp, err = answer()
		return err
	})
	return resp, err
}

// mergeDespiteLoss merges a batch. The rows of a coordinator replace those that are beyond repair.
func (t *Tables) mergeDespiteLoss(ctx context.Context, b replica.Batch) (answers []quorum.WriteAnswer, err error) {
	overwrites := func(table replica.TableID, at replica.Address) bool {
		return b.Origin == replica.Coordinator && slices.ContainsFunc(slices.Concat(b.Items...),
			func(row replica.Row) bool { return row.Table == table && bytes.Equal(row.Sort, at.Sort) })
	}
	err = t.Repairer.RunDespiteLoss(ctx, overwrites, func() (err error) {
		answers, err = t.Store.Merge(ctx, b)
		return err
	})
	return answers, err
}

type discardRowRequest struct {
	Key []byte `cbor:"1,keyasint"` // local key
}

type discardRowResponse struct{}

// methodDiscardRow asks a replica to discard a row if it is beyond repair, and clients may replace it.
var methodDiscardRow = rpc.NewMethod[discardRowRequest, discardRowResponse]("table.discard_row", rpc.Meta)

func (t *Tables) handleDiscardRow(ctx context.Context, _ rt.NodeID, req *discardRowRequest) (*discardRowResponse,
	error) {
	return &discardRowResponse{}, t.Repairer.DiscardIfReplaceable(ctx, req.Key)
}

// DiscardLostRow has the replicas of a row discard it if it is beyond repair, and its table lets clients replace it.
// This serves deletions by a conditional write, which cannot replace a row without reading it. Any other row is left
// alone.
//
// Errors: the first error of a replica.
func (t *Tables) DiscardLostRow(ctx context.Context, row replica.RowQuery) error {
	view, err := t.viewOfPK(row.PK)
	if err != nil {
		return err
	}
	nodes := view.Targets()
	ctx, cancel := t.env.WithTimeout(ctx, replica.WriteTimeout)
	defer cancel()
	req := &discardRowRequest{Key: rowkey.Append(nil, layout.PrefixOf(row.PK), byte(row.Table), row.PK, row.Sort)}
	return rt.Each(ctx, t.env, "discard lost row", len(nodes), len(nodes), func(ctx context.Context, i int) error {
		_, err := methodDiscardRow.Call(ctx, t.endpoint, nodes[i], req)
		return err
	})
}

package table

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/internal/conditional"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

type resolvePendingRequest struct {
	Ranges []rowkey.Range              `cbor:"1,keyasint"`
	Source migration.SourceRequirement `cbor:"2,keyasint"` // migration state that the replica must be in
}

type resolvePendingResponse struct{}

// methodResolvePending asks a replica to resolve its pending conditional writes before the sender copies its rows.
var methodResolvePending = rpc.NewMethod[resolvePendingRequest, resolvePendingResponse]("table.resolve_pending",
	rpc.Bulk)

// errMorePending means that a replica has more pending conditional writes than one request can resolve.
var errMorePending = errors.New("more conditional writes are pending: retry the request")

func (t *Tables) handleResolvePending(ctx context.Context, _ rt.NodeID,
	req *resolvePendingRequest) (*resolvePendingResponse, error) {
	limit := conditional.PendingLimit(t.env)
	var rows []replica.RowQuery
	err := t.store.View(func(r kv.Reader) error {
		if err := migration.AdmitSyncSource(t.env, r, req.Source); err != nil {
			return err
		}
		for _, in := range req.Ranges {
			if err := t.Store.Registry().EachPending(r, in, func(row replica.RowQuery, _ replica.Acceptor) bool {
				rows = append(rows, row)
				return len(rows) <= limit
			}); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		err = t.coordinator.Resolve(ctx, rows[:min(len(rows), limit)], func() {})
	}
	if err == nil && len(rows) > limit {
		err = errMorePending
	}
	return &resolvePendingResponse{}, err
}

// TakeOver copies the rows of the given key ranges from a peer, like repair.Repairer.TakeOver, after asking
// the peer to resolve its pending conditional writes. Paxos promises and accepted proposals need not be
// copied: their outcome is then stored in the rows, and a write quorum has promised a ballot above any that this
// node has forgotten.
//
// Errors: the same as Sync; *quorum.Error if a pending write cannot be resolved.
func (t *Tables) TakeOver(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range,
	source migration.SourceRequirement,
	pace repair.ThrottleFunc) (repair.SyncStats, error) {
	req := &resolvePendingRequest{Ranges: ranges, Source: source}
	if _, err := methodResolvePending.Call(ctx, t.endpoint, peer, req); err != nil {
		return repair.SyncStats{}, fmt.Errorf("resolve pending conditional writes: %w", err)
	}
	return t.Repairer.TakeOver(ctx, peer, ranges, source, pace)
}

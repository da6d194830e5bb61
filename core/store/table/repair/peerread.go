package repair

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// readRowFromPeers returns the join of a row over R replicas other than this node, or nil if none of them has
// the row. A full read quorum is needed because a peer may have missed a write that this replica
// acknowledged.
func (r *Repairer) readRowFromPeers(ctx context.Context, s replica.Schema, view migration.View, key []byte) (
	row []byte, err error) {
	set := view.ReadSet()
	others := slices.DeleteFunc(slices.Clone(set.Nodes), func(n rt.NodeID) bool { return n == r.env.Self() })
	if len(others) == 0 {
		return row, fmt.Errorf("%w: no other node has a replica", replica.ErrUnreadable)
	}
	if (set.Reduced || set.Salvage) && !set.HasReadQuorum(func(n rt.NodeID) bool { return n != r.env.Self() }) {
		set = layout.QuorumSet{Nodes: others, Read: len(others)} // the other replicas will never return
	}
	table, _, _ := s.Describe()
	req := &rowRequest{Key: key, Plan: view.Plan()}
	ctx, cancel := r.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	round := quorum.StartRound(r.quorum, r.topology.Nearest(others), 0, replica.ReadTimeout,
		func(ctx context.Context, to rt.NodeID) (*rowResponse, error) {
			return methodGetRow.Call(ctx, r.endpoint, to, req)
		})
	defer round.Close()
	tally := quorum.NewReadTally(set.ForReads())
	for reply := range round.Gather(ctx, 0, tally) {
		if reply.Err == nil && reply.Value.Value != nil {
			reply.Err = r.ReportFutureStamp(reply.Node, r.rows.CheckStamp(replica.Row{Table: table,
				Value: reply.Value.Value}))
		}
		if tally.Add(reply.Node, reply.ToAnswer(quorum.Stored)); reply.Err != nil {
			continue
		}
		switch theirs := reply.Value.Value; {
		case theirs == nil:
		case row == nil:
			row = theirs
		default:
			if row, err = s.Join(row, theirs); err != nil {
				return nil, err
			}
		}
	}
	if tally.Verdict(false) != quorum.Acked {
		return nil, tally.QuorumError("the row from other replicas", r.topology.Describe, false)
	}
	return row, nil
}

// rowRequest asks for the row at a local key.
type rowRequest struct {
	Key  []byte         `cbor:"1,keyasint"`
	Plan migration.Plan `cbor:"2,keyasint,omitzero"`
}

type rowResponse struct {
	Value []byte `cbor:"1,keyasint,omitempty"` // nil if the row does not exist
}

// methodGetRow fetches a single row from another replica to replace an unreadable copy.
var methodGetRow = rpc.NewMethod[rowRequest, rowResponse]("table.get_row", rpc.Meta)

func (r *Repairer) handleGetRow(_ context.Context, _ rt.NodeID, req *rowRequest) (*rowResponse, error) {
	s, _, err := r.rows.Registry().ParseKey(req.Key)
	if err != nil {
		return nil, err
	}
	resp := &rowResponse{}
	return resp, r.store.View(func(snap kv.Reader) error {
		if err := migration.AdmitRead(r.env, snap, req.Plan); err != nil {
			return err
		}
		if stored := snap.Get(req.Key); stored != nil {
			row, err := s.Unseal(stored)
			resp.Value = bytes.Clone(row)
			return replica.WrapUnreadable(req.Key, err)
		}
		return nil
	})
}

package block

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/table"
)

// PendingBlock describes a block that is one copy short of its write quorum. Copies are in flight to Holders, and
// any one of them makes the block durable.
type PendingBlock struct {
	Hash    Hash           `cbor:"1,keyasint"`
	Owner   Owner          `cbor:"2,keyasint"`
	Holders []rt.NodeID    `cbor:"3,keyasint"`
	Plan    migration.Plan `cbor:"4,keyasint,omitzero"` // layout plan under which the block is being written
}

// MarshalPending encodes blocks that are one copy short of their write quorum as the preconditions of a
// table.SpeculativeCommit write, which commits only once they are durable.
func MarshalPending(pending []PendingBlock) ([]byte, error) { return codec.Marshal(pending) }

const (
	// pendingMax and holdersMax limit the pending blocks per speculative write and the holders per pending
	// block.
	pendingMax = 64
	holdersMax = 64
	// awaitDurableCallsMax limits the methodAwaitDurable calls waiting on this node. It is half of the concurrent calls
	// allowed per peer (see rpc.Config), so that they cannot crowd out a peer's other calls.
	awaitDurableCallsMax = 512
)

type awaitDurableRequest struct {
	Hash  Hash           `cbor:"1,keyasint"`
	Owner Owner          `cbor:"2,keyasint"`
	Plan  migration.Plan `cbor:"3,keyasint,omitzero"`
}

type awaitDurableResponse struct{}

// methodAwaitDurable is sent by a replica of an object row to a replica of one of its blocks. It returns once the
// block is durable there, so that a speculative write can commit.
var methodAwaitDurable = rpc.NewMethod[awaitDurableRequest, awaitDurableResponse]("block.await_durable", rpc.Meta)

// asPendingBlock returns the PendingBlock for a block write that is exactly one copy short of its quorum, if
// all outstanding replicas are distant. A speculative write gains no time with a nearby replica, which can
// respond to the coordinator as quickly as to any other node.
func (s *Store) asPendingBlock(h Hash, owner Owner, view migration.View, called []rt.NodeID,
	tally *quorum.Tally) (p PendingBlock, ok bool) {
	// During a migration, one more copy need not complete the quorum of every live set.
	if len(view.Live) != 1 || tally.StoredCount() == 0 || tally.StoredCount() != view.Live[0].Write-1 {
		return p, false
	}

	// A replica that was not called may get a forwarded copy, but that never counts (invariant 13).
	left := slices.DeleteFunc(slices.Clone(called), tally.Answered)
	near := slices.ContainsFunc(left, func(n rt.NodeID) bool { return !s.Endpoint.Estimate(n).IsFar() })
	return PendingBlock{Hash: h, Owner: owner, Holders: left, Plan: view.Plan()}, len(left) > 0 && !near
}

// awaitPending waits until the pending blocks of a speculative write are durable, by asking their replicas in
// this node's zone.
//
// Errors: table.ErrPrecondition if a block has no outstanding replica in this zone.
func (s *Store) awaitPending(ctx context.Context, needs []byte) error {
	var pending []PendingBlock
	if err := codec.Unmarshal(needs, &pending); err != nil {
		return err
	}
	if len(pending) > pendingMax {
		return fmt.Errorf("%d pending blocks, at most %d: %w", len(pending), pendingMax, rpc.ErrMalformed)
	}

	// Asking another zone would cost the round trip that the speculative commit is meant to save. Refusing is safe,
	// since this replica has not merged the row.
	near := make([]rt.NodeID, len(pending))
	for i, p := range pending {
		at := slices.IndexFunc(p.Holders, s.Topology.SameZone)
		if at < 0 || len(p.Holders) > holdersMax {
			return table.ErrPrecondition
		}
		near[i] = p.Holders[at]
	}

	group := rt.NewGroup(s.Env, ctx)
	defer group.Cancel()
	for i, p := range pending {
		group.Go("wait for a block", func(ctx context.Context) error {
			_, err := methodAwaitDurable.Call(ctx, s.Endpoint, near[i],
				&awaitDurableRequest{Hash: p.Hash, Owner: p.Owner, Plan: p.Plan})
			if err != nil {
				group.Cancel() // one failure decides the outcome
			}
			return err
		})
	}
	return group.Wait()
}

// handleAwaitDurable waits until a block and its owner's reference are durable on this node under the coordinator's
// plan. A copy stored behind the fence of a newer layout does not count toward that plan's quorum.
//
// Errors: table.ErrPrecondition, ErrReferenceDeleted, migration.ErrOldLayout, or the error from storing the
// block.
func (s *Store) handleAwaitDurable(ctx context.Context, _ rt.NodeID,
	req *awaitDurableRequest) (*awaitDurableResponse, error) {
	if !s.heldCalls.TryAcquire(1) {
		return nil, table.ErrPrecondition
	}
	defer s.heldCalls.Release(1)

	err := s.Local.AwaitDurable(ctx, req.Hash, req.Owner, req.Plan)
	if errors.Is(err, local.ErrFragment) {
		// The coordinator is one copy short, and a fragment cannot complete a quorum of copies.
		return nil, table.ErrPrecondition
	}
	return nil, err
}

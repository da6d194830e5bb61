package block

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// releaseBatchMax is the maximum number of references changed by one message, in one transaction.
	releaseBatchMax = 256
	// markTimeout is the timeout for one replica to apply a batch of reference changes.
	markTimeout = 10 * time.Second
)

// releaseRequest asks a replica to mark an owner's references to some blocks as deleted.
type releaseRequest struct {
	Owner  Owner    `cbor:"1,keyasint"`
	Hashes [][]byte `cbor:"2,keyasint"`
	// At is the timestamp of the deletion.
	At hlc.Stamp `cbor:"4,keyasint"`
	// Plan is the oldest of the sender's layout plans for these blocks.
	Plan migration.Plan `cbor:"3,keyasint,omitzero"`
}

type releaseResponse struct{}

// methodRelease is sent by a coordinator to the replicas of blocks to permanently delete an owner's
// references.
var methodRelease = rpc.NewMethod[releaseRequest, releaseResponse]("block.release", rpc.Meta)

// DeleteReferences permanently marks an owner's references to the given blocks as deleted. The caller must have
// established that the owner no longer exists. Release returns once a write quorum of every live replica set
// of each block has the marks, and updates the remaining replicas in the background. References that a
// replica has not seen are marked too, so that a late write is refused. Release is idempotent.
//
// Errors: *quorum.Error for the first block that missed its quorum; other blocks may have been released.
// Cost: 1 round trip per 256 hashes.
func (s *Store) DeleteReferences(ctx context.Context, owner Owner, hashes []Hash) error {
	for page := range slices.Chunk(hashes, releaseBatchMax) {
		if err := s.releaseBatch(ctx, owner, page); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) releaseBatch(ctx context.Context, owner Owner, page []Hash) error {
	now, err := s.clock.Now(ctx)
	if err != nil {
		return err
	}
	return s.updateReferences(ctx, page, func(ctx context.Context, to replicaBatch) error {
		req := &releaseRequest{Owner: owner, Plan: to.plan, At: now}
		for _, at := range to.indexes {
			req.Hashes = append(req.Hashes, page[at][:])
		}
		_, err := methodRelease.Call(ctx, s.endpoint, to.node, req)
		return err
	})
}

// updateReferences sends a reference change to the replicas of a batch of blocks, and returns once each block
// has a write quorum in every live replica set. If a replica refuses an outdated plan, it learns the newer
// layout and retries.
func (s *Store) updateReferences(ctx context.Context, page []Hash, call func(context.Context,
	replicaBatch) error) error {
	for {
		batches, views, err := s.groupByReplica(page)
		if err != nil {
			return err
		}
		replanned := func() bool {
			_, now, err := s.groupByReplica(page)
			return err == nil && !slices.EqualFunc(now, views, samePlan)
		}
		fails, err := s.updateReferencesOnce(ctx, page, batches, views, call)
		if err == nil || !quorum.RefreshLayout(ctx, s.topology, fails, replanned) {
			return err
		}
		s.env.Sometimes("references marked again with a newer layout", true)
	}
}

func samePlan(a, b migration.View) bool { return a.Plan() == b.Plan() }

// updateReferencesOnce sends a reference change to the replicas once, without retrying under a newer layout.
// It returns the failures of the first block that misses its quorum.
func (s *Store) updateReferencesOnce(ctx context.Context, page []Hash, batches []replicaBatch, views []migration.View,
	call func(context.Context, replicaBatch) error) ([]quorum.ReplicaFailure, error) {
	nodes := make([]rt.NodeID, len(batches))
	for i, a := range batches {
		nodes[i] = a.node
	}
	round := quorum.StartRound(s.quorum, nodes, 0, markTimeout,
		func(ctx context.Context, to rt.NodeID) (struct{}, error) {
			return struct{}{}, call(ctx, batches[slices.Index(nodes, to)])
		})
	tallies := make([]*quorum.Tally, len(page))
	for i, view := range views {
		tallies[i] = quorum.NewTally(view, false)
	}
	for reply := range round.Gather(ctx, 0, tallies...) {
		for _, tally := range tallies {
			tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))
		}
	}
	for i, tally := range tallies {
		if tally.Verdict(false) != quorum.Acked {
			round.Close()
			return tally.Failures(), s.quorumError(page[i], tally, round.Err())
		}
	}
	round.FinishInBackground(int64(len(page) * len(Hash{})))
	return nil, nil
}

func (s *Store) handleRelease(ctx context.Context, _ rt.NodeID, req *releaseRequest) (*releaseResponse, error) {
	hashes, err := parseHashes(req.Hashes, releaseBatchMax)
	if err != nil {
		return nil, err
	}
	if req.Owner == (Owner{}) || req.At == 0 {
		return nil, fmt.Errorf("release request has no owner or no timestamp: %w", rpc.ErrMalformed)
	}
	row, err := s.rows.tombstoneRow(req.Owner, req.At)
	if err != nil {
		return nil, err
	}
	return nil, s.updateRefsIfPlanCurrent(ctx, hashes, req.Plan, func(tx *replica.Tx, _ int) error {
		return s.tables.MergeUnvoted(tx, []replica.Row{row})
	})
}

// updateRefsIfPlanCurrent calls change for each block in a single transaction. It fails with
// migration.ErrOldLayout if the sender chose the replicas under a layout that this node no longer accepts.
func (s *Store) updateRefsIfPlanCurrent(ctx context.Context, hashes []Hash, p migration.Plan,
	change func(tx *replica.Tx, i int) error) error {
	return s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for i, h := range hashes {
			tx := rows(h[:])
			if i == 0 {
				if _, err := migration.AdmitWrite(s.env, tx.Records(), p); err != nil {
					return err
				}
			}
			if err := change(tx, i); err != nil {
				return err
			}
		}
		return nil
	})
}

// markCodedRequest asks a replica to mark an owner's references to some blocks as coded.
type markCodedRequest struct {
	Owner  Owner          `cbor:"1,keyasint"`
	Hashes [][]byte       `cbor:"2,keyasint"`
	Plan   migration.Plan `cbor:"3,keyasint,omitzero"`
}

type markCodedResponse struct{}

// methodMarkCoded is sent to the replicas of blocks whose owner has moved to an erasure-coded storage class.
var methodMarkCoded = rpc.NewMethod[markCodedRequest, markCodedResponse]("block.mark_coded", rpc.Meta)

// MarkCoded sets Ref.Coded in an owner's references to the given blocks, which the trim job then replaces with
// fragments. It changes only references that exist, so it cannot revive the blocks of a deleted owner. It returns
// once a write quorum of every live replica set of each block has responded, and is idempotent.
//
// Errors: *quorum.Error for the first block that missed its quorum; other blocks may have been marked.
// Cost: 1 round trip per 256 hashes.
func (s *Store) MarkCoded(ctx context.Context, owner Owner, hashes []Hash) error {
	for page := range slices.Chunk(hashes, releaseBatchMax) {
		err := s.updateReferences(ctx, page, func(ctx context.Context, to replicaBatch) error {
			req := &markCodedRequest{Owner: owner, Plan: to.plan}
			for _, at := range to.indexes {
				req.Hashes = append(req.Hashes, page[at][:])
			}
			_, err := methodMarkCoded.Call(ctx, s.endpoint, to.node, req)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) handleMarkCoded(ctx context.Context, _ rt.NodeID, req *markCodedRequest) (*markCodedResponse, error) {
	hashes, err := parseHashes(req.Hashes, releaseBatchMax)
	if err != nil {
		return nil, err
	}
	return nil, s.updateRefsIfPlanCurrent(ctx, hashes, req.Plan, func(tx *replica.Tx, _ int) error {
		ref, exists, err := s.rows.refs.Get(&tx.Reader, req.Owner[:])
		if err != nil || !exists || !ref.isLive() || ref.Coded {
			return err
		}
		ref.Coded = true
		return s.rows.refs.Merge(tx, req.Owner[:], ref)
	})
}

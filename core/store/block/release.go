package block

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/transfer"
	"granary/core/store/table/replica"
)

const (
	// ReleaseBatchMax is the maximum number of references changed by one message.
	ReleaseBatchMax = 256
	// markTimeout is the timeout for one replica to apply a batch of reference changes.
	markTimeout = 10 * time.Second
)

// releaseRequest asks a replica to mark block references as deleted.
type releaseRequest struct {
	Owners []Owner  `cbor:"1,keyasint"` // one for each hash
	Hashes [][]byte `cbor:"2,keyasint"`
	// At is the timestamp of the deletion.
	At hlc.Stamp `cbor:"4,keyasint"`
	// Plan is the oldest of the sender's layout plans for these blocks.
	Plan migration.Plan `cbor:"3,keyasint,omitzero"`
}

type releaseResponse struct{}

// methodRelease is sent by a coordinator to the replicas of blocks to permanently delete references.
var methodRelease = rpc.NewMethod[releaseRequest, releaseResponse]("block.release", rpc.Meta)

// RefID identifies the reference of one owner to one block.
type RefID struct {
	Hash  Hash
	Owner Owner
}

// DeleteReferences permanently marks references as deleted. The caller must have established that their owners no
// longer exist. It returns once a write quorum of every live replica set of each block has the marks, and updates
// the remaining replicas in the background. References that a replica has not seen are marked too, so that a late
// write is refused. It is idempotent.
//
// Errors: *quorum.Error for the first block that missed its quorum; other blocks may have been released.
// Cost: 1 round trip per ReleaseBatchMax references.
func (s *Store) DeleteReferences(ctx context.Context, refs []RefID) error {
	for batch := range slices.Chunk(refs, s.Env.BatchLimit("block: releases per message", ReleaseBatchMax)) {
		if err := s.releaseBatch(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) releaseBatch(ctx context.Context, refs []RefID) error {
	page := make([]Hash, len(refs))
	for i, r := range refs {
		page[i] = r.Hash
	}
	now, err := s.Clock.Now(ctx)
	if err != nil {
		return err
	}
	return s.UpdateReferences(ctx, page, func(ctx context.Context, to transfer.ReplicaBatch) error {
		req := &releaseRequest{Plan: to.Plan, At: now}
		for _, at := range to.Indexes {
			req.Hashes, req.Owners = append(req.Hashes, page[at][:]), append(req.Owners, refs[at].Owner)
		}
		_, err := methodRelease.Call(ctx, s.Endpoint, to.Node, req)
		return err
	})
}

// UpdateReferences sends a reference change to the replicas of a batch of blocks, and returns once each block
// has a write quorum in every live replica set. If a replica refuses an outdated plan, it learns the newer
// layout and retries. If a quorum needs a congested replica, the batch is divided into several messages.
func (s *Store) UpdateReferences(ctx context.Context, page []Hash, call func(context.Context,
	transfer.ReplicaBatch) error) error {
	pacer := s.Tables.Throttle().PacerFor(len(page), func(i int) []byte { return page[i][:] })
	for from, to := range pacer.Batches(len(page)) {
		err := s.updateReferenceBatch(ctx, page[from:to], func(ctx context.Context, b transfer.ReplicaBatch) error {
			b.Indexes = slices.Clone(b.Indexes)
			for i := range b.Indexes {
				b.Indexes[i] += from
			}
			return call(ctx, b)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Pacer returns a Pacer for background work on the metadata of many blocks.
func (s *Store) Pacer() replica.Pacer { return s.Tables.Store.Pacer() }

// updateReferenceBatch is UpdateReferences for the blocks of one message.
func (s *Store) updateReferenceBatch(ctx context.Context, page []Hash,
	call func(context.Context, transfer.ReplicaBatch) error) error {
	for {
		batches, views, err := s.GroupByReplica(page)
		if err != nil {
			return err
		}
		replanned := func() bool {
			_, now, err := s.GroupByReplica(page)
			return err == nil && !slices.EqualFunc(now, views, samePlan)
		}

		// Repeating the change is harmless, because it is idempotent. It is repeated only if the plan has really
		// changed, so the loop ends.
		fails, err := s.updateReferencesOnce(ctx, page, batches, views, call)
		if err == nil || !quorum.RefreshLayout(ctx, s.Topology, fails, replanned) {
			return err
		}
		s.Env.Sometimes("references marked again with a newer layout", true)
	}
}

func samePlan(a, b migration.View) bool { return a.Plan() == b.Plan() }

// updateReferencesOnce sends a reference change to the replicas once, without retrying under a newer layout.
// It returns the failures of the first block that misses its quorum.
func (s *Store) updateReferencesOnce(ctx context.Context, page []Hash, batches []transfer.ReplicaBatch,
	views []migration.View,
	call func(context.Context, transfer.ReplicaBatch) error) ([]quorum.ReplicaFailure, error) {
	nodes := make([]rt.NodeID, len(batches))
	for i, a := range batches {
		nodes[i] = a.Node
	}
	round := quorum.StartRound(s.Quorum, nodes, 0, markTimeout,
		func(ctx context.Context, to rt.NodeID) (struct{}, error) {
			return struct{}{}, call(ctx, batches[slices.Index(nodes, to)])
		})

	// The blocks have different replicas, so each needs its own tally. A node reports success only if it has applied
	// its whole batch.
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
		if !tally.AssertReadable(s.Env) {
			round.Close()
			return nil, rt.ErrAssertion
		}
	}
	round.FinishInBackground(int64(len(page) * len(Hash{})))
	return nil, nil
}

func (s *Store) handleRelease(ctx context.Context, _ rt.NodeID, req *releaseRequest) (*releaseResponse, error) {
	hashes, err := transfer.ParseHashes(req.Hashes, ReleaseBatchMax)
	if err != nil {
		return nil, err
	}
	if len(req.Owners) != len(hashes) || slices.Contains(req.Owners, Owner{}) || req.At == 0 {
		return nil, fmt.Errorf("release request has no owner or no timestamp: %w", rpc.ErrMalformed)
	}
	return nil, s.Local.Index.ReleaseRefs(ctx, req.Owners, hashes, req.At, req.Plan)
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
// once a write quorum of every live replica set of each block has the marks, and is idempotent.
//
// Errors: *quorum.Error for the first block that missed its quorum; other blocks may have been marked. It matches
// migration.ErrSyncing if a replica has not received the references yet.
// Cost: 1 round trip per 256 hashes.
func (s *Store) MarkCoded(ctx context.Context, owner Owner, hashes []Hash) error {
	for page := range slices.Chunk(hashes, s.Env.BatchLimit("block: coded marks per message", ReleaseBatchMax)) {
		err := s.UpdateReferences(ctx, page, func(ctx context.Context, to transfer.ReplicaBatch) error {
			req := &markCodedRequest{Owner: owner, Plan: to.Plan}
			for _, at := range to.Indexes {
				req.Hashes = append(req.Hashes, page[at][:])
			}
			_, err := methodMarkCoded.Call(ctx, s.Endpoint, to.Node, req)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) handleMarkCoded(ctx context.Context, _ rt.NodeID, req *markCodedRequest) (*markCodedResponse, error) {
	hashes, err := transfer.ParseHashes(req.Hashes, ReleaseBatchMax)
	if err != nil {
		return nil, err
	}
	return nil, s.Local.Index.MarkRefsCoded(ctx, req.Owner, hashes, req.Plan)
}

// GroupByReplica groups blocks by replica, sorted by node ID. views holds each block's layout view.
func (s *Store) GroupByReplica(page []Hash) (all []transfer.ReplicaBatch, views []migration.View, err error) {
	at := map[rt.NodeID]int{}
	for i, h := range page {
		view, err := s.Topology.View(layout.PrefixOf(h[:]))
		if err != nil {
			return nil, nil, err
		}
		views = append(views, view)
		for _, n := range view.Targets() {
			k, known := at[n]
			if !known {
				k = len(all)
				at[n], all = k, append(all, transfer.ReplicaBatch{Node: n, Plan: view.Plan()})
			}
			all[k].Indexes = append(all[k].Indexes, i)
			all[k].Plan = all[k].Plan.Min(view.Plan())
		}
	}
	slices.SortFunc(all, func(a, b transfer.ReplicaBatch) int { return a.Node.Compare(b.Node) })
	return all, views, nil
}

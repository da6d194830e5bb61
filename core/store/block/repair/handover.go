package repair

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
	"granary/core/store/table/replica"
)

// A node keeps a block while it has a reference to it, which is a row that names an object or upload. After a
// layout change, a former replica drops those rows even if the new replicas, which may be full, have not
// fetched the blocks. The handover is the check that precedes the removal of its files. A plan names the layout
// version under which a question is asked, so that a node which lacks the rows of that version does not answer
// it.

// handoverRequest names blocks, each with the plan of a read of its references.
type handoverRequest struct {
	Hashes [][]byte         `cbor:"1,keyasint"`
	Plans  []migration.Plan `cbor:"2,keyasint"`
}

type handoverResponse struct {
	States []local.HandoverState `cbor:"1,keyasint"` // one for each block
}

// methodHandover is sent by a former replica of blocks to the current ones, to ask whether it may remove its files.
var methodHandover = rpc.NewMethod[handoverRequest, handoverResponse]("block.handover", rpc.Meta)

func (s *Service) handleHandover(ctx context.Context, _ rt.NodeID, req *handoverRequest) (*handoverResponse, error) {
	hashes, err := transfer.ParseHashes(req.Hashes, removalBatch)
	if err != nil {
		return nil, err
	}
	if len(req.Plans) != len(hashes) {
		return nil, fmt.Errorf("%d plans for %d blocks: %w", len(req.Plans), len(hashes), rpc.ErrMalformed)
	}
	return &handoverResponse{States: s.local.HandoverStates(ctx, hashes, req.Plans)}, nil
}

// checkHandover postpones the removal of the blocks whose replicas may still need this node's file. A former replica
// has dropped its references, so only the current replicas can tell. They must all have the block, or all agree that
// it is unreferenced.
//
// If this node is itself a replica of a block, its own references decide. The result then has the plan for
// local.Store.Remove at the block's index.
func (s *Service) checkHandover(ctx context.Context, page []local.DeleteQueueEntry) ([]*migration.Plan, error) {
	own := make([]*migration.Plan, len(page))

	// Find out who decides about each block, and collect one request for each other node. The read set consists
	// of the replicas that currently serve the block's partition.
	plans := make([]migration.Plan, len(page))
	var replicas []transfer.ReplicaBatch
	for i, entry := range page {
		view, err := s.topology.View(layout.PrefixOf(entry.Hash[:]))
		if err != nil {
			return nil, err
		}
		plans[i] = view.Plan()
		switch set := view.ReadSet(); {
		case set.Emergency: // so many replicas were lost that no node is known to have all references
			page[i].Postponed = true
		case slices.Contains(set.Nodes, s.env.Self()):
			own[i] = &plans[i]
		default:
			for _, id := range set.Nodes {
				replicas = addToBatch(replicas, id, i)
			}
		}
	}

	if slices.Contains(own, nil) {
		s.removal.handoverAt.Store(int64(s.env.Now()))
	}

	// A replica that does not answer counts as pending, so it holds up only its own blocks.
	answers := make([][]local.HandoverState, len(replicas))
	err := rt.Each(ctx, s.env, "handover", len(replicas), len(replicas), func(ctx context.Context, i int) error {
		req := &handoverRequest{}
		for _, at := range replicas[i].Indexes {
			req.Hashes = append(req.Hashes, page[at].Hash[:])
			req.Plans = append(req.Plans, plans[at])
		}
		answers[i] = s.askForHandover(ctx, replicas[i].Node, req)
		return nil
	})
	if err != nil {
		return nil, err
	}

	// The answers must be unanimous. If one replica has the block and another finds it unreferenced, the second
	// may merely have missed the reference, and the block would be left with too few copies.
	previous := map[int]local.HandoverState{}
	for i, batch := range replicas {
		for n, at := range batch.Indexes {
			state := answers[i][n]
			other, hasOther := previous[at]
			disagrees := hasOther && other != state
			if state == local.HandoverPending || disagrees {
				s.env.Sometimes("a former replica kept a block", true)
				page[at].Postponed = true
			}
			previous[at] = state
		}
	}
	return own, nil
}

// FindKeptBlocks durably requests a names-only scrub, which records the files that this node keeps for other nodes. A
// replacement store has no references to them, so resync does not adopt them.
//
// Errors: any error from the metadata store.
func (s *Service) FindKeptBlocks(ctx context.Context) error {
	j, now := s.scrub, s.env.Wall().UnixMilli()
	j.lock.Lock()
	j.state.DisksInUse = nil     // every disk counts as new
	if j.state.Last.Began == 0 { // the job's first step would take the disks to be empty
		j.state.Last = ScrubPass{Began: now, Ended: now}
	}
	j.lock.Unlock()
	defer j.job.Wake()
	return j.saveState(ctx)
}

// askForHandover returns a replica's state of each requested block. All are pending if it does not answer.
func (s *Service) askForHandover(ctx context.Context, node rt.NodeID, req *handoverRequest) []local.HandoverState {
	if s.endpoint.Connected(node) {
		ctx, cancel := s.env.WithTimeout(ctx, replica.ReadTimeout)
		defer cancel()
		resp, err := methodHandover.Call(ctx, s.endpoint, node, req)
		if err == nil && len(resp.States) == len(req.Hashes) {
			return resp.States
		}
	}
	return make([]local.HandoverState, len(req.Hashes))
}

// surveyFormerReplicas asks the other connected members for copies of the blocks that the replicas cannot restore.
// Their silence delays no migration, because they remove no block that a replica lacks.
func (s *Service) surveyFormerReplicas(ctx context.Context, page []local.Hash, views []migration.View,
	results []local.SurveyResult) error {
	var others []transfer.ReplicaBatch
	members := s.topology.DataHolders()
	for at, view := range views {
		if results[at].InTransit || local.Redundancy(results[at].Holdings) > 0 {
			continue
		}
		for _, id := range members {
			if id != s.env.Self() && !slices.Contains(view.Targets(), id) && s.endpoint.Connected(id) {
				others = addToBatch(others, id, at)
			}
		}
	}

	answers, err := s.queryPresence(ctx, page, others)
	for i, answer := range answers {
		for n, at := range others[i].Indexes {
			if held, ok := answer.RecordedHolding(n); ok && held.IsCopy() { // fragments are left to surveyAllMembers
				s.env.Sometimes("only a former replica had a block", true)
				addHolding(&results[at], held, answer)
			}
		}
	}
	return err
}

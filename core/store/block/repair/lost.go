package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
	"granary/core/store/table/replica"
)

const (
	// LostMax is the maximum number of blocks per call of ListLost or MarkLost.
	LostMax = transfer.PresenceQueryMax
	// searchTimeout is the time a cluster member has to search its disks for blocks.
	searchTimeout = time.Minute
	// lossCheckTimeout is that time for a single block, for which a client is waiting.
	lossCheckTimeout = 3 * time.Second
)

// ErrNoReference means that a node cannot mark a block as lost because it has no live reference to it.
var ErrNoReference = errors.New("no object references the block")

// LostBlock is a block that has live references on this node but no copy on any reachable replica.
type LostBlock struct {
	Hash local.Hash
	// MarkedLost is set if MarkLost has marked the block, so that it no longer counts as missing.
	MarkedLost bool
	// Refs are the block's live references on this node, at most 64.
	Refs []local.Ref
}

// CountUnavailable returns the number of blocks that have live references on this node, have no copy on any
// reachable replica, are not marked lost, and may be needed by an object. It does not scan the queue.
func (s *Service) CountUnavailable() (int64, error) {
	gone, err := s.index.Repairs.CountUsedByRank(local.RankConfirmedMissing)
	if err != nil {
		return 0, err
	}
	silent, err := s.index.Repairs.CountUsedByRank(local.RankUnavailable)
	return gone + silent, err
}

// CountUnavailableUpTo is like CountUnavailable, but returns at most limit.
func (s *Service) CountUnavailableUpTo(limit int) (int, error) {
	n, err := s.CountUnavailable()
	return int(min(n, int64(limit))), err
}

// CountUnconfirmed returns the number of unavailable blocks that an unresponsive node or an offline disk may hold. A
// migration waits for them until that node or disk returns, or is given up.
func (s *Service) CountUnconfirmed() int64 {
	return s.index.Repairs.CountRank(local.RankUnavailable)
}

// ListLost returns up to LostMax blocks that have live references on this node and no copy on any reachable
// replica, including blocks already marked lost but no others that are unused. The list is in hash order and starts
// after the given hash.
func (s *Service) ListLost(after local.Hash) ([]LostBlock, error) {
	var list []LostBlock
	for _, r := range []local.Rank{local.RankConfirmedMissing, local.RankMarkedLost, local.RankUnavailable} {
		page, err := s.index.Repairs.ListUsedByRank(r, after, LostMax)
		if err != nil {
			return nil, err
		}
		for _, h := range page {
			list = append(list, LostBlock{Hash: h, MarkedLost: r == local.RankMarkedLost})
		}
	}

	slices.SortFunc(list, func(a, b LostBlock) int { return a.Hash.Compare(b.Hash) })
	list = list[:min(len(list), LostMax)]
	for i := range list {
		var err error
		if list[i].Refs, err = s.index.LiveRefs(list[i].Hash); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// MarkLost marks blocks that no cluster member holds as lost. They then no longer count as missing, even on a
// node that later takes over their references. No data is deleted: objects that reference the blocks remain,
// and reading them fails with ErrLost. A copy that reappears later is resynced as usual. The result has one
// entry per block: nil, or the reason why the block was not marked. After ErrNoReference, another node may succeed.
//
// A block is marked only if every member that is not itself marked lost has searched all its disks and found
// no intact copy, because an unresponsive member or an offline disk may hold the last one. Fragments prevent the
// mark only if they suffice to restore the block.
//
// Errors: members did not respond, or the marks did not reach a write quorum. Any subset of the blocks may
// then be marked, and the call can be repeated.
func (s *Service) MarkLost(ctx context.Context, hashes []local.Hash) ([]error, error) {
	if len(hashes) > LostMax {
		return nil, fmt.Errorf("%d blocks, at most %d at once: %w", len(hashes), LostMax, rpc.ErrMalformed)
	}

	// Ask all members rather than the replicas, because a former replica may hold the last copy (invariant 11).
	rejections, err := s.searchAllMembers(ctx, hashes)
	if err != nil {
		return nil, err
	}

	var rowHashes []local.Hash // the block of each element of rows
	var rows []replica.Row
	for i, h := range hashes {
		if rejections[i] != nil {
			continue
		}
		lost, err := s.index.RefsWithLostMark(h)
		if err != nil {
			return nil, err
		}
		if len(lost) == 0 {
			rejections[i] = ErrNoReference
		}
		for _, row := range lost {
			rowHashes, rows = append(rowHashes, h), append(rows, row)
		}
	}

	// A copy may have appeared since the search. Its replica then refuses the mark, or clears it later.
	for len(rowHashes) > 0 {
		n := min(len(rowHashes), s.env.BatchLimit("block: lost marks per message", block.ReleaseBatchMax))
		if err := s.sendLostMarks(ctx, rowHashes[:n], rows[:n]); err != nil {
			return nil, err
		}
		rowHashes, rows = rowHashes[n:], rows[n:]
	}
	return rejections, nil
}

// IsLost reports whether MarkLost would find a block lost now. It returns false if a member or a disk is absent, or a
// member does not answer within lossCheckTimeout.
func (s *Service) IsLost(ctx context.Context, h local.Hash) bool {
	isAbsent := func(n rt.NodeID) bool { return n != s.env.Self() && !s.endpoint.Connected(n) }
	if slices.ContainsFunc(s.topology.DataHolders(), isAbsent) {
		return false
	}
	ctx, cancel := s.endpoint.WithTimeout(ctx, lossCheckTimeout)
	defer cancel()
	rejections, err := s.searchAllMembers(ctx, []local.Hash{h})
	return err == nil && rejections[0] == nil
}

// searchAllMembers asks every cluster member to search its disks for the blocks. For each block it returns an
// error if a member has a copy or the members together have enough fragments, and otherwise nil.
func (s *Service) searchAllMembers(ctx context.Context, hashes []local.Hash) ([]error, error) {
	members := s.topology.DataHolders()
	req := &transfer.PresenceQuery{}
	for _, h := range hashes {
		req.Hashes = append(req.Hashes, h[:])
	}

	have, failed := make([]*transfer.PresenceResponse, len(members)), make([]error, len(members))
	err := rt.Each(ctx, s.env, "seek", len(members), len(members), func(ctx context.Context, i int) error {
		ctx, cancel := s.env.WithTimeout(ctx, searchTimeout)
		defer cancel()
		resp, err := methodSearchDisks.Call(ctx, s.endpoint, members[i], req)
		if err == nil && len(resp.Have) != len(hashes) {
			err = rpc.ErrMalformed
		}
		if err != nil {
			failed[i] = fmt.Errorf("%s did not report which blocks it holds: %w", s.topology.Describe(members[i]), err)
		}
		have[i] = resp
		return nil
	})

	// Every member must answer, because a silent one may hold the last copy.
	if err := errors.Join(append(failed, err)...); err != nil {
		return nil, err
	}

	rejections := make([]error, len(hashes))
	for n := range hashes {
		var found []local.Holding
		for i, resp := range have {
			if held, ok := resp.Holding(n); ok && held.IsCopy() {
				rejections[n] = fmt.Errorf("%s has a copy", s.topology.Describe(members[i]))
			} else if ok {
				found = append(found, held)
			}
		}
		if local.Redundancy(found) > 0 {
			rejections[n] = errors.New("the nodes have enough fragments to restore the block")
		}
	}
	return rejections, nil
}

// methodSearchDisks is sent to every member before blocks are marked lost, to ask which of them are on its disks,
// regardless of its presence records. A migration sends it to the replicas before it stops waiting for a block.
var methodSearchDisks = rpc.NewMethod[transfer.PresenceQuery, transfer.PresenceResponse]("block.search_disks", rpc.Meta)

// handleSearchDisks searches this node's disks for blocks, ignoring presence records. It fails if any disk is
// offline.
func (s *Service) handleSearchDisks(ctx context.Context, _ rt.NodeID,
	req *transfer.PresenceQuery) (*transfer.PresenceResponse, error) {
	hashes, err := transfer.ParseHashes(req.Hashes, transfer.PresenceQueryMax)
	if err != nil {
		return nil, err
	}
	if absent := local.OfflineDiskErrors(s.local.MemberDisks()); len(absent) > 0 {
		return nil, errors.Join(absent...)
	}

	resp := &transfer.PresenceResponse{Have: make([]byte, len(hashes))}
	for i, h := range hashes {
		held, intact, err := s.local.FindIntactFile(ctx, h)
		if err != nil {
			return nil, err
		}
		if intact {
			resp.SetHolding(i, held)
		}
	}
	return resp, nil
}

// markLostRequest carries reference rows that have the lost mark set.
type markLostRequest struct {
	Hashes [][]byte       `cbor:"1,keyasint"`
	Rows   []replica.Row  `cbor:"2,keyasint"` // one row per hash
	Plan   migration.Plan `cbor:"3,keyasint,omitzero"`
}

type markLostResponse struct{}

// methodMarkLost is sent to the replicas of blocks that no member holds, to set the lost mark on their
// references.
var methodMarkLost = rpc.NewMethod[markLostRequest, markLostResponse]("block.mark_lost", rpc.Meta)

// sendLostMarks writes the marked reference rows to a write quorum of their blocks' replicas.
func (s *Service) sendLostMarks(ctx context.Context, at []local.Hash, rows []replica.Row) error {
	return s.blocks.UpdateReferences(ctx, at, func(ctx context.Context, to transfer.ReplicaBatch) error {
		req := &markLostRequest{Plan: to.Plan}
		for _, i := range to.Indexes {
			req.Hashes, req.Rows = append(req.Hashes, at[i][:]), append(req.Rows, rows[i])
		}
		_, err := methodMarkLost.Call(ctx, s.endpoint, to.Node, req)
		return err
	})
}

func (s *Service) handleMarkLost(ctx context.Context, _ rt.NodeID, req *markLostRequest) (*markLostResponse, error) {
	hashes, err := transfer.ParseHashes(req.Hashes, block.ReleaseBatchMax)
	if err != nil {
		return nil, err
	}
	if len(req.Rows) != len(hashes) {
		return nil, fmt.Errorf("%d rows for %d blocks: %w", len(req.Rows), len(hashes), rpc.ErrMalformed)
	}
	return nil, s.index.MarkRefsLost(ctx, hashes, req.Rows, req.Plan)
}

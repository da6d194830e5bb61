package block

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// LostMax is the maximum number of blocks per call of ListLost or MarkLost.
	LostMax = presenceQueryMax
	// lostRefsMax is the maximum number of references reported per LostBlock.
	lostRefsMax = 64
	// searchTimeout is the time a cluster member has to search its disks for blocks.
	searchTimeout = time.Minute
)

// ErrLost means that an operator marked the block as lost because no cluster member had a copy.
var ErrLost = rpc.RegisterError("block.lost", errors.New("the block is marked lost: no node has it"))

// ErrNoReference means that a node cannot mark a block as lost because it has no live reference to it.
var ErrNoReference = errors.New("no object references the block")

// errBlockPresent means that a block cannot be marked lost because a replica has it.
var errBlockPresent = rpc.RegisterError("block.here", errors.New("the block is not lost: this node has a copy"))

// LostBlock is a block that has live references on this node but no copy on any reachable replica.
type LostBlock struct {
	Hash Hash
	// MarkedLost is set if MarkLost has marked the block, so that it no longer counts as missing.
	MarkedLost bool
	// Refs are the block's live references on this node, at most 64.
	Refs []Ref
}

// CountUnavailable returns the number of blocks that have live references on this node, have no copy on any
// reachable replica, are not marked lost, and may be needed by an object.
func (s *Store) CountUnavailable() (int64, error) {
	gone, err := s.countUsedByRank(rankConfirmedMissing)
	if err != nil {
		return 0, err
	}
	silent, err := s.countUsedByRank(rankUnavailable)
	return gone + silent, err
}

// CountUnconfirmed returns the number of unavailable blocks that a node which does not respond may hold. A migration
// waits for them until that node responds or is marked lost.
func (s *Store) CountUnconfirmed() (int64, error) { return s.countRank(rankUnavailable) }

// ListLost returns up to LostMax blocks that have live references on this node and no copy on any reachable
// replica, including blocks already marked lost but no others that are unused. The list is in hash order and starts
// after the given hash.
func (s *Store) ListLost(after Hash) ([]LostBlock, error) {
	var list []LostBlock
	for _, r := range []repairRank{rankConfirmedMissing, rankMarkedLost, rankUnavailable} {
		page, err := s.listUsedByRank(r, after, LostMax)
		if err != nil {
			return nil, err
		}
		for _, h := range page {
			list = append(list, LostBlock{Hash: h, MarkedLost: r == rankMarkedLost})
		}
	}
	slices.SortFunc(list, func(a, b LostBlock) int { return a.Hash.Compare(b.Hash) })
	list = list[:min(len(list), LostMax)]
	for i := range list {
		var err error
		if list[i].Refs, err = s.liveRefs(list[i].Hash); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// liveRefs returns up to lostRefsMax of this node's live references to a block.
func (s *Store) liveRefs(h Hash) (refs []Ref, err error) {
	err = s.tables.ViewLocal(h[:], func(r *replica.Reader) error {
		return s.rows.refs.Scan(r, nil, nil, func(owner []byte, v refRow) bool {
			if v.isLive() {
				refs = append(refs, v.toRef(owner))
			}
			return len(refs) < lostRefsMax
		})
	})
	return refs, err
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
func (s *Store) MarkLost(ctx context.Context, hashes []Hash) ([]error, error) {
	if len(hashes) > LostMax {
		return nil, fmt.Errorf("%d blocks, at most %d at once: %w", len(hashes), LostMax, rpc.ErrMalformed)
	}
	rejections, err := s.searchAllMembers(ctx, hashes)
	if err != nil {
		return nil, err
	}
	var rowHashes []Hash // the block of each element of rows
	var rows []replica.Row
	for i, h := range hashes {
		if rejections[i] != nil {
			continue
		}
		lost, err := s.refsWithLostMark(h)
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
	for len(rowHashes) > 0 {
		n := min(len(rowHashes), releaseBatchMax)
		if err := s.sendLostMarks(ctx, rowHashes[:n], rows[:n]); err != nil {
			return nil, err
		}
		rowHashes, rows = rowHashes[n:], rows[n:]
	}
	return rejections, nil
}

// refsWithLostMark returns this node's live references to a block, with the lost mark set.
func (s *Store) refsWithLostMark(h Hash) (rows []replica.Row, err error) {
	err = s.tables.ViewLocal(h[:], func(r *replica.Reader) error {
		var failed error
		err := s.rows.refs.Scan(r, nil, nil, func(owner []byte, v refRow) bool {
			if !v.isLive() {
				return true
			}
			v.Lost |= 1
			row, err := s.rows.refs.EncodeRow(slices.Clone(owner), v)
			rows, failed = append(rows, row), err
			return err == nil
		})
		return errors.Join(err, failed)
	})
	return rows, err
}

// searchAllMembers asks every cluster member to search its disks for the blocks. For each block it returns an
// error if a member has a copy or the members together have enough fragments, and otherwise nil.
func (s *Store) searchAllMembers(ctx context.Context, hashes []Hash) ([]error, error) {
	members := s.topology.DataHolders()
	req := &presenceQuery{}
	for _, h := range hashes {
		req.Hashes = append(req.Hashes, h[:])
	}
	have, failed := make([]*presenceResponse, len(members)), make([]error, len(members))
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
	if err := errors.Join(append(failed, err)...); err != nil {
		return nil, err
	}
	rejections := make([]error, len(hashes))
	for n := range hashes {
		var found []Holding
		for i, resp := range have {
			if held, ok := resp.holding(n); ok && held.IsCopy() {
				rejections[n] = fmt.Errorf("%s has a copy", s.topology.Describe(members[i]))
			} else if ok {
				found = append(found, held)
			}
		}
		if redundancy(found) > 0 {
			rejections[n] = errors.New("the nodes have enough fragments to restore the block")
		}
	}
	return rejections, nil
}

// methodSearchDisks is sent to every member before blocks are marked lost, to ask which of them are on its disks,
// regardless of its presence records.
var methodSearchDisks = rpc.NewMethod[presenceQuery, presenceResponse]("block.seek", rpc.Meta)

// handleSearchDisks searches this node's disks for blocks, ignoring presence records. It fails if any disk is
// offline.
func (s *Store) handleSearchDisks(ctx context.Context, _ rt.NodeID, req *presenceQuery) (*presenceResponse, error) {
	hashes, err := parseHashes(req.Hashes, presenceQueryMax)
	if err != nil {
		return nil, err
	}
	if absent := OfflineDiskErrors(s.MemberDisks()); len(absent) > 0 {
		return nil, errors.Join(absent...)
	}
	resp := &presenceResponse{Have: make([]byte, len(hashes))}
	for i, h := range hashes {
		err := s.withHashLock(ctx, h, func() error {
			held, intact, err := s.searchDisks(ctx, h)
			if intact {
				resp.setHolding(i, held)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return resp, nil
}

// searchDisks reports whether a local disk has an intact file for the block, and asks the scrub to check a
// corrupt one. The caller must hold the hash lock.
//
// Errors: disk errors, since the disk may still return the block later.
func (s *Store) searchDisks(ctx context.Context, h Hash) (held Holding, intact bool, err error) {
	buf, err := s.checking.acquire(ctx)
	if err != nil {
		return held, false, err
	}
	defer buf.Release()
	stored, err := s.disk.Read(ctx, h, buf.mem[:0])
	if err == nil {
		err = s.codecs.verifyStored(ctx, stored, h)
	}
	if found := holdingOf(stored); err == nil && !found.IsCopy() {
		// After an interrupted write, another disk may have the copy that was to replace this fragment.
		best, err := s.findBestFile(ctx, h, buf)
		if best.disk != nil {
			found = best.Holding
		}
		return found, err == nil, err
	}
	if err == nil || ctx.Err() != nil {
		return holdingOf(stored), err == nil, err
	}
	s.reportUnreadable(h, err)
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrCorrupt) {
		return held, false, nil
	}
	return held, false, err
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
var methodMarkLost = rpc.NewMethod[markLostRequest, markLostResponse]("block.give_up", rpc.Meta)

// sendLostMarks writes the marked reference rows to a write quorum of their blocks' replicas.
func (s *Store) sendLostMarks(ctx context.Context, at []Hash, rows []replica.Row) error {
	return s.updateReferences(ctx, at, func(ctx context.Context, to replicaBatch) error {
		req := &markLostRequest{Plan: to.plan}
		for _, i := range to.indexes {
			req.Hashes, req.Rows = append(req.Hashes, at[i][:]), append(req.Rows, rows[i])
		}
		_, err := methodMarkLost.Call(ctx, s.endpoint, to.node, req)
		return err
	})
}

func (s *Store) handleMarkLost(ctx context.Context, _ rt.NodeID, req *markLostRequest) (*markLostResponse, error) {
	hashes, err := parseHashes(req.Hashes, releaseBatchMax)
	if err != nil {
		return nil, err
	}
	if len(req.Rows) != len(hashes) {
		return nil, fmt.Errorf("%d rows for %d blocks: %w", len(req.Rows), len(hashes), rpc.ErrMalformed)
	}
	return nil, s.updateRefsIfPlanCurrent(ctx, hashes, req.Plan, func(tx *replica.Tx, i int) error {
		if hasCopy(tx.Records(), hashes[i]) {
			return fmt.Errorf("block %v: %w", hashes[i], errBlockPresent)
		}
		if err := tx.ApplyRows(req.Rows[i : i+1]); err != nil {
			return err
		}
		return s.rows.updateMarkedLost(tx, replica.Address{PK: hashes[i][:]})
	})
}

// readStored reads a block's stored form from the local disk. A fragment is verified here, since that is cheap, and
// a block has few fragments to spare. A missing fragment, or one that the record does not name, is
// reported to the scrub.
//
// Errors: as Disk.Read, and ErrCorrupt, but ErrLost for a block that is marked lost.
func (s *Store) readStored(ctx context.Context, h Hash, dst []byte) ([]byte, error) {
	stored, err := s.disk.Read(ctx, h, dst)
	found := holdingOf(stored)
	if err == nil && !found.IsCopy() {
		_, err = parseFragment(h, stored)
	}
	if isDamage(err) || !found.IsCopy() {
		if recorded, present, _ := s.Holding(h); present && recorded != found {
			s.reportCorruption(h)
		}
	}
	if isDamage(err) && s.isMarkedLost(h) {
		err = fmt.Errorf("block %v: %w", h, ErrLost)
	}
	return stored, err
}

// isMarkedLost reports whether this node's repair queue has the block marked as lost.
func (s *Store) isMarkedLost(h Hash) (lost bool) {
	err := s.kv.View(func(r kv.Reader) error {
		why, needed := repairReason(r, h)
		lost = needed && why == reasonMarkedLost
		return nil
	})
	return err == nil && lost
}

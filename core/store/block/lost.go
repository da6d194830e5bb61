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
	// LostMax is how many blocks Lost returns, and MarkLost accepts, at once.
	LostMax = haveMax
	// lostRefsMax is how many references a LostBlock has.
	lostRefsMax = 64
	// seekTimeout bounds the time in which a member searches its disks.
	seekTimeout = time.Minute
)

// ErrLost means that a block was marked lost: no member of the cluster had it.
var ErrLost = rpc.RegisterError("block.lost", errors.New("the block is marked lost: no node has it"))

// errHere means that a block cannot be marked lost, because it is present.
var errHere = rpc.RegisterError("block.here", errors.New("the block is not lost: it is here"))

// LostBlock is a block with live references on this node, and without a copy on any reachable replica.
type LostBlock struct {
	Hash Hash
	// MarkedLost says that the block is not counted as missing any more.
	MarkedLost bool
	// Refs are its live references here, at most lostRefsMax.
	Refs []Ref
}

// Unavailable counts the blocks that have live references on this node, have no copy on any reachable
// replica, and are not marked lost.
func (s *Store) Unavailable() (int64, error) {
	gone, err := s.countRank(rankConfirmedMissing)
	if err != nil {
		return 0, err
	}
	silent, err := s.countRank(rankUnavailable)
	return gone + silent, err
}

// Lost lists up to LostMax blocks that have live references on this node and no copy on any reachable
// replica. They are in the order of their hashes, after a hash, and include those marked lost.
func (s *Store) Lost(after Hash) ([]LostBlock, error) {
	var list []LostBlock
	for _, r := range []rank{rankConfirmedMissing, rankMarkedLost, rankUnavailable} {
		lo := append(rankKey(r, after), 0)
		page, err := s.rankedIn(lo, kv.PrefixEnd(lo[:len(keyRank)+1]), LostMax)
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
		b := &list[i]
		err := s.tables.Local(b.Hash[:], func(r *replica.Reader) error {
			return s.rows.refs.Scan(r, nil, nil, func(owner []byte, v refRow) bool {
				if v.live() {
					b.Refs = append(b.Refs, v.ref(owner))
				}
				return len(b.Refs) < lostRefsMax
			})
		})
		if err != nil {
			return nil, err
		}
	}
	return list, nil
}

// MarkLost marks blocks lost that no member of the cluster holds. A node that takes over references to them
// does not count them as missing any more. Nothing is deleted: objects that refer to them stay, and reading
// them fails with ErrLost. A copy that turns up later is fetched like any other. For each block, the result
// is nil or why it was not marked.
//
// A block is marked only if every member, except those marked lost themselves, has searched all its disks and
// has no whole file of it. A silent member, or one with a disk out of use, may have the last copy.
//
// Errors: which members have not answered, or that the marks reached no write quorum. Then any of the blocks
// may have been marked or not, and the call can be repeated.
func (s *Store) MarkLost(ctx context.Context, hashes []Hash) ([]error, error) {
	if len(hashes) > LostMax {
		return nil, fmt.Errorf("%d blocks, at most %d at once: %w", len(hashes), LostMax, rpc.ErrMalformed)
	}
	why, err := s.seekAtAll(ctx, hashes)
	if err != nil {
		return nil, err
	}
	var at []Hash // by row
	var rows []replica.Row
	for i, h := range hashes {
		if why[i] != nil {
			continue
		}
		lost, err := s.lostRows(h)
		if err != nil {
			return nil, err
		}
		if len(lost) == 0 {
			why[i] = errors.New("this node has no reference to it")
		}
		for _, row := range lost {
			at, rows = append(at, h), append(rows, row)
		}
	}
	for len(at) > 0 {
		n := min(len(at), releaseMax)
		if err := s.sendLostMarks(ctx, at[:n], rows[:n]); err != nil {
			return nil, err
		}
		at, rows = at[n:], rows[n:]
	}
	return why, nil
}

// lostRows are this node's live references to a block, marked lost.
func (s *Store) lostRows(h Hash) (rows []replica.Row, err error) {
	err = s.tables.Local(h[:], func(r *replica.Reader) error {
		var failed error
		err := s.rows.refs.Scan(r, nil, nil, func(owner []byte, v refRow) bool {
			if !v.live() {
				return true
			}
			v.Lost |= 1
			row, err := s.rows.refs.Row(slices.Clone(owner), v)
			rows, failed = append(rows, row), err
			return err == nil
		})
		return errors.Join(err, failed)
	})
	return rows, err
}

// seekAtAll asks every member which of the blocks it holds. For each block it returns who has it, or nil.
func (s *Store) seekAtAll(ctx context.Context, hashes []Hash) ([]error, error) {
	members := s.topology.Holders()
	req := &haveRequest{}
	for _, h := range hashes {
		req.Hashes = append(req.Hashes, h[:])
	}
	have, failed := make([]*haveResponse, len(members)), make([]error, len(members))
	err := rt.Each(ctx, s.env, "seek", len(members), len(members), func(ctx context.Context, i int) error {
		ctx, cancel := s.env.WithTimeout(ctx, seekTimeout)
		defer cancel()
		resp, err := methodSeek.Call(ctx, s.endpoint, members[i], req)
		if err == nil && len(resp.Have) != len(hashes) {
			err = rpc.ErrMalformed
		}
		if err != nil {
			failed[i] = fmt.Errorf("%s has not told what it holds: %w", s.topology.Describe(members[i]), err)
		}
		have[i] = resp
		return nil
	})
	if err := errors.Join(append(failed, err)...); err != nil {
		return nil, err
	}
	why := make([]error, len(hashes))
	for i, resp := range have {
		for n, has := range resp.Have {
			if has != 0 {
				why[n] = fmt.Errorf("%s has it", s.topology.Describe(members[i]))
			}
		}
	}
	return why, nil
}

// methodSeek goes from the node that declares blocks lost to every node: it tells which of the blocks are
// on its disks, whatever its records say.
var methodSeek = rpc.NewMethod[haveRequest, haveResponse]("block.seek", rpc.Meta)

// handleSeek searches the disks of this node for blocks, whatever its records say. It fails while a disk is
// not in use.
func (s *Store) handleSeek(ctx context.Context, _ rt.NodeID, req *haveRequest) (*haveResponse, error) {
	hashes, err := hashesOf(req.Hashes, haveMax)
	if err != nil {
		return nil, err
	}
	if absent := Absent(s.Parts()); len(absent) > 0 {
		return nil, errors.Join(absent...)
	}
	resp := &haveResponse{Have: make([]byte, len(hashes))}
	for i, h := range hashes {
		err := s.withHash(ctx, h, func() error {
			whole, err := s.seek(ctx, h)
			if whole {
				resp.Have[i] = 1
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return resp, nil
}

// seek reports whether a whole file of a block is here. It has scrub check a block that is not. Under the
// hash's mutex.
//
// Errors: those of the disk, which may still return the block later.
func (s *Store) seek(ctx context.Context, h Hash) (whole bool, err error) {
	buf, err := s.checking.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer buf.Release()
	stored, err := s.disk.Read(ctx, h, buf.mem[:0])
	if err == nil {
		err = s.codecs.verify(ctx, stored, h)
	}
	if err == nil || ctx.Err() != nil {
		return err == nil, err
	}
	s.reportUnreadable(h, err)
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrCorrupt) {
		return false, nil
	}
	return false, err
}

// markLostRequest carries references that mark their blocks lost.
type markLostRequest struct {
	Hashes [][]byte       `cbor:"1,keyasint"`
	Rows   []replica.Row  `cbor:"2,keyasint"` // one for each
	Plan   migration.Plan `cbor:"3,keyasint,omitzero"`
}

type markLostResponse struct{}

// methodMarkLost goes from the node that declares blocks lost to a replica of a block: it marks references
// whose blocks no member has.
var methodMarkLost = rpc.NewMethod[markLostRequest, markLostResponse]("block.give_up", rpc.Meta)

// sendLostMarks sends marks to the replicas of their blocks.
func (s *Store) sendLostMarks(ctx context.Context, at []Hash, rows []replica.Row) error {
	return s.mark(ctx, at, func(ctx context.Context, to share) error {
		req := &markLostRequest{Plan: to.plan}
		for _, i := range to.at {
			req.Hashes, req.Rows = append(req.Hashes, at[i][:]), append(req.Rows, rows[i])
		}
		_, err := methodMarkLost.Call(ctx, s.endpoint, to.node, req)
		return err
	})
}

func (s *Store) handleMarkLost(ctx context.Context, _ rt.NodeID, req *markLostRequest) (*markLostResponse,
	error) {
	hashes, err := hashesOf(req.Hashes, releaseMax)
	if err != nil {
		return nil, err
	}
	if len(req.Rows) != len(hashes) {
		return nil, fmt.Errorf("%d rows for %d blocks: %w", len(req.Rows), len(hashes), rpc.ErrMalformed)
	}
	return nil, s.changeMarked(ctx, hashes, req.Plan, func(tx *replica.Tx, i int) error {
		if tx.Records().Get(presentKey(hashes[i])) != nil {
			return fmt.Errorf("block %v: %w", hashes[i], errHere)
		}
		if err := tx.ApplyRows(req.Rows[i : i+1]); err != nil {
			return err
		}
		return s.rows.updateMarkedLost(tx, replica.Address{PK: hashes[i][:]})
	})
}

// stored reads the stored form of a block from the disk.
//
// Errors: those of the disk; ErrLost instead of ErrNotFound for a block marked lost.
func (s *Store) stored(ctx context.Context, h Hash, dst []byte) ([]byte, error) {
	stored, err := s.disk.Read(ctx, h, dst)
	if errors.Is(err, ErrNotFound) && s.markedLost(h) {
		err = fmt.Errorf("block %v: %w", h, ErrLost)
	}
	return stored, err
}

// markedLost reports whether a block is marked lost, as far as this node knows.
func (s *Store) markedLost(h Hash) (lost bool) {
	err := s.kv.View(func(r kv.Reader) error {
		why, needed := repairReason(r, h)
		lost = needed && why == reasonMarkedLost
		return nil
	})
	return err == nil && lost
}

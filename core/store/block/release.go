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
	// releaseMax is how many references one message marks deleted, in one transaction.
	releaseMax = 256
	// markTimeout bounds the wait for one answer.
	markTimeout = 10 * time.Second
)

// releaseRequest marks an owner's references deleted.
type releaseRequest struct {
	Owner  Owner    `cbor:"1,keyasint"`
	Hashes [][]byte `cbor:"2,keyasint"`
	// At is the time of the release.
	At hlc.Stamp `cbor:"4,keyasint"`
	// Plan is the oldest of the sender's plans for these blocks.
	Plan migration.Plan `cbor:"3,keyasint,omitzero"`
}

type releaseResponse struct{}

// methodRelease goes from a coordinator to a replica of a block: it marks the references of an owner
// deleted, for good.
var methodRelease = rpc.NewMethod[releaseRequest, releaseResponse]("block.release", rpc.Meta)

// Release marks an owner's references to blocks deleted, for good. It returns at a write quorum of every live
// set of each block; the other replicas are called in the background. Unknown references are marked too, so
// that a late write of them is refused. It may be repeated, in whole or in part. The caller has made sure
// that the owner is deleted.
//
// Errors: *quorum.Error for the first block without a quorum; other blocks may have been released. Cost: one
// round for every 256 hashes.
func (s *Store) Release(ctx context.Context, owner Owner, hashes []Hash) error {
	for page := range slices.Chunk(hashes, releaseMax) {
		if err := s.release(ctx, owner, page); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) release(ctx context.Context, owner Owner, page []Hash) error {
	now, err := s.clock.Now(ctx)
	if err != nil {
		return err
	}
	return s.mark(ctx, page, func(ctx context.Context, to share) error {
		req := &releaseRequest{Owner: owner, Plan: to.plan, At: now}
		for _, at := range to.at {
			req.Hashes = append(req.Hashes, page[at][:])
		}
		_, err := methodRelease.Call(ctx, s.endpoint, to.node, req)
		return err
	})
}

// mark changes the references of a page of blocks on their replicas, and returns at a write quorum of every
// live set of each block. If a replica refuses an old plan, mark learns the newer layout and repeats the
// call.
func (s *Store) mark(ctx context.Context, page []Hash, call func(context.Context, share) error) error {
	for {
		asked, views, err := s.byReplica(page)
		if err != nil {
			return err
		}
		replanned := func() bool {
			_, now, err := s.byReplica(page)
			return err == nil && !slices.EqualFunc(now, views, samePlan)
		}
		fails, err := s.markAt(ctx, page, asked, views, call)
		if err == nil || !quorum.Learn(ctx, s.topology, fails, replanned) {
			return err
		}
		s.env.Sometimes("references marked again with a newer layout", true)
	}
}

func samePlan(a, b migration.View) bool { return a.Plan() == b.Plan() }

// markAt makes one round over the replicas of a page. If a block misses its quorum, it returns the failures
// of the first such block.
func (s *Store) markAt(ctx context.Context, page []Hash, asked []share, views []migration.View,
	call func(context.Context, share) error) ([]quorum.Failure, error) {
	nodes := make([]rt.NodeID, len(asked))
	for i, a := range asked {
		nodes[i] = a.node
	}
	round := quorum.Start(s.quorum, nodes, 0, markTimeout,
		func(ctx context.Context, to rt.NodeID) (struct{}, error) {
			return struct{}{}, call(ctx, asked[slices.Index(nodes, to)])
		})
	tallies := make([]*quorum.Tally, len(page))
	for i, view := range views {
		tallies[i] = quorum.NewTally(view, false)
	}
	for reply := range round.Gather(ctx, 0, tallies...) {
		for _, tally := range tallies {
			tally.Add(reply.Node, reply.Answer(quorum.Stored))
		}
	}
	for i, tally := range tallies {
		if tally.Verdict(false) != quorum.Acked {
			round.Close()
			return tally.Failures(), s.quorumError(page[i], tally, round.Err())
		}
	}
	round.Detach(int64(len(page) * len(Hash{})))
	return nil, nil
}

func (s *Store) handleRelease(ctx context.Context, _ rt.NodeID, req *releaseRequest) (*releaseResponse,
	error) {
	hashes, err := hashesOf(req.Hashes, releaseMax)
	if err != nil {
		return nil, err
	}
	if req.Owner == (Owner{}) || req.At == 0 {
		return nil, fmt.Errorf("release of no owner, or at no time: %w", rpc.ErrMalformed)
	}
	row, err := s.rows.deleted(req.Owner, req.At)
	if err != nil {
		return nil, err
	}
	return nil, s.changeMarked(ctx, hashes, req.Plan, func(tx *replica.Tx, _ int) error {
		return s.tables.MergeUnvoted(tx, []replica.Row{row})
	})
}

// changeMarked changes the rows of blocks in one transaction, which first checks the plan against the fence.
func (s *Store) changeMarked(ctx context.Context, hashes []Hash, p migration.Plan,
	change func(tx *replica.Tx, i int) error) error {
	return s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) error {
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

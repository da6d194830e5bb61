package local

import (
	"cmp"
	"context"
	"encoding/binary"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/store/table/replica"
)

const (
	// reviewPage is the number of presence records that ReviewHoldings reads per transaction.
	reviewPage = 1024
	// reviewSaveInterval is how often a review saves its position. A shorter review saves nothing.
	reviewSaveInterval = 10 * time.Second
)

var reviewRecord = record.Declare[reviewPosition](keyspace.BlockReview,
	codec.Register(0x44, 1, "block review position"), nil)

// Review describes the review of a node's blocks for a new layout.
type Review struct {
	// Layout is the layout version, and Generation that of the node's store. A review resumes only if both match.
	Layout, Generation uint64
	// ReducesReplicas is set if the layout has fewer replicas than the previous one.
	ReducesReplicas bool
	// Throttle is called with the size of each file that has been read.
	Throttle func(context.Context, job.Work) error
	// OnProgress is called with the fraction of the blocks that has been reviewed.
	OnProgress func(fraction float64)
}

// reviewPosition is the saved state of a Review. It stays after the end, because the migration may last much longer.
type reviewPosition struct {
	Layout     uint64 `cbor:"1,keyasint"`
	Generation uint64 `cbor:"2,keyasint"`
	After      Hash   `cbor:"3,keyasint"` // the last block that was reviewed
}

// ReviewHoldings updates the repair and trim queues after a layout change, which may have assigned other
// fragments to this node, and verifies the blocks that will have fewer replicas. It also forgets which blocks were
// confirmed missing, because writes under the previous layout may have completed since. A node must complete it once
// for each layout version before it relies on CountRecoverable. It resumes after an
// error or a restart.
//
// Errors: errors of the disk, the metadata store, Review.Throttle and the context.
// Cost: a scan of all presence records and, if the layout has a code, one lookup of references for each copy.
func (s *Store) ReviewHoldings(ctx context.Context, review Review) error {
	ix := s.Index
	position, _, err := reviewRecord.Load(ix.kv)
	if err != nil || position.Layout != review.Layout || position.Generation != review.Generation {
		position = reviewPosition{Layout: review.Layout, Generation: review.Generation} // starting over is always safe
	}

	for savedAt := s.env.Now(); ; {
		var page, stale []Hash
		err := ix.kv.View(func(r kv.Reader) error {
			page, stale = ix.listStaleHoldings(r, position.After)
			return ctx.Err()
		})
		if err == nil && len(stale) > 0 {
			err = ix.requeueHoldings(ctx, stale)
		}
		if err != nil {
			return err
		}
		if len(page) == 0 {
			return ix.Repairs.forgetConfirmations(ctx)
		}

		// Hashes are distributed evenly, so their leading bits tell how far the review has come.
		review.OnProgress(float64(binary.BigEndian.Uint32(position.After[:])) / (1 << 32))
		for _, h := range page {
			if err := s.verifyRemainingCopy(ctx, h, review); err != nil {
				return err
			}
			position.After = h
			if s.env.Now()-savedAt >= reviewSaveInterval {
				if err := reviewRecord.Save(ctx, ix.kv, position); err != nil {
					return err
				}
				savedAt = s.env.Now()
			}
		}
	}
}

// forgetConfirmations has the blocks that were confirmed missing surveyed again.
func (q *RepairQueue) forgetConfirmations(ctx context.Context) error {
	pageSize := q.env.BatchLimit("block: holdings per review", reviewPage)
	for after := (Hash{}); ; {
		page, err := q.ListRankAfter(RankConfirmedMissing, after, pageSize)
		if err != nil {
			return err
		}
		if len(page) == 0 {
			return nil
		}
		if err := q.SetRanks(ctx, page, RankUnknown); err != nil {
			return err
		}
		q.job.Wake()
		after = page[len(page)-1]
	}
}

// listStaleHoldings returns the page of present blocks that follows a hash. stale has those of them that are misplaced
// fragments, or copies that are missing from the trim queue.
func (ix *Index) listStaleHoldings(r kv.Reader, after Hash) (hashes, stale []Hash) {
	hasCode := ix.Placement.CodeEnabled()
	pageSize := ix.env.BatchLimit("block: holdings per review", reviewPage)
	var records []presence
	r.Ascend(append(presenceKey(after), 0), kv.PrefixEnd(keyPresent), func(k, record []byte) bool {
		hashes, records = append(hashes, Hash(k[len(keyPresent):])), append(records, decodePresence(record))
		return len(hashes) < pageSize
	})

	for i, h := range hashes {
		if ix.Placement.isMisplaced(r, h, records[i].Holding) ||
			(hasCode && ix.Trims.isTrimCandidate(replica.NewReader(r, h[:]), h, records[i])) {
			stale = append(stale, h)
		}
	}
	return hashes, stale
}

func (ix *Index) requeueHoldings(ctx context.Context, hashes []Hash) error {
	return ix.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for _, h := range hashes {
			tx := rows(h[:])
			if p, ok := readPresence(tx.Records(), h); ok && ix.Placement.isMisplaced(tx.Records(), h, p.Holding) {
				ix.env.Sometimes("a layout change misplaced a fragment", true)
				ix.Repairs.requestRepair(tx, h)
			}
			ix.Trims.queueTrimIfCoded(tx, h)
		}
		return nil
	})
}

// verifyRemainingCopy reads a block if this node keeps it in a partition whose number of replicas is being reduced, and
// queues it for repair if it is damaged. There may be no new replica that fetches the block, so nothing else verifies
// it before the leaving replicas drop their copies.
func (s *Store) verifyRemainingCopy(ctx context.Context, h Hash, review Review) error {
	if !review.ReducesReplicas || !s.Index.Placement.remainsInSmallerSet(h) {
		return nil
	}
	size, err := s.Index.StoredSize(h)
	if err != nil {
		return err
	}
	return cmp.Or(s.Reconcile(ctx, h), review.Throttle(ctx, job.Work{Bytes: int64(size)}))
}

// HasIntactFile reports whether a block is present, and its file can be read and matches its record. A damaged file is
// reported to the scrub.
func (s *Store) HasIntactFile(ctx context.Context, h Hash) (intact bool) {
	err := s.withHashLock(ctx, h, func() (err error) {
		_, intact, err = s.verifyHolding(ctx, h)
		return err
	})
	return intact && err == nil
}

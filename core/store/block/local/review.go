package local

import (
	"cmp"
	"context"
	"math"
	"slices"

	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// reviewPage is the number of presence records that ReviewHoldings reads per transaction.
const reviewPage = 1024

// ReviewHoldings updates the repair and trim queues after a layout change, which may have assigned other
// fragments to this node. It also forgets which blocks were confirmed missing, because writes under the previous
// layout may have completed since. A node must call it once for each layout version before it relies on
// CountRecoverable.
//
// Errors: errors of the metadata store and the context.
// Cost: a scan of all presence records and, if the layout has a code, one lookup of references for each copy.
func (ix *Index) ReviewHoldings(ctx context.Context) error {
	for from := keyPresent; from != nil; {
		var stale []Hash
		err := ix.kv.View(func(r kv.Reader) error { stale, from = ix.listStaleHoldings(r, from); return ctx.Err() })
		if err == nil && len(stale) > 0 {
			err = ix.requeueHoldings(ctx, stale)
		}
		if err != nil {
			return err
		}
	}

	confirmed, err := ix.Repairs.ListByRank(RankConfirmedMissing, RankConfirmedMissing, math.MaxInt)
	if err != nil {
		return err
	}

	for page := range slices.Chunk(confirmed, reviewPage) {
		if err := ix.Repairs.SetRanks(ctx, page, RankUnknown); err != nil {
			return err
		}
		ix.Repairs.job.Wake()
	}
	return nil
}

// listStaleHoldings reads one page of presence records, and returns the misplaced fragments and the copies that
// are missing from the trim queue. next is nil after the last page.
func (ix *Index) listStaleHoldings(r kv.Reader, from []byte) (stale []Hash, next []byte) {
	hasCode := ix.Placement.CodeEnabled()
	pageSize := ix.env.BatchLimit("block: holdings per review", reviewPage)
	var hashes []Hash
	var records []presence
	r.Ascend(from, kv.PrefixEnd(keyPresent), func(k, record []byte) bool {
		if len(hashes) == pageSize {
			next = slices.Clone(k)
			return false
		}
		hashes, records = append(hashes, Hash(k[len(keyPresent):])), append(records, decodePresence(record))
		return true
	})

	for i, h := range hashes {
		if ix.Placement.isMisplaced(r, h, records[i].Holding) ||
			hasCode && ix.Trims.isTrimCandidate(replica.NewReader(r, h[:]), h, records[i]) {
			stale = append(stale, h)
		}
	}
	return stale, next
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

// VerifyRemainingCopies reads the blocks that this node keeps in partitions whose number of replicas is being reduced,
// and queues the damaged ones for repair. There may be no new replica that fetches those blocks, so nothing else
// verifies them before the leaving replicas drop their copies. throttle is called with the size of each file.
//
// Errors: errors of the disk, the metadata store, throttle and the context.
func (s *Store) VerifyRemainingCopies(ctx context.Context, throttle func(context.Context, int64) error) error {
	for after := (Hash{}); ; {
		page, err := s.Index.ListPresent(after, s.env.BatchLimit("block: holdings per review", reviewPage))
		if err != nil || len(page) == 0 {
			return err
		}
		after = page[len(page)-1]

		for _, h := range page {
			if !s.Index.Placement.remainsInSmallerSet(h) {
				continue
			}
			size, err := s.Index.StoredSize(h)
			if err != nil {
				return err
			}
			if err := cmp.Or(s.Reconcile(ctx, h), throttle(ctx, int64(size))); err != nil {
				return err
			}
		}
	}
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

package replica

import (
	"context"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
)

// rowDigest is the merkle.RowHashFunc function for rows of any registered table.
func (r *Registry) rowDigest(key, stored []byte) merkle.Digest {
	if len(key) < rowkey.GroupLen {
		return merkle.Digest{}
	}
	s, err := r.Schema(TableID(rowkey.Table(key)))
	if err != nil {
		return merkle.Digest{}
	}
	return s.digestOf(key, stored)
}

// digestOf implements Schema. It returns the Merkle digest of a stored row. The digest of an unreadable row
// differs from the digest of any readable row.
func (t *typedTable[T]) digestOf(key, stored []byte) merkle.Digest {
	if t.def.Derived {
		return merkle.Digest{}
	}
	rec, err := codec.Load[storedRow](stored, t.def.Kind)
	if err != nil {
		return merkle.DigestOfRow(key, stored, true)
	}
	return t.digestOfRecord(key, rec)
}

// digestOfRecord returns the Merkle digest of a decoded record.
func (t *typedTable[T]) digestOfRecord(key []byte, rec storedRow) merkle.Digest {
	if t.def.Derived {
		return merkle.Digest{}
	}
	d := merkle.DigestOfRow(key, append(slices.Clip(rec.Row), rec.PresentDependents...), rec.Incomplete)
	if t.def.Usage != nil {
		d.Usage = t.def.Usage(key[min(len(key), rowkey.GroupLen+t.def.PKLen):], rec.Row)
	}
	return d
}

// rowOverhead approximates the bytes that the kv store uses per row, in addition to the sort key and value.
const rowOverhead = 128

// RowCharge returns the number of bytes that quotas charge for a row with a sort key and an encoded value of
// these lengths.
func RowCharge(sortLen, valueLen int) int64 { return int64(rowOverhead + sortLen + valueLen) }

// DigestChanges returns a number that grows soon after a transaction has changed any digest. It can lag behind the
// store, so it may only serve to postpone work that is also done periodically. It does not block.
func (s *Store) DigestChanges() uint64 { return s.digestChanges.Load() }

// merkleTree returns the tree for a transaction that is about to change it.
func (t *typedTable[T]) merkleTree(tx *Tx) merkle.Tree {
	changes := &tx.store.digestChanges
	if tx.afterCommit == nil {
		changes.Add(1)
	} else {
		tx.AfterCommit(func() { changes.Add(1) })
	}
	return merkle.Tree{
		Writer: tx.w,
		Hash: func(key, stored []byte) merkle.Digest {
			// The digest of a placeholder is wrong once the row is readable again, so the scrub must learn of it.
			if codec.IsReadErrorPlaceholder(stored) {
				tx.store.ReportRowError(WrapUnreadable(key, codec.ErrReadFailed))
			}
			return t.digestOf(key, stored)
		},
	}
}

// CorrectDigests recounts the Merkle ranges that overlap the local keys in [from, end), in case a transaction has
// counted one of their rows during a read error. It skips the ranges that still have an unreadable row.
//
// Errors: errors of the kv store. Cost: a scan of the ranges, and a transaction for each wrong one.
func (s *Store) CorrectDigests(ctx context.Context, from, end []byte) error {
	hashIfReadable := func(key, stored []byte) merkle.Digest {
		if CheckChecksum(s.registry, key, stored) != nil {
			return merkle.Digest{}
		}
		return s.registry.rowDigest(key, stored)
	}

	var keys [][]byte
	err := s.kv.View(func(r kv.Reader) error {
		keys = merkle.FindMiscountedRanges(r, hashIfReadable, from, end)
		return nil
	})
	if err != nil {
		return err
	}
	for _, key := range keys {
		err := s.kv.Update(ctx, func(w kv.Writer) error {
			merkle.Tree{Writer: w, Hash: hashIfReadable}.CorrectRange(key)
			return nil
		})
		if err != nil {
			return err
		}
		s.digestChanges.Add(1)
	}
	return nil
}

const (
	// listMax is the largest number of rows for which anti-entropy lists a key range instead of splitting it.
	// Some simulations use listMin instead.
	listMax = 256
	listMin = 4
)

// MerkleView returns a read-only view of the Merkle tree in a transaction.
func (s *Store) MerkleView(r kv.Reader) merkle.View {
	view := merkle.View{Reader: r, Hash: s.registry.rowDigest, ListMax: listMax}
	if s.env.Buggify("table: spans are split early", 0.5) {
		view.ListMax = listMin
	}
	return view
}

// LocalUsage returns the usage of the local rows of r's partition key with sort keys in [start, end). A nil
// end means no upper bound. An unreadable row keeps its previous usage until it is repaired. Only object rows
// have a breakdown, and only once ExtendBreakdown has passed them.
//
// Cost: at most a few hundred rows and digests at each end of the range, plus one digest per 16,000 rows in
// between.
func (s *Store) LocalUsage(r *Reader, id TableID, start, end []byte) merkle.Usage {
	lo, hi := r.KeyBounds(id, start, end)
	view := s.MerkleView(r.kv)
	u := view.Digest(rowkey.Range{Lo: lo, Hi: hi}).Usage
	u.HasBreakdown = id == Object && view.HasBreakdown(hi)
	if !u.HasBreakdown {
		u.Breakdown = merkle.Breakdown{}
	}
	return u
}

// breakdownBatchRows is the number of rows that one transaction of ExtendBreakdown reads.
const breakdownBatchRows = 1024

// ExtendBreakdown adds the merkle.Breakdown of further object rows to the digests, in at most the given number of
// transactions. It costs nothing once all rows have theirs.
func (s *Store) ExtendBreakdown(ctx context.Context, batches int) error {
	for ; batches > 0 && !s.hasBreakdown.Load(); batches-- {
		done, budget := false, s.env.BatchLimit("table: rows per breakdown batch", breakdownBatchRows)
		err := s.kv.Update(ctx, func(w kv.Writer) error {
			done = merkle.Tree{Writer: w, Hash: s.registry.rowDigest}.ExtendBreakdown(uint8(Object), budget)
			return nil
		})
		if err != nil {
			return err
		}
		if done {
			s.hasBreakdown.Store(true)
		}
	}
	return nil
}

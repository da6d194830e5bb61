package block

import (
	"context"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"granary/core/layout"
	"granary/core/lib/kv"
)

// usedBytes is the size of the present blocks. It is in memory alone, so that no write pays for it. A change
// that is counted twice, or for a transaction that fails, is wrong until the next Recount.
type usedBytes struct {
	total atomic.Int64
	// parts are by the first byte of the hash. Each is counted in so short a time that little changes.
	parts [256]atomic.Int64
}

func (u *usedBytes) add(h Hash, size int64) {
	u.parts[h[0]].Add(size)
	u.total.Add(size)
}

// Used returns the size of the blocks on this node, in stored form. It is too low before the first Recount.
func (s *Store) Used() int64 { return max(0, s.used.total.Load()) }

// Recount computes Used from the records.
//
// Errors: those of the store and of ctx. Cost: a scan of the records of all blocks, in short transactions.
func (s *Store) Recount(ctx context.Context) error {
	for i := range s.used.parts {
		lo, size := append(slices.Clone(keyPresent), byte(i)), int64(0)
		_, err := s.countKeys(lo, kv.PrefixEnd(lo), func(record []byte) bool {
			size += sizeOf(record)
			return true
		})
		if err != nil {
			return err
		}
		s.used.total.Add(size - s.used.parts[i].Swap(size))
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// fits reports whether a queued block may be stored. A damaged one always may: it had its room.
func (s *Store) fits(r kv.Reader, h Hash) bool {
	why, _ := repairReason(r, h)
	return why == reasonLost || s.room() == nil
}

// postpone leaves a queued block to the next retry if it does not fit, and reports whether it did so.
func (s *Store) postpone(ctx context.Context, h Hash) (full bool, err error) {
	if err := s.kv.View(func(r kv.Reader) error { full = !s.fits(r, h); return nil }); err != nil || !full {
		return false, err
	}
	return true, s.kv.Update(ctx, func(w kv.Writer) error { rerank(w, h, rankNoRoom); return nil })
}

// Lacks reports whether Missing would count any block, and whether Awaited would. It stops when both would.
func (s *Store) Lacks(first, last layout.Prefix) (lacks, awaits bool, err error) {
	lo, hi := repairRange(first, last)
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, hi, func(_, record []byte) bool {
			if at := rank(record[0]); at != rankMarkedLost {
				lacks, awaits = true, at != rankConfirmedMissing
			}
			return !awaits
		})
		return nil
	})
	return lacks, awaits, err
}

// repairRange returns the keys of the repair queue for hash prefixes from first to last.
func repairRange(first, last layout.Prefix) (lo, hi []byte) {
	return binary.BigEndian.AppendUint16(slices.Clone(keyRepair), uint16(first)),
		kv.PrefixEnd(binary.BigEndian.AppendUint16(slices.Clone(keyRepair), uint16(last)))
}

package block

import (
	"context"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"granary/core/layout"
	"granary/core/lib/kv"
)

// usedBytes tracks the total stored size of the present blocks. It is kept only in memory so that it adds no
// cost to writes. A change that is counted twice, or whose transaction fails, leaves it inaccurate until the
// next RecountUsedBytes.
type usedBytes struct {
	total atomic.Int64
	// shards splits the total by the first byte of the hash, so that each shard can be recounted quickly,
	// with few concurrent changes.
	shards [256]atomic.Int64
}

func (u *usedBytes) add(h Hash, size int64) {
	u.shards[h[0]].Add(size)
	u.total.Add(size)
}

// UsedBytes returns the total stored size of the blocks on this node. It is too low until the first
// RecountUsedBytes.
func (s *Store) UsedBytes() int64 { return max(0, s.used.total.Load()) }

// RecountUsedBytes recomputes UsedBytes from the presence records.
//
// Errors: errors of the metadata store and the context.
// Cost: a scan of all presence records, in short transactions.
func (s *Store) RecountUsedBytes(ctx context.Context) error {
	for i := range s.used.shards {
		lo, size := append(slices.Clone(keyPresent), byte(i)), int64(0)
		_, err := s.countKeys(lo, kv.PrefixEnd(lo), func(_, record []byte) bool {
			size += decodeStoredSize(record)
			return true
		})
		if err != nil {
			return err
		}
		s.used.total.Add(size - s.used.shards[i].Swap(size))
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// hasSpaceFor reports whether a queued block may be stored. Replacing a corrupt or vanished block is always
// allowed, since its space was already allocated.
func (s *Store) hasSpaceFor(r kv.Reader, h Hash) bool {
	why, _ := repairReason(r, h)
	return why == reasonLost || s.checkSpace() == nil
}

// postponeIfFull defers a queued block to the next retry if the node has no space for it, and reports whether
// it did.
func (s *Store) postponeIfFull(ctx context.Context, h Hash) (full bool, err error) {
	if err := s.kv.View(func(r kv.Reader) error { full = !s.hasSpaceFor(r, h); return nil }); err != nil || !full {
		return false, err
	}
	return true, s.kv.Update(ctx, func(w kv.Writer) error { setRepairRank(w, h, rankNoSpace); return nil })
}

// HasMissing reports, for a range of hash prefixes, whether any referenced block is absent from this node,
// and whether any such block may still be fetched from a replica. Blocks in transit to this node are ignored:
// such a block is either on a write quorum or not yet acknowledged.
func (s *Store) HasMissing(first, last layout.Prefix) (missing, recoverable bool, err error) {
	lo, hi := repairRange(first, last)
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, hi, func(key, record []byte) bool {
			if s.countsAsMissing(key, record) {
				missing, recoverable = true, repairRank(record[0]) != rankConfirmedMissing
			}
			return !recoverable
		})
		return nil
	})
	return missing, recoverable, err
}

// repairRange returns the repair queue's key range for hash prefixes from first to last.
func repairRange(first, last layout.Prefix) (lo, hi []byte) {
	return binary.BigEndian.AppendUint16(slices.Clone(keyRepair), uint16(first)),
		kv.PrefixEnd(binary.BigEndian.AppendUint16(slices.Clone(keyRepair), uint16(last)))
}

// HasInTransit reports whether a block in a range of hash prefixes is in transit to this node.
func (s *Store) HasInTransit(first, last layout.Prefix) (found bool, err error) {
	lo, hi := repairRange(first, last)
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, hi, func(key, record []byte) bool {
			found = s.isInTransit(key, record)
			return !found
		})
		return nil
	})
	return found, err
}

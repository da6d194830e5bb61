package local

import (
	"context"
	"slices"
	"sync/atomic"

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
func (ix *Index) UsedBytes() int64 { return max(0, ix.used.total.Load()) }

// RecountUsedBytes recomputes UsedBytes from the presence records.
//
// Errors: errors of the metadata store and the context.
// Cost: a scan of all presence records, in short transactions.
func (ix *Index) RecountUsedBytes(ctx context.Context) error {
	for i := range ix.used.shards {
		lo, size := append(slices.Clone(keyPresent), byte(i)), int64(0)
		_, err := countKeys(ix.kv, lo, kv.PrefixEnd(lo), func(_, record []byte) bool {
			size += decodeStoredSize(record)
			return true
		})
		if err != nil {
			return err
		}
		ix.used.total.Add(size - ix.used.shards[i].Swap(size))
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

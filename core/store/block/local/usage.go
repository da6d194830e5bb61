package local

import (
	"context"
	"sync/atomic"

	"granary/core/store/space"
)

// byteTotal tracks the sum of a size over the present blocks. It is kept only in memory so that it adds no
// cost to writes. A change that is counted twice, or whose transaction fails, leaves it inaccurate until the
// next RecountUsedBytes.
type byteTotal struct {
	total atomic.Int64
	// shards splits the total by the first byte of the hash, so that each shard can be recounted quickly,
	// with few concurrent changes.
	shards [256]atomic.Int64
	space  *space.Admission // if not nil, follows total
}

func (t *byteTotal) add(h Hash, size int64) {
	t.shards[h[0]].Add(size)
	t.addToTotal(size)
}

func (t *byteTotal) setShard(shard int, size int64) { t.addToTotal(size - t.shards[shard].Swap(size)) }

func (t *byteTotal) addToTotal(change int64) {
	t.total.Add(change)
	t.space.AddBlockBytes(change)
}

// countChange updates the totals when a block's presence record changes. The zero value stands for no record.
func (ix *Index) countChange(h Hash, from, to presence) {
	ix.used.add(h, to.size-from.size)
	ix.saved.add(h, to.saved-from.saved)
}

// UsedBytes returns the total stored size of the blocks on this node. It is too low until the first
// RecountUsedBytes.
func (ix *Index) UsedBytes() int64 { return max(0, ix.used.total.Load()) }

// SavedBytes returns how much larger UsedBytes would be without compression. Blocks that were stored at the initial
// feature level count only once they have been scrubbed at a higher one.
func (ix *Index) SavedBytes() int64 { return max(0, ix.saved.total.Load()) }

// RecountUsedBytes recomputes UsedBytes and SavedBytes from the presence records.
//
// Errors: errors of the metadata store and the context.
// Cost: a scan of all presence records, in short transactions.
func (ix *Index) RecountUsedBytes(ctx context.Context) error {
	for i := range ix.used.shards {
		var size, saved int64
		lo, hi := presenceRange(byte(i))
		_, err := countKeysUntil(ctx.Err, ix.kv, lo, hi, func(_, record []byte) bool {
			p := decodePresence(record)
			size, saved = size+p.size, saved+p.saved
			return true
		})
		if err != nil {
			return err
		}
		ix.used.setShard(i, size)
		ix.saved.setShard(i, saved)
	}
	return nil
}

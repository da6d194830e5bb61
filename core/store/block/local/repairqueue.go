package local

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// RepairQueue is the durable queue of the blocks that this node must fetch, indexed by urgency. It is safe for
// concurrent use.
type RepairQueue struct {
	*QueueBacklog
	env             rt.Env
	kv              kv.Store
	placement       *Placement
	checkSpace      func() error
	handsOverBlocks func() bool
	// incoming holds the time until which an absent block is expected to arrive. It is guarded by the backlog's
	// lock, and is kept in memory only, so that a restart suppresses no repair.
	incoming RecentBlocks[time.Duration]
}

// requestRepair queues the repair of a block or, if it is already queued, has its replicas surveyed again.
func (q *RepairQueue) requestRepair(tx *replica.Tx, h Hash) {
	if queueRepair(tx.Records(), h, reasonNew) {
		tx.AfterCommit(q.countEnqueued)
		return
	}
	setRepairRank(tx.Records(), h, RankUnknown)
	tx.AfterCommit(q.job.Wake)
}

// isMarkedLost reports whether this node's repair queue has the block marked as lost.
func (q *RepairQueue) isMarkedLost(h Hash) (lost bool) {
	err := q.kv.View(func(r kv.Reader) error {
		why, needed := repairReason(r, h)
		lost = needed && why == reasonMarkedLost
		return nil
	})
	return err == nil && lost
}

// Key prefixes of the node-local repair and delete queues, and of files without a presence record:
//
//	keyRepair  | hash prefix, 2 bytes | hash     -> rank and cause, 1 byte each | copy size, 4 bytes
//	keyRank    | rank, 1 byte | hash             -> empty
//	keyDelete  | wall time in ms, 8 bytes | hash -> empty
//	keyUnknown | hash                            -> wall time in ms when first seen, 8 bytes
//
// A block is in the repair queue if it has a live reference on this node that the node's file, if any, does
// not satisfy. Resync fetches blocks in rank order.
var (
	keyRepair  = []byte(keyspace.BlockRepairQueue)
	keyRank    = []byte(keyspace.BlockRepairRank)
	keyDelete  = []byte(keyspace.BlockDeleteQueue)
	keyUnknown = []byte(keyspace.BlockUnknown)
)

// repairEntryLen is the length of the values under keyRepair.
const repairEntryLen = 6

// repairCause records why a block is in the repair queue.
type repairCause uint8

const (
	reasonNew  repairCause = iota // the block has never been stored on this node
	reasonLost                    // the local copy was found corrupt or missing
	// reasonMarkedLost means that the block no longer counts as missing, although resync still asks replicas
	// for it.
	reasonMarkedLost
	// reasonUnused means that the latest survey could not restore the block, and that no object needed it then. The
	// block is not reported as missing, but resync treats it like any other.
	reasonUnused
)

// Rank is a block's priority in the repair queue; lower ranks are repaired first. A value between
// RankUnknown and RankMany is the number of other replicas that hold the block.
type Rank uint8

// The ranks with a special meaning.
const (
	RankUnknown          Rank = 0    // the replicas have not been surveyed yet
	RankMany             Rank = 0xfa // this many copies or more
	RankInTransit        Rank = 0xfb // another node is sending the block
	RankNoSpace          Rank = 0xfc // a replica holds the block, but this node is full
	RankConfirmedMissing Rank = 0xfd // every other replica has confirmed that it lacks the block
	RankMarkedLost       Rank = 0xfe // no reachable replica holds the block, and it is marked lost
	RankUnavailable      Rank = 0xff // no reachable replica holds the block, and some replicas did not respond
)

func repairQueueKey(h Hash) []byte {
	k := binary.BigEndian.AppendUint16(append([]byte(nil), keyRepair...), uint16(layout.PrefixOf(h[:])))
	return append(k, h[:]...)
}

func repairRankKey(r Rank, h Hash) []byte {
	return append(append(append([]byte(nil), keyRank...), byte(r)), h[:]...)
}

// queueRepair adds a block to the repair queue, and reports whether it was newly added.
func queueRepair(w kv.Writer, h Hash, why repairCause) bool {
	key := repairQueueKey(h)
	if w.Get(key) != nil {
		return false
	}
	w.Put(key, []byte{byte(RankUnknown), byte(why), 0, 0, 0, 0})
	w.Put(repairRankKey(RankUnknown, h), []byte{})
	return true
}

// unqueueRepair removes a block from the repair queue. It reports whether the block was queued, and for which
// cause.
func unqueueRepair(w kv.Writer, h Hash) (was bool, why repairCause) {
	key := repairQueueKey(h)
	old := w.Get(key)
	if old == nil {
		return false, 0
	}
	why = repairCause(old[1])
	w.Delete(repairRankKey(Rank(old[0]), h))
	w.Delete(key)
	return true, why
}

// repairReason returns why a block is in the repair queue; ok is false if it is not queued.
func repairReason(r kv.Reader, h Hash) (why repairCause, ok bool) {
	old := r.Get(repairQueueKey(h))
	if old == nil {
		return 0, false
	}
	return repairCause(old[1]), true
}

// setRepairRank changes the rank of a block if it is still in the repair queue. A block marked lost gets
// RankMarkedLost instead of RankConfirmedMissing or RankUnavailable.
func setRepairRank(w kv.Writer, h Hash, to Rank) {
	if old := w.Get(repairQueueKey(h)); old != nil {
		rewriteRepairEntry(w, h, Rank(old[0]), to, repairCause(old[1]))
	}
}

// setMarkedLost changes whether a block in the repair queue is marked lost.
func setMarkedLost(w kv.Writer, h Hash, markedLost bool) {
	old := w.Get(repairQueueKey(h))
	switch {
	case old == nil || (repairCause(old[1]) == reasonMarkedLost) == markedLost:
	case markedLost:
		rewriteRepairEntry(w, h, Rank(old[0]), Rank(old[0]), reasonMarkedLost)
	default:
		rewriteRepairEntry(w, h, Rank(old[0]), RankUnknown, reasonNew)
	}
}

func rewriteRepairEntry(w kv.Writer, h Hash, was, to Rank, why repairCause) {
	if (to == RankUnavailable || to == RankConfirmedMissing) && why == reasonMarkedLost {
		to = RankMarkedLost
	}
	w.Delete(repairRankKey(was, h))
	key := repairQueueKey(h)
	w.Put(key, append([]byte{byte(to), byte(why)}, w.Get(key)[2:]...))
	w.Put(repairRankKey(to, h), []byte{})
}

// setCopySize sets RepairEntry.CopySize of a block if it is still in the repair queue.
func setCopySize(w kv.Writer, h Hash, size uint32) {
	key := repairQueueKey(h)
	if old := w.Get(key); old != nil {
		w.Put(key, binary.BigEndian.AppendUint32([]byte{old[0], old[1]}, size))
	}
}

// ListByRank returns up to limit queued blocks with ranks in [from, to], in rank order.
func (q *RepairQueue) ListByRank(from, to Rank, limit int) ([]Hash, error) {
	return q.listRankRange(repairRankKey(from, Hash{}), kv.PrefixEnd(repairRankKey(to, Hash{})[:len(keyRank)+1]), limit)
}

// listRankRange returns up to limit blocks from the key range [lo, hi) of the queue or its rank index.
func (q *RepairQueue) listRankRange(lo, hi []byte, limit int) (page []Hash, err error) {
	err = q.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, hi, func(k, _ []byte) bool {
			page = append(page, Hash(k[len(k)-len(Hash{}):]))
			return len(page) < limit
		})
		return nil
	})
	return page, err
}

// CountRank counts the blocks in the repair queue that have the given priority.
func (q *RepairQueue) CountRank(r Rank) (int64, error) {
	lo := repairRankKey(r, Hash{})[:len(keyRank)+1]
	return countKeys(q.kv, lo, kv.PrefixEnd(lo), nil)
}

// SetRanks changes the rank of those blocks that are still queued, in one transaction.
func (q *RepairQueue) SetRanks(ctx context.Context, hashes []Hash, rank Rank) error {
	return q.kv.Update(ctx, func(w kv.Writer) error {
		for _, h := range hashes {
			setRepairRank(w, h, rank)
		}
		return nil
	})
}

// hasSpaceFor reports whether a queued block may be stored. Replacing a corrupt or vanished block is always
// allowed, since its space was already allocated.
func (q *RepairQueue) hasSpaceFor(r kv.Reader, h Hash) bool {
	why, _ := repairReason(r, h)
	return why == reasonLost || q.checkSpace() == nil
}

// PostponeIfFull defers a queued block to the next retry if the node has no space for it, and reports whether
// it did.
func (q *RepairQueue) PostponeIfFull(ctx context.Context, h Hash) (full bool, err error) {
	if err := q.kv.View(func(r kv.Reader) error { full = !q.hasSpaceFor(r, h); return nil }); err != nil || !full {
		return false, err
	}
	return true, q.kv.Update(ctx, func(w kv.Writer) error { setRepairRank(w, h, RankNoSpace); return nil })
}

// repairRange returns the repair queue's key range for hash prefixes from first to last.
func repairRange(first, last layout.Prefix) (lo, hi []byte) {
	return binary.BigEndian.AppendUint16(slices.Clone(keyRepair), uint16(first)),
		kv.PrefixEnd(binary.BigEndian.AppendUint16(slices.Clone(keyRepair), uint16(last)))
}

// ListRankAfter returns up to limit queued blocks of one rank, in hash order, starting after the given hash.
func (q *RepairQueue) ListRankAfter(rank Rank, after Hash, limit int) ([]Hash, error) {
	lo := append(repairRankKey(rank, after), 0)
	return q.listRankRange(lo, kv.PrefixEnd(lo[:len(keyRank)+1]), limit)
}

// ListAfter returns up to limit queued blocks of any rank that follow a block in the queue, or the first ones if after
// is nil.
func (q *RepairQueue) ListAfter(after *Hash, limit int) ([]Hash, error) {
	lo := keyRepair
	if after != nil {
		lo = append(repairQueueKey(*after), 0)
	}
	return q.listRankRange(lo, kv.PrefixEnd(keyRepair), limit)
}

// RepairEntry is the result of the latest survey of a queued block.
type RepairEntry struct {
	Rank Rank
	// CopySize is the stored size of the largest copy. It is 0 if the repair may have to decode or cut the block, and
	// so needs a buffer of the full size.
	CopySize int
}

// Entry returns the entry of a block, which is zero if the block is not queued.
func (q *RepairQueue) Entry(h Hash) (e RepairEntry, err error) {
	err = q.kv.View(func(r kv.Reader) error {
		if record := r.Get(repairQueueKey(h)); len(record) == repairEntryLen {
			e = RepairEntry{Rank(record[0]), int(binary.BigEndian.Uint32(record[2:]))}
		}
		return nil
	})
	return e, err
}

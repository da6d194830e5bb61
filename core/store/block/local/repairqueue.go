package local

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/table/replica"
)

// RepairQueue is the durable queue of the blocks that this node must fetch, indexed by urgency. It is safe for
// concurrent use.
type RepairQueue struct {
	*QueueBacklog
	tables     *replica.Store
	checkSpace func() error
	// incoming holds the time until which an absent block is expected to arrive. It is guarded by the backlog's
	// lock, and is kept in memory only, so that a restart suppresses no repair.
	incoming RecentBlocks[time.Duration]
	counts   repairCounts // guarded by the backlog's lock
}

// requestRepair queues the repair of a block or, if it is already queued, has its replicas surveyed again.
func (q *RepairQueue) requestRepair(tx *replica.Tx, h Hash) {
	q.queueRepair(tx, h, reasonNew)
	q.setRank(tx, h, RankUnknown)
	tx.AfterCommit(q.job.Wake)
}

// isMarkedLost reports whether this node's repair queue has the block marked as lost.
func (q *RepairQueue) isMarkedLost(h Hash) (lost bool) {
	err := q.kv.View(func(r kv.Reader) error {
		lost = readRepairRecord(r, h).cause == reasonMarkedLost
		return nil
	})
	return err == nil && lost
}

// Key prefixes of the node-local repair and delete queues, and of files without a presence record:
//
//	keyRepair  | hash prefix, 2 bytes | hash     -> rank and cause, 1 byte each | copy size, 4 bytes
//	keyRank    | rank, 1 byte | hash             -> empty, or the block's fetch order
//	keyOrder   | rank, 1 byte | order | hash     -> empty; see fetchOrder
//	keyDelete  | wall time in ms, 8 bytes | hash -> empty
//	keyUnknown | hash                            -> wall time in ms when first seen, 8 bytes
//
// A block is in the repair queue if it has a live reference on this node that the node's file, if any, does
// not satisfy. Resync fetches blocks in rank order.
var (
	keyRepair  = []byte(keyspace.BlockRepairQueue)
	keyRank    = []byte(keyspace.BlockRepairRank)
	keyOrder   = []byte(keyspace.BlockRepairOrder)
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

// IsFetchable reports whether resync fetches the blocks of this rank.
func (r Rank) IsFetchable() bool { return r > RankUnknown && r <= RankMany }

func repairQueueKey(h Hash) []byte {
	k := binary.BigEndian.AppendUint16(append([]byte(nil), keyRepair...), uint16(layout.PrefixOf(h[:])))
	return append(k, h[:]...)
}

func repairRankKey(r Rank, h Hash) []byte {
	return append(append(append([]byte(nil), keyRank...), byte(r)), h[:]...)
}

// repairRecord is a decoded entry of the repair queue. The zero value stands for a block that is not queued.
type repairRecord struct {
	RepairEntry
	isQueued bool
	cause    repairCause
}

func readRepairRecord(r kv.Reader, h Hash) repairRecord {
	raw := r.Get(repairQueueKey(h))
	if len(raw) != repairEntryLen {
		return repairRecord{}
	}
	entry := RepairEntry{Rank: Rank(raw[0]), CopySize: int(binary.BigEndian.Uint32(raw[2:]))}
	return repairRecord{RepairEntry: entry, isQueued: true, cause: repairCause(raw[1])}
}

// encode returns the value under keyRepair, or nil if the block is not queued.
func (e repairRecord) encode() []byte {
	if !e.isQueued {
		return nil
	}
	return binary.BigEndian.AppendUint32([]byte{byte(e.Rank), byte(e.cause)}, uint32(e.CopySize))
}

// withRank returns the entry with another rank. A block marked lost gets RankMarkedLost instead of
// RankConfirmedMissing or RankUnavailable.
func (e repairRecord) withRank(to Rank) repairRecord {
	e.Rank = to
	if (to == RankUnavailable || to == RankConfirmedMissing) && e.cause == reasonMarkedLost {
		e.Rank = RankMarkedLost
	}
	return e
}

// withUnused returns the entry with or without reasonUnused. A lost mark takes precedence.
func (e repairRecord) withUnused(unused bool) repairRecord {
	if unused && e.cause != reasonMarkedLost {
		e.cause = reasonUnused
	} else if !unused && e.cause == reasonUnused {
		e.cause = reasonNew
	}
	return e
}

// withLostMark returns the entry after its block was marked lost, or the mark was cleared.
func (e repairRecord) withLostMark(isMarked bool) repairRecord {
	if isMarked {
		e.cause = reasonMarkedLost
		return e.withRank(e.Rank)
	}
	e.cause = reasonNew
	return e.withRank(RankUnknown)
}

// writeRepairRecord replaces a block's entry in the queue and in its indexes. The block loses its fetch order.
func writeRepairRecord(w kv.Writer, h Hash, old, updated repairRecord) {
	if old.isQueued {
		deleteFetchOrder(w, h, old.Rank)
		w.Delete(repairRankKey(old.Rank, h))
	}
	if !updated.isQueued {
		w.Delete(repairQueueKey(h))
		return
	}
	w.Put(repairQueueKey(h), updated.encode())
	w.Put(repairRankKey(updated.Rank, h), []byte{})
}

// replaceEntry is writeRepairRecord for a running node, whose counts must follow every change.
func (q *RepairQueue) replaceEntry(tx *replica.Tx, h Hash, old, updated repairRecord) {
	if old != updated {
		writeRepairRecord(tx.Records(), h, old, updated)
		q.trackChange(tx, repairQueueKey(h), old.encode(), updated.encode())
	}
}

// queueRepair adds a block to the repair queue, unless it is there.
func (q *RepairQueue) queueRepair(tx *replica.Tx, h Hash, why repairCause) {
	if old := readRepairRecord(tx.Records(), h); !old.isQueued {
		q.replaceEntry(tx, h, old, repairRecord{isQueued: true, cause: why})
	}
}

// unqueueRepair removes a block from the repair queue. It returns why the block was queued, or reasonNew if it was not.
func (q *RepairQueue) unqueueRepair(tx *replica.Tx, h Hash) repairCause {
	old := readRepairRecord(tx.Records(), h)
	q.replaceEntry(tx, h, old, repairRecord{})
	return old.cause
}

// setRank changes the rank of a block if it is still in the repair queue.
func (q *RepairQueue) setRank(tx *replica.Tx, h Hash, to Rank) {
	if old := readRepairRecord(tx.Records(), h); old.isQueued {
		q.replaceEntry(tx, h, old, old.withRank(to))
	}
}

// ListByRank returns up to limit queued blocks with ranks in [from, to], in rank order.
func (q *RepairQueue) ListByRank(from, to Rank, limit int) ([]Hash, error) {
	end := kv.PrefixEnd(repairRankKey(to, Hash{})[:len(keyRank)+1])
	return listHashes(q.kv, repairRankKey(from, Hash{}), end, limit)
}

// SetRanks changes the rank of those blocks that are still queued, in one transaction.
func (q *RepairQueue) SetRanks(ctx context.Context, hashes []Hash, rank Rank) error {
	return q.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for _, h := range hashes {
			q.setRank(rows(h[:]), h, rank)
		}
		return nil
	})
}

// hasSpaceFor reports whether a queued block may be stored. Replacing a corrupt or vanished block is always
// allowed, since its space was already allocated.
func (q *RepairQueue) hasSpaceFor(r kv.Reader, h Hash) bool {
	return readRepairRecord(r, h).cause == reasonLost || q.checkSpace() == nil
}

// PostponeIfFull defers a queued block to the next retry if the node has no space for it, and reports whether
// it did.
func (q *RepairQueue) PostponeIfFull(ctx context.Context, h Hash) (full bool, err error) {
	if err := q.kv.View(func(r kv.Reader) error { full = !q.hasSpaceFor(r, h); return nil }); err != nil {
		return false, err
	}
	if !full {
		return false, nil
	}
	return true, q.SetRanks(ctx, []Hash{h}, RankNoSpace)
}

// repairRange returns the repair queue's key range for hash prefixes from first to last.
func repairRange(first, last layout.Prefix) (lo, hi []byte) {
	return binary.BigEndian.AppendUint16(slices.Clone(keyRepair), uint16(first)),
		kv.PrefixEnd(binary.BigEndian.AppendUint16(slices.Clone(keyRepair), uint16(last)))
}

// ListRankAfter returns up to limit queued blocks of one rank, in hash order, starting after the given hash.
func (q *RepairQueue) ListRankAfter(rank Rank, after Hash, limit int) ([]Hash, error) {
	lo := append(repairRankKey(rank, after), 0)
	return listHashes(q.kv, lo, kv.PrefixEnd(lo[:len(keyRank)+1]), limit)
}

// ListAfter returns up to limit queued blocks of any rank that follow a block in the queue, or the first ones if after
// is nil.
func (q *RepairQueue) ListAfter(after *Hash, limit int) ([]Hash, error) {
	lo := keyRepair
	if after != nil {
		lo = append(repairQueueKey(*after), 0)
	}
	return listHashes(q.kv, lo, kv.PrefixEnd(keyRepair), limit)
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
		e = readRepairRecord(r, h).RepairEntry
		return nil
	})
	return e, err
}

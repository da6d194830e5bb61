package block

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
)

// The node's own records of blocks, beside presence: the repair queue and the delete queue.
//
//	\x02block/wanted/   | hash prefix, 2 bytes | hash   -> rank and reason, 1 byte each
//	\x02block/rank/     | rank, 1 byte | hash           -> nothing
//	\x02block/unwanted/ | wall time in ms, 8 bytes | hash -> nothing
//	\x02block/unknown/  | hash                     -> wall time in ms, 8 bytes, when its file was first seen
//
// A block is in the repair queue if it has a live reference here and is not present. It is fetched in the
// order of ranks.
var (
	keyRepair  = []byte("\x02block/wanted/")
	keyRank    = []byte("\x02block/rank/")
	keyDelete  = []byte("\x02block/unwanted/")
	keyUnknown = []byte("\x02block/unknown/")
)

// reason says why a block is in the repair queue.
type reason uint8

const (
	reasonNew  reason = iota // it was never present
	reasonLost               // scrub found it damaged or missing
	// reasonMarkedLost: the block is not counted as missing, but replicas are still asked for it.
	reasonMarkedLost
)

// rank is the place of a block in the order of repair. Between the named values it is the number of other
// replicas that hold the block.
type rank uint8

const (
	rankUnknown          rank = 0    // not asked yet
	rankMany             rank = 0xfb // that many copies, or more
	rankNoRoom           rank = 0xfc // a replica holds it, but this node is at its capacity
	rankConfirmedMissing rank = 0xfd // every other replica has answered that it does not hold it
	rankMarkedLost       rank = 0xfe // no reachable replica holds it, and it is marked lost
	rankUnavailable      rank = 0xff // no reachable replica holds it, and some did not answer
)

func repairKey(h Hash) []byte {
	k := binary.BigEndian.AppendUint16(append([]byte(nil), keyRepair...), uint16(layout.PrefixOf(h[:])))
	return append(k, h[:]...)
}

func rankKey(r rank, h Hash) []byte {
	return append(append(append([]byte(nil), keyRank...), byte(r)), h[:]...)
}

func deleteKey(due int64, h Hash) []byte {
	k := binary.BigEndian.AppendUint64(append([]byte(nil), keyDelete...), uint64(due))
	return append(k, h[:]...)
}

// queueRepair puts a block into the repair queue, and reports whether it was not in it.
func queueRepair(w kv.Writer, h Hash, why reason) bool {
	key := repairKey(h)
	if w.Get(key) != nil {
		return false
	}
	w.Put(key, []byte{byte(rankUnknown), byte(why)})
	w.Put(rankKey(rankUnknown, h), []byte{})
	return true
}

// unqueueRepair removes a block from the repair queue. It reports whether the block was in it, and why.
func unqueueRepair(w kv.Writer, h Hash) (was bool, why reason) {
	key := repairKey(h)
	old := w.Get(key)
	if old == nil {
		return false, 0
	}
	why = reason(old[1])
	w.Delete(rankKey(rank(old[0]), h))
	w.Delete(key)
	return true, why
}

// repairReason is why a block is in the repair queue. ok is false if it is not.
func repairReason(r kv.Reader, h Hash) (why reason, ok bool) {
	old := r.Get(repairKey(h))
	if old == nil {
		return 0, false
	}
	return reason(old[1]), true
}

// rerank changes the rank of a block that is still in the repair queue. A block marked lost gets
// rankMarkedLost instead of rankConfirmedMissing and rankUnavailable.
func rerank(w kv.Writer, h Hash, to rank) {
	if old := w.Get(repairKey(h)); old != nil {
		requeue(w, h, rank(old[0]), to, reason(old[1]))
	}
}

// setMarkedLost changes whether a block in the repair queue is marked lost.
func setMarkedLost(w kv.Writer, h Hash, markedLost bool) {
	old := w.Get(repairKey(h))
	switch {
	case old == nil || (reason(old[1]) == reasonMarkedLost) == markedLost:
	case markedLost:
		requeue(w, h, rank(old[0]), rank(old[0]), reasonMarkedLost)
	default:
		requeue(w, h, rank(old[0]), rankUnknown, reasonNew)
	}
}

func requeue(w kv.Writer, h Hash, was, to rank, why reason) {
	if (to == rankUnavailable || to == rankConfirmedMissing) && why == reasonMarkedLost {
		to = rankMarkedLost
	}
	w.Delete(rankKey(was, h))
	w.Put(repairKey(h), []byte{byte(to), byte(why)})
	w.Put(rankKey(to, h), []byte{})
}

// checkQueues verifies a record of the queues. known is false if it is another record.
func checkQueues(key, value []byte) (known bool, err error) {
	if bytes.Equal(key, keyScrub) {
		_, err := codec.Load[scrubState](value, kindScrub)
		return true, err
	}
	for _, q := range []struct {
		prefix      []byte
		key, values int // the lengths of what follows the prefix, and of the value
	}{{keyRepair, 2, 2}, {keyRank, 1, 0}, {keyDelete, 8, 0}, {keyUnknown, 0, 8}} {
		rest, its := bytes.CutPrefix(key, q.prefix)
		if !its {
			continue
		}
		if len(rest) != q.key+len(Hash{}) || len(value) != q.values {
			return true, fmt.Errorf("%d bytes of key with %d of value, want %d with %d", len(rest),
				len(value), q.key+len(Hash{}), q.values)
		}
		return true, nil
	}
	return false, nil
}

// ranked returns up to limit blocks of the repair queue with ranks in [from, to], in order of rank.
func (s *Store) ranked(from, to rank, limit int) ([]Hash, error) {
	return s.rankedIn(rankKey(from, Hash{}), kv.PrefixEnd(rankKey(to, Hash{})[:len(keyRank)+1]), limit)
}

// rankedIn returns up to limit blocks in the key range [lo, hi) of the ranks.
func (s *Store) rankedIn(lo, hi []byte, limit int) (page []Hash, err error) {
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, hi, func(k, _ []byte) bool {
			page = append(page, Hash(k[len(k)-len(Hash{}):]))
			return len(page) < limit
		})
		return nil
	})
	return page, err
}

// countMax is how many records one transaction counts.
const countMax = 10_000

// Missing counts blocks that have live references on this node and are not present, with hash prefixes from
// first to last. Blocks marked lost that no reachable replica holds are not counted.
//
// Errors: those of the store. Cost: one scan of the repair queue, in short transactions.
func (s *Store) Missing(first, last layout.Prefix) (n int64, err error) {
	return s.count(first, last, rankMarkedLost)
}

// Awaited is Missing without the blocks that every other replica has answered not to hold. No copy of those
// will come; most are left by uploads that ended before a second replica had the block.
func (s *Store) Awaited(first, last layout.Prefix) (n int64, err error) {
	return s.count(first, last, rankConfirmedMissing, rankMarkedLost)
}

// count counts the queued blocks of a range of prefixes, except those with some ranks.
func (s *Store) count(first, last layout.Prefix, but ...rank) (n int64, err error) {
	lo, hi := repairRange(first, last)
	return s.countKeys(lo, hi, func(record []byte) bool { return !slices.Contains(but, rank(record[0])) })
}

// countRank counts the queued blocks of a rank.
func (s *Store) countRank(r rank) (int64, error) {
	lo := rankKey(r, Hash{})[:len(keyRank)+1]
	return s.countKeys(lo, kv.PrefixEnd(lo), nil)
}

// countKeys counts the records in [lo, hi) for which counts is true, or all if counts is nil, in short
// transactions.
func (s *Store) countKeys(lo, hi []byte, counts func(record []byte) bool) (n int64, err error) {
	for {
		seen := 0
		err := s.kv.View(func(r kv.Reader) error {
			r.Ascend(lo, hi, func(k, v []byte) bool {
				seen++
				if counts == nil || counts(v) {
					n++
				}
				lo = append(append(lo[:0:0], k...), 0)
				return seen < countMax
			})
			return nil
		})
		if err != nil || seen < countMax {
			return n, err
		}
	}
}

// deleteEntry is an entry of the delete queue.
type deleteEntry struct {
	key  []byte
	hash Hash
}

// deleteQueue returns up to limit entries of the delete queue that are due, and the time to the next one.
func (s *Store) deleteQueue(limit int) (page []deleteEntry, next time.Duration, err error) {
	now := s.wallMillis(0)
	next = s.removeDelay // a wall clock that was set back delays removals, but not for ever
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(keyDelete, kv.PrefixEnd(keyDelete), func(k, _ []byte) bool {
			due := int64(binary.BigEndian.Uint64(k[len(keyDelete):]))
			if due > now {
				next = min(next, time.UnixMilli(due).UTC().Sub(time.UnixMilli(now).UTC()))
				return false
			}
			page = append(page, deleteEntry{bytes.Clone(k), Hash(k[len(keyDelete)+8:])})
			return len(page) < limit
		})
		return nil
	})
	return page, next, err
}

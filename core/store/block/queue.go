package block

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
)

// Key prefixes of the node-local repair and delete queues, and of files without a presence record:
//
//	\x02block/wanted/   | hash prefix, 2 bytes | hash     -> rank and cause, 1 byte each
//	\x02block/rank/     | rank, 1 byte | hash             -> empty
//	\x02block/unwanted/ | wall time in ms, 8 bytes | hash -> empty
//	\x02block/unknown/  | hash                            -> wall time in ms when first seen, 8 bytes
//
// A block is in the repair queue if it has a live reference on this node that the node's file, if any, does
// not satisfy. Resync fetches blocks in rank order.
var (
	keyRepair  = []byte("\x02block/wanted/")
	keyRank    = []byte("\x02block/rank/")
	keyDelete  = []byte("\x02block/unwanted/")
	keyUnknown = []byte("\x02block/unknown/")
)

// repairCause records why a block is in the repair queue.
type repairCause uint8

const (
	reasonNew  repairCause = iota // the block has never been stored on this node
	reasonLost                    // the local copy was found corrupt or missing
	// reasonMarkedLost means that the block no longer counts as missing, although resync still asks replicas
	// for it.
	reasonMarkedLost
	// reasonUnused means that the latest survey could not restore the block, and that no object needed it then. The
	// block is not reported as missing, but resync and migrations treat it like any other.
	reasonUnused
)

// repairRank is a block's priority in the repair queue; lower ranks are repaired first. A value between
// rankUnknown and rankMany is the number of other replicas that hold the block.
type repairRank uint8

const (
	rankUnknown          repairRank = 0    // the replicas have not been surveyed yet
	rankMany             repairRank = 0xfa // this many copies or more
	rankInTransit        repairRank = 0xfb // another node is sending the block
	rankNoSpace          repairRank = 0xfc // a replica holds the block, but this node is full
	rankConfirmedMissing repairRank = 0xfd // every other replica has confirmed that it lacks the block
	rankMarkedLost       repairRank = 0xfe // no reachable replica holds the block, and it is marked lost
	rankUnavailable      repairRank = 0xff // no reachable replica holds the block, and some replicas did not respond
)

func repairQueueKey(h Hash) []byte {
	k := binary.BigEndian.AppendUint16(append([]byte(nil), keyRepair...), uint16(layout.PrefixOf(h[:])))
	return append(k, h[:]...)
}

func repairRankKey(r repairRank, h Hash) []byte {
	return append(append(append([]byte(nil), keyRank...), byte(r)), h[:]...)
}

func deleteQueueKey(due int64, h Hash) []byte {
	k := binary.BigEndian.AppendUint64(append([]byte(nil), keyDelete...), uint64(due))
	return append(k, h[:]...)
}

// queueRepair adds a block to the repair queue, and reports whether it was newly added.
func queueRepair(w kv.Writer, h Hash, why repairCause) bool {
	key := repairQueueKey(h)
	if w.Get(key) != nil {
		return false
	}
	w.Put(key, []byte{byte(rankUnknown), byte(why)})
	w.Put(repairRankKey(rankUnknown, h), []byte{})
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
	w.Delete(repairRankKey(repairRank(old[0]), h))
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
// rankMarkedLost instead of rankConfirmedMissing or rankUnavailable.
func setRepairRank(w kv.Writer, h Hash, to repairRank) {
	if old := w.Get(repairQueueKey(h)); old != nil {
		rewriteRepairEntry(w, h, repairRank(old[0]), to, repairCause(old[1]))
	}
}

// setMarkedLost changes whether a block in the repair queue is marked lost.
func setMarkedLost(w kv.Writer, h Hash, markedLost bool) {
	old := w.Get(repairQueueKey(h))
	switch {
	case old == nil || (repairCause(old[1]) == reasonMarkedLost) == markedLost:
	case markedLost:
		rewriteRepairEntry(w, h, repairRank(old[0]), repairRank(old[0]), reasonMarkedLost)
	default:
		rewriteRepairEntry(w, h, repairRank(old[0]), rankUnknown, reasonNew)
	}
}

func rewriteRepairEntry(w kv.Writer, h Hash, was, to repairRank, why repairCause) {
	if (to == rankUnavailable || to == rankConfirmedMissing) && why == reasonMarkedLost {
		to = rankMarkedLost
	}
	w.Delete(repairRankKey(was, h))
	w.Put(repairQueueKey(h), []byte{byte(to), byte(why)})
	w.Put(repairRankKey(to, h), []byte{})
}

// checkQueueRecord validates a queue record or the scrub state. known is false for any other record.
func checkQueueRecord(key, value []byte) (known bool, err error) {
	if bytes.Equal(key, keyScrub) {
		_, err := codec.Load[scrubState](value, kindScrub)
		return true, err
	}
	for _, q := range []struct {
		prefix      []byte
		key, values int // expected lengths of the key between prefix and hash, and of the value
	}{{keyRepair, 2, 2}, {keyRank, 1, 0}, {keyDelete, 8, 0}, {keyUnknown, 0, 8}, {keyTrim, 0, trimEntryLen}} {
		rest, matches := bytes.CutPrefix(key, q.prefix)
		if !matches {
			continue
		}
		if len(rest) != q.key+len(Hash{}) || len(value) != q.values {
			return true, fmt.Errorf("queue record has a key of %d bytes and a value of %d, want %d and %d", len(rest),
				len(value), q.key+len(Hash{}), q.values)
		}
		return true, nil
	}
	return false, nil
}

// listByRank returns up to limit queued blocks with ranks in [from, to], in rank order.
func (s *Store) listByRank(from, to repairRank, limit int) ([]Hash, error) {
	return s.listRankRange(repairRankKey(from, Hash{}), kv.PrefixEnd(repairRankKey(to, Hash{})[:len(keyRank)+1]), limit)
}

// listRankRange returns up to limit blocks from the key range [lo, hi) of the rank index.
func (s *Store) listRankRange(lo, hi []byte, limit int) (page []Hash, err error) {
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, hi, func(k, _ []byte) bool {
			page = append(page, Hash(k[len(k)-len(Hash{}):]))
			return len(page) < limit
		})
		return nil
	})
	return page, err
}

// countMax is the number of records that countKeys scans per read transaction.
const countMax = 10_000

// CountMissing returns the number of blocks with hash prefixes from first to last that have live references on
// this node but are not present. It excludes blocks in transit to this node, and blocks that no reachable
// replica holds and that are marked lost or unused.
//
// Errors: any error from the metadata store. Cost: one scan of the repair queue, in short transactions.
func (s *Store) CountMissing(first, last layout.Prefix) (n int64, err error) {
	lo, hi := repairRange(first, last)
	return s.countKeys(lo, hi, s.countsAsMissing)
}

// countsAsMissing reports whether an entry of the repair queue is reported to the operator.
func (s *Store) countsAsMissing(key, record []byte) bool {
	return repairRank(record[0]) != rankMarkedLost && repairCause(record[1]) != reasonUnused &&
		!s.isInTransit(key, record)
}

// CountRecoverable is like CountMissing, but counts the blocks that may still arrive. It includes blocks in
// transit, and excludes blocks that every other replica has confirmed it lacks. Most of the latter are left by
// uploads that ended before a second replica had the block.
func (s *Store) CountRecoverable(first, last layout.Prefix) (n int64, err error) {
	lo, hi := repairRange(first, last)
	return s.countKeys(lo, hi, func(_, record []byte) bool {
		return repairRank(record[0]) != rankConfirmedMissing && repairRank(record[0]) != rankMarkedLost
	})
}

// countRank counts the blocks in the repair queue that have the given priority.
func (s *Store) countRank(r repairRank) (int64, error) {
	lo := repairRankKey(r, Hash{})[:len(keyRank)+1]
	return s.countKeys(lo, kv.PrefixEnd(lo), nil)
}

// countKeys counts the records in [lo, hi) that satisfy counts, or all of them if counts is nil. It
// uses short transactions.
func (s *Store) countKeys(lo, hi []byte, counts func(key, record []byte) bool) (n int64, err error) {
	for {
		seen := 0
		err := s.kv.View(func(r kv.Reader) error {
			r.Ascend(lo, hi, func(k, v []byte) bool {
				seen++
				if counts == nil || counts(k, v) {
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

// deleteQueueEntry is an unreferenced block that is scheduled for removal, with its key in the delete queue.
type deleteQueueEntry struct {
	key  []byte
	hash Hash
}

// dueDeletions returns up to limit entries of the delete queue that are due, and the time until the next
// entry is due.
func (s *Store) dueDeletions(limit int) (page []deleteQueueEntry, next time.Duration, err error) {
	now := s.wallMillis(0)
	next = s.removeDelay // cap the wait, so that a wall clock set backward cannot delay removals indefinitely
	add := func(k, _ []byte) bool {
		page = append(page, deleteQueueEntry{bytes.Clone(k), Hash(k[len(keyDelete)+8:])})
		return len(page) < limit
	}
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(keyDelete, kv.PrefixEnd(keyDelete), func(k, _ []byte) bool {
			due := int64(binary.BigEndian.Uint64(k[len(keyDelete):]))
			if due > now {
				next = min(next, time.UnixMilli(due).UTC().Sub(time.UnixMilli(now).UTC()))
				return false
			}
			return add(k, nil)
		})
		if len(page) == 0 {
			// Entries this far ahead were queued before the clock was set back, and might otherwise wait for years.
			r.Ascend(deleteQueueKey(now+(s.removeDelay+time.Hour).Milliseconds(), Hash{}), kv.PrefixEnd(keyDelete), add)
		}
		return nil
	})
	return page, next, err
}

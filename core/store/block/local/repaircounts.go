package local

import (
	"encoding/binary"

	"granary/core/layout"
	"granary/core/lib/kv"
)

// repairClass groups the entries of the repair queue by their meaning for the health of a partition.
type repairClass int

const (
	classPending repairClass = iota // may still arrive
	classConfirmedMissing
	classMarkedLost
	classUnused
	repairClasses
)

func classOf(record []byte) repairClass {
	switch {
	case repairCause(record[1]) == reasonUnused:
		return classUnused
	case Rank(record[0]) == RankConfirmedMissing:
		return classConfirmedMissing
	case Rank(record[0]) == RankMarkedLost:
		return classMarkedLost
	}
	return classPending
}

// prefixesPerGroup is the number of hash prefixes that share their first byte.
const prefixesPerGroup = 256

// repairCounts counts the entries of the repair queue. It takes about 3 MB at most, whatever their number.
type repairCounts struct {
	byRank, unusedByRank [int(RankUnavailable) + 1]int64

	byGroup  [layout.PartitionsMax / prefixesPerGroup][repairClasses]int64
	byPrefix map[layout.Prefix][repairClasses]int32
}

// tally implements QueueBacklog.tally.
func (c *repairCounts) tally(key, record []byte, delta int64) {
	if len(key) != len(keyRepair)+2+len(Hash{}) || len(record) != repairEntryLen {
		return // CheckRecord reports it
	}
	prefix, class := layout.Prefix(binary.BigEndian.Uint16(key[len(keyRepair):])), classOf(record)
	c.byRank[record[0]] += delta
	if class == classUnused {
		c.unusedByRank[record[0]] += delta
	}
	c.byGroup[prefix/prefixesPerGroup][class] += delta

	if c.byPrefix == nil {
		c.byPrefix = map[layout.Prefix][repairClasses]int32{}
	}
	counts := c.byPrefix[prefix]
	counts[class] += int32(delta)
	c.byPrefix[prefix] = counts
	if counts == [repairClasses]int32{} {
		delete(c.byPrefix, prefix)
	}
}

// countClass returns the number of counted entries of a class in a range of hash prefixes.
func (q *RepairQueue) countClass(class repairClass, first, last layout.Prefix) (n int64) {
	q.lock.Lock()
	defer q.lock.Unlock()
	for p := int(first); p <= int(last); {
		if p%prefixesPerGroup == 0 && p+prefixesPerGroup-1 <= int(last) {
			n += q.counts.byGroup[p/prefixesPerGroup][class]
			p += prefixesPerGroup
		} else {
			n += int64(q.counts.byPrefix[layout.Prefix(p)][class])
			p++
		}
	}
	return n
}

// findPrefix returns the first hash prefix in [from, last] that has counted entries of a class.
func (q *RepairQueue) findPrefix(class repairClass, from int, last layout.Prefix) (_ layout.Prefix, ok bool) {
	q.lock.Lock()
	defer q.lock.Unlock()
	for p := from; p <= int(last); p++ {
		if q.counts.byGroup[p/prefixesPerGroup][class] == 0 {
			p |= prefixesPerGroup - 1
		} else if q.counts.byPrefix[layout.Prefix(p)][class] != 0 {
			return layout.Prefix(p), true
		}
	}
	return 0, false
}

// hasEntry reports whether a range of hash prefixes has an entry of a class that satisfies matches, which may be nil.
// Once the queue is counted, it reads only the prefixes that have entries of that class.
func (q *RepairQueue) hasEntry(class repairClass, first, last layout.Prefix,
	matches func(key, record []byte) bool) (found bool, err error) {
	return q.searchPrefixes(class, first, last, func(key, record []byte) bool {
		return classOf(record) == class && (matches == nil || matches(key, record))
	})
}

// searchPrefixes calls matches for the entries of all classes under the prefixes that hasEntry reads, until it returns
// true.
func (q *RepairQueue) searchPrefixes(class repairClass, first, last layout.Prefix,
	matches func(key, record []byte) bool) (found bool, err error) {
	search := func(lo, hi []byte) error {
		return kv.Ascend(q.kv, lo, hi, func(key, record []byte) bool {
			found = matches(key, record)
			return !found
		})
	}
	if !q.IsCounted() {
		err = search(repairRange(first, last))
		return found, err
	}

	for from := int(first); !found && err == nil; {
		prefix, ok := q.findPrefix(class, from, last)
		if !ok {
			break
		}
		from, err = int(prefix)+1, search(repairRange(prefix, prefix))
	}
	return found, err
}

// CountRank returns the number of queued blocks of one rank. It may be too low until IsCounted, and does not block.
func (q *RepairQueue) CountRank(rank Rank) int64 {
	q.lock.Lock()
	defer q.lock.Unlock()
	return max(0, q.counts.byRank[rank]) // the callbacks of two transactions can run in either order
}

// CountUsedByRank is like CountRank, but omits the blocks that no object needed at their latest survey. Even before
// IsCounted, it returns 0 only if there is no other block.
func (q *RepairQueue) CountUsedByRank(rank Rank) (int64, error) {
	q.lock.Lock()
	n, isCounted := q.counts.byRank[rank]-q.counts.unusedByRank[rank], q.uncounted == nil
	q.lock.Unlock()
	if n > 0 || isCounted {
		return max(0, n), nil
	}
	first, err := q.ListUsedByRank(rank, Hash{}, 1)
	return int64(len(first)), err
}

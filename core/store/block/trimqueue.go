package block

import (
	"encoding/binary"
	"slices"

	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// keyTrim is the key prefix of the trim queue, which lists the copies that may be replaced by fragments:
//
//	\x02block/trim/ | hash -> wall time in ms when queued, 8 bytes | stored size of the copy, 8 bytes
var keyTrim = []byte("\x02block/trim/")

const trimEntryLen = 16

func trimQueueKey(h Hash) []byte { return slices.Concat(keyTrim, h[:]) }

func trimEntrySize(entry []byte) int64 { return int64(binary.BigEndian.Uint64(entry[8:])) }

// isTrimCandidate reports whether a present block is a large copy that is not in the trim queue, and whose first
// live reference is coded. The trim job examines the other references, and copes with unreadable ones.
func (s *Store) isTrimCandidate(rows *replica.Reader, h Hash, p presence) (coded bool) {
	if !p.IsCopy() || p.size < int64(s.codedSizeMin) || rows.Records().Get(trimQueueKey(h)) != nil {
		return false
	}
	err := s.rows.refs.Scan(rows, nil, nil, func(_ []byte, v refRow) bool {
		coded = v.isLive() && v.Coded
		return !v.isLive()
	})
	return coded || err != nil
}

// queueTrimIfCoded adds a block to the trim queue if the layout has a code and the block is a candidate.
func (s *Store) queueTrimIfCoded(tx *replica.Tx, h Hash) {
	if !s.isLayoutChanging(tx.Records()) && !s.CodeEnabled() {
		return
	}
	p, present := readPresence(tx.Records(), h)
	if !present || !s.isTrimCandidate(&tx.Reader, h, p) {
		return
	}
	entry := binary.BigEndian.AppendUint64(nil, uint64(s.wallMillis(0)))
	tx.Records().Put(trimQueueKey(h), binary.BigEndian.AppendUint64(entry, uint64(p.size)))
	tx.AfterCommit(func() { s.trim.bytes.Add(p.size); s.trim.countEnqueued() })
}

// unqueueTrim removes a block from the trim queue, if it is there.
func (s *Store) unqueueTrim(tx *replica.Tx, h Hash) {
	entry := tx.Records().Get(trimQueueKey(h))
	if entry == nil {
		return
	}
	size := trimEntrySize(entry)
	tx.Records().Delete(trimQueueKey(h))
	tx.AfterCommit(func() { s.trim.bytes.Add(-size); s.trim.countDequeued() })
}

// listDueTrims reads one page of the trim queue, starting at key from, and returns the blocks that have waited for
// the trim delay. next is nil after the last page.
func (s *Store) listDueTrims(from []byte) (due []Hash, next []byte, err error) {
	now, delay, seen := s.wallMillis(0), s.trimDelay.Milliseconds(), 0
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(from, kv.PrefixEnd(keyTrim), func(k, entry []byte) bool {
			if seen++; seen > trimPage {
				next = slices.Clone(k)
				return false
			}
			// A negative age means that the clock was set back.
			if age := now - int64(binary.BigEndian.Uint64(entry)); age < 0 || age >= delay {
				due = append(due, Hash(k[len(keyTrim):]))
			}
			return true
		})
		return nil
	})
	return due, next, err
}

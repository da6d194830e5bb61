package k2v

import (
	"fmt"
	"hash/fnv"
	"slices"
	"sync/atomic"

	"granary/core/rt"
	"granary/core/store/table/replica"
)

// journalMax limits the size of each of the journal's two generations, in bytes.
const journalMax = 2 << 20

// changeJournal is an in-memory log of the recent changes to a replica's items. It lets a poll read only the items
// that changed since its last request, instead of scanning its whole range. It is purely an optimization.
//
// Each change gives its partition key a new version, the At field of the local count, which is stored in the
// same transaction. The journal links each version to its predecessor.
type changeJournal struct {
	lock     rt.Locker
	epoch    uint64 // random per process, because versions from before a restart may have been rolled back
	new, old map[journalKey]journalEntry
	size     int // size of the new generation in bytes
	sizeMax  int
	resets   atomic.Uint64 // added to epoch
}

type journalKey struct {
	pk [itemPKLen]byte
	at uint64
}

type journalEntry struct {
	sort   string
	before uint64
}

// journalCursor is a poll's position in one replica's change journal: the replica has returned all items of
// the range up to this version of the partition key.
type journalCursor struct {
	_     struct{} `cbor:",toarray"`
	Actor uint64
	Scope uint64 // hash of the range and of the journal's epoch
	At    uint64
}

// cursorsMax limits the number of cursors in a marker.
const cursorsMax = 8

func newChangeJournal(env rt.Env) *changeJournal {
	return &changeJournal{
		lock:    env.NewLock(),
		epoch:   env.Rand("k2v journal").Uint64(),
		new:     map[journalKey]journalEntry{},
		sizeMax: env.BatchLimit("k2v: journal bytes", journalMax),
	}
}

// recordChange adds a journal entry from within the change's transaction. If the transaction fails, no stored
// version refers to the entry.
func (j *changeJournal) recordChange(at replica.Address, before, after uint64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.size += 2*itemPKLen + len(at.Sort)
	if j.size > j.sizeMax {
		j.old = j.new
		j.new = map[journalKey]journalEntry{}
		j.size = 0
	}
	j.new[journalKey{[itemPKLen]byte(at.PK), after}] = journalEntry{string(at.Sort), before}
}

// reset empties the journal, and invalidates all cursors.
func (j *changeJournal) reset() {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.resets.Add(1)
	j.new = map[journalKey]journalEntry{}
	j.old = nil
	j.size = 0
}

// changedKeys returns the sorted keys of the items that changed between two versions of a partition key. ok
// is false if the journal does not cover the whole interval.
func (j *changeJournal) changedKeys(pk []byte, from, to uint64) (sorts []string, ok bool) {
	j.lock.Lock()
	defer j.lock.Unlock()
	for v := (journalKey{[itemPKLen]byte(pk), to}); v.at != from; {
		c, ok := j.new[v]
		if !ok {
			c, ok = j.old[v]
		}
		if !ok || v.at < from {
			return nil, false
		}
		sorts, v.at = append(sorts, c.sort), c.before
	}
	slices.Sort(sorts)
	return slices.Compact(sorts), true
}

// currentCursor returns the journal position that a complete answer to a poll, read from r, has reached. Its
// At field is 0 if the partition key has no version.
func (s *Store) currentCursor(r *replica.Reader, req *changesRequest) journalCursor {
	h := fnv.New64a()
	fmt.Fprintf(h, "%d %x %q %q %q", s.journal.epoch+s.journal.resets.Load(), req.PK, req.Prefix, req.Start, req.End)
	local, _ := loadCount(r.Records(), req.PK) // a missing or unreadable record yields version 0
	return journalCursor{Actor: s.actor, Scope: h.Sum64(), At: local.Count.At}
}

// eachPossiblyChangedRow calls f for the rows in the request's range that its marker may not cover, until f returns
// false. It uses the journal if possible, and otherwise scans the range. now is the replica's current cursor.
func (s *Store) eachPossiblyChangedRow(r *replica.Reader, req *changesRequest, now journalCursor,
	f func(replica.Row) bool) error {
	within := KeyRange{Prefix: req.Prefix, Start: req.Start, End: req.End}
	var sorts []string
	i := slices.IndexFunc(req.Marker.Cursors, func(c journalCursor) bool { return c.Scope == now.Scope })
	known := i >= 0 && now.At != 0
	if known {
		sorts, known = s.journal.changedKeys(req.PK, req.Marker.Cursors[i].At, now.At)
	}
	if !known {
		start, end := within.keyBounds()
		return s.Rows.items.ScanRows(r, start, end, f)
	}

	for _, sk := range slices.DeleteFunc(sorts, func(sk string) bool { return !within.containsKey(sk) }) {
		if row, ok, err := s.Rows.items.GetRow(r, []byte(sk)); err != nil || (ok && !f(row)) {
			return err
		}
	}
	return nil
}

// withCursor returns cursors with c replacing any earlier cursor of the same replica. If there are too many,
// the oldest is dropped.
func withCursor(cursors []journalCursor, c journalCursor) []journalCursor {
	if c.At == 0 {
		return cursors
	}
	others := slices.DeleteFunc(slices.Clone(cursors), func(o journalCursor) bool { return o.Actor == c.Actor })
	return append(others[max(0, len(others)+1-cursorsMax):], c)
}

package k2v

import (
	"fmt"
	"hash/fnv"
	"slices"

	"granary/core/lib/codec"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// journalMax bounds each of the two generations of a journal, in bytes.
const journalMax = 2 << 20

// journal has the latest changes of a replica's items, in memory. So a poll reads the items that have changed
// since its last look, not its whole range. It only saves work: without it the range is read.
//
// Each change gives its partition key a new version: the time in its count. The version is stored in the same
// transaction, and the journal links it to the one before.
type journal struct {
	lock     rt.Locker
	run      uint64 // random: versions from before a restart may have been rolled back
	new, old map[version]change
	size     int // of new
}

type version struct {
	pk [itemPKLen]byte
	at uint64
}

type change struct {
	sort   string
	before uint64
}

// cursor says that a replica has returned all items of a range, as they were at a version.
type cursor struct {
	_     struct{} `cbor:",toarray"`
	Actor uint64
	Scope uint64 // a hash of the range, and of the replica's run
	At    uint64
}

// cursorsMax bounds the cursors of a marker.
const cursorsMax = 8

func newJournal(env rt.Env) *journal {
	return &journal{lock: env.NewLock(), run: env.Rand("k2v journal").Uint64(), new: map[version]change{}}
}

// add notes a change, in its transaction. If that fails, no version leads to the entry.
func (j *journal) add(at replica.Address, before, after uint64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	if j.size += 2*itemPKLen + len(at.Sort); j.size > journalMax {
		j.new, j.old, j.size = map[version]change{}, j.new, 0
	}
	j.new[version{[itemPKLen]byte(at.PK), after}] = change{string(at.Sort), before}
}

// between returns the sort keys that changed from one version to another, ordered; ok is false if the journal
// does not know them all.
func (j *journal) between(pk []byte, from, to uint64) (sorts []string, ok bool) {
	j.lock.Lock()
	defer j.lock.Unlock()
	for v := (version{[itemPKLen]byte(pk), to}); v.at != from; {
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

// cursorOf returns the cursor of a complete answer from a transaction; one with At 0 if there is none.
func (s *Store) cursorOf(r *replica.Reader, req *newsRequest) cursor {
	h := fnv.New64a()
	fmt.Fprintf(h, "%d %x %q %q %q", s.journal.run, req.PK, req.Prefix, req.Start, req.End)
	local, _ := codec.Load[localCount](r.Records().Get(under(prefixCount, req.PK)), kindCount) // none: 0
	return cursor{Actor: s.actor, Scope: h.Sum64(), At: local.Count.At}
}

// eachCandidate calls f for the rows of a range that may be new to the request's marker, until it returns
// false. now is the present cursor.
func (s *Store) eachCandidate(r *replica.Reader, req *newsRequest, now cursor, f func(replica.Row) bool) error {
	within := Range{Prefix: req.Prefix, Start: req.Start, End: req.End}
	var sorts []string
	i := slices.IndexFunc(req.Marker.Cursors, func(c cursor) bool { return c.Scope == now.Scope })
	known := i >= 0 && now.At != 0
	if known {
		sorts, known = s.journal.between(req.PK, req.Marker.Cursors[i].At, now.At)
	}
	if !known {
		start, end := within.bounds()
		return s.rows.items.ScanRows(r, start, end, f)
	}
	for _, sk := range slices.DeleteFunc(sorts, func(sk string) bool { return !within.holds(sk) }) {
		if row, ok, err := s.rows.items.GetRow(r, []byte(sk)); err != nil || ok && !f(row) {
			return err
		}
	}
	return nil
}

// withCursor returns cursors with a newer one of its replica. The oldest goes if they are too many.
func withCursor(cursors []cursor, c cursor) []cursor {
	if c.At == 0 {
		return cursors
	}
	others := slices.DeleteFunc(slices.Clone(cursors), func(o cursor) bool { return o.Actor == c.Actor })
	return append(others[max(0, len(others)+1-cursorsMax):], c)
}

package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
)

// keyTombstone begins the keys of the index of tombstones. Each tombstone has an entry without a value:
//
//	hash prefix, 2 bytes | age of the tombstone, 8 | its local key
var keyTombstone = []byte("\x01table/tombstone/")

// tombstoneLen is the length of an entry's key up to the local key.
var tombstoneLen = len(keyTombstone) + 10

// tombstoneKey returns the key of an entry. Without a row it is the first key of that age.
func tombstoneKey(p layout.Prefix, age hlc.Stamp, row []byte) []byte {
	key := binary.BigEndian.AppendUint16(bytes.Clone(keyTombstone), uint16(p))
	return append(binary.BigEndian.AppendUint64(key, uint64(age)), row...)
}

func ageOfTombstone(key []byte) hlc.Stamp {
	return hlc.Stamp(binary.BigEndian.Uint64(key[tombstoneLen-8:]))
}

// entryOf returns the entry of a row in the index; nil if the row is no tombstone.
func (t *Table[T]) entryOf(key []byte, v T) []byte {
	if t.def.Newest == nil || !t.def.Tombstone(v) {
		return nil
	}
	return tombstoneKey(rowkey.Prefix(key), t.def.Newest(v), key)
}

// reindex replaces an entry of the index of tombstones. nil: there is none.
func reindex(w kv.Writer, was, is []byte) {
	if bytes.Equal(was, is) {
		return
	}
	if was != nil {
		w.Delete(was)
	}
	if is != nil {
		w.Put(is, []byte{})
	}
}

// remove deletes a stored row, readable or not, and updates the digests.
func (t *Table[T]) remove(tx *Tx, key, stored []byte) {
	was := t.digestOf(key, stored)
	if v, err := t.open(stored); err != nil {
		was = t.tree(tx).Recount(key, stored)
	} else {
		reindex(tx.w, t.entryOf(key, v), nil)
	}
	tx.w.Delete(key)
	t.tree(tx).Change(key, was, merkle.Digest{})
}

// Age implements Schema.
func (t *Table[T]) Age(row []byte) (newest hlc.Stamp, tombstone bool, err error) {
	v, err := t.Decode(row)
	if err != nil {
		return 0, false, err
	}
	return t.def.Newest(v), t.def.Tombstone(v), nil
}

// Retain implements Schema.
func (t *Table[T]) Retain(r kv.Reader, key []byte) (bool, error) {
	if t.Conditional() && r.Get(acceptorKey(key)) != nil { // what is being decided follows it
		return true, nil
	}
	if t.def.Retain == nil {
		return false, nil
	}
	v, err := t.open(r.Get(key))
	if err != nil {
		return false, AtKey(key, err)
	}
	at := t.at(bytes.Clone(key))
	return t.def.Retain(NewReader(r, at.PK), at, v)
}

// Settled implements ListSchema.
func (t *Table[T]) Settled(row []byte, purged hlc.Stamp) bool {
	if purged == 0 || !t.Ages() {
		return false
	}
	newest, tombstone, err := t.Age(row)
	return err == nil && tombstone && newest <= purged
}

// collect implements Schema. It removes a row that is gone at all replicas, or will be.
func (t *Table[T]) collect(tx *Tx, key []byte) error {
	stored := tx.w.Get(key)
	v, err := t.open(stored)
	if err != nil {
		return AtKey(key, err)
	}
	t.remove(tx, key, stored)
	if t.def.OnCollect == nil {
		return nil
	}
	return t.def.OnCollect(tx, t.at(key), v)
}

// mirror implements Schema. It removes the part of a row up to the GC watermark of the replica that this node
// copies, and reports whether anything is left. atSource is true if that replica has a different row under
// the same key, which has been merged here already; otherwise it has no such row.
func (t *Table[T]) mirror(tx *Tx, key []byte, mark hlc.Stamp, atSource bool) (left bool, err error) {
	v, err := t.open(tx.w.Get(key))
	if err != nil {
		return true, AtKey(key, err)
	}
	own, err := tx.GCState()
	switch {
	case err != nil:
		return true, err
	case own.Watermark >= mark:
		// This replica took part in the same GC round, so it has seen every deletion up to the mark. It may
		// be serving reads for the previous layout, and must not lose the row even for a moment.
		return true, nil
	case t.cut && atSource:
		// The merge has already dropped the parts that the source knows to be superseded. The old parts
		// that remain may be live there, and Def.Above would mark them as deleted for all replicas.
		return true, nil
	case !t.cut && t.Conditional() && t.stateOf(v).Head.Stamp > mark:
		return true, nil // a recent change of an old row, which the source has not received yet
	}
	above, left := t.def.Above(v, mark)
	switch {
	case !left:
		return false, t.collect(tx, key)
	case t.def.Oldest(v) <= mark:
		return true, t.Merge(tx, t.at(key).Sort, above)
	}
	return true, nil
}

// Mirror removes local rows that were deleted and collected at the replica that this node copies, according
// to the GC watermarks of that replica. The source has no rows under the keys in missing, and different ones
// under those in differing. Mirror returns the keys of the rows that remain.
func (s *Store) Mirror(ctx context.Context, missing, differing [][]byte,
	marks map[layout.Prefix]hlc.Stamp) (left [][]byte, err error) {
	keys := slices.Concat(missing, differing)
	if len(keys) == 0 {
		return nil, nil
	}
	err = s.Change(ctx, func(rows func([]byte) *Tx) error {
		left = left[:0]
		for i, key := range keys {
			tab, at, err := s.registry.Locate(key)
			if err != nil {
				return err
			}
			tx, more := rows(at.PK), true
			if mark := marks[rowkey.Prefix(key)]; mark > 0 && tab.Ages() && tx.w.Get(key) != nil {
				if more, err = tab.mirror(tx, key, mark, i >= len(missing)); err != nil {
					return err
				}
				s.env.Sometimes("a row went that is gone elsewhere", !more)
			}
			if more {
				left = append(left, key)
			}
		}
		return nil
	})
	return left, err
}

// Aged is a hash prefix with tombstones. Oldest is the age of the oldest one that needs a GC round; 0: there
// is none. Purge says that there are some up to the purge mark, or that the mark can advance.
type Aged struct {
	Prefix layout.Prefix
	Oldest hlc.Stamp
	Purge  bool
}

// agedMax bounds the hash prefixes that one transaction looks at.
const agedMax = 256

// Tombstones returns the first hash prefixes from one on with tombstones. more is whether others follow.
func (s *Store) Tombstones(from layout.Prefix) (all []Aged, more bool, err error) {
	now := s.compliance()
	err = s.kv.View(func(r kv.Reader) error {
		first := func(lo []byte) (p layout.Prefix, age hlc.Stamp, ok bool) {
			r.Ascend(lo, kv.PrefixEnd(keyTombstone), func(k, _ []byte) bool {
				p = layout.Prefix(binary.BigEndian.Uint16(k[len(keyTombstone):]))
				age, ok = ageOfTombstone(k), true
				return false
			})
			return p, age, ok
		}
		p, oldest, ok := first(tombstoneKey(from, 0, nil))
		for ; ok && len(all) < agedMax; p, oldest, ok = first(tombstoneKey(p, hlc.StampMax, []byte{0xff})) {
			g, err := ReadGCState(r, p)
			if err != nil {
				return err
			}
			was := g
			g.advance(now, s.wait())
			one := Aged{Prefix: p, Purge: oldest <= g.Purged || oldest <= g.Watermark && g != was}
			above := g.Watermark + 1
			if g.Watermark <= g.Copied { // a GC round must follow the copy
				above = 1
			}
			if at, age, ok := first(tombstoneKey(p, above, nil)); ok && at == p {
				one.Oldest = age
			}
			all = append(all, one)
		}
		more = ok
		return nil
	})
	return all, more, err
}

// purgeMax is how many tombstones one transaction removes.
const purgeMax = 256

// Purge removes the next tombstones under a hash prefix up to the purge mark, which advances first. from is
// nil, or where the last call ended. next is nil at the end.
func (s *Store) Purge(ctx context.Context, p layout.Prefix, from []byte) (next []byte, err error) {
	purged := 0
	var after []func()
	err = s.kv.Update(ctx, func(w kv.Writer) error {
		next, purged, after = nil, 0, nil
		g, err := s.changeGCState(w, p, func(*GCState) error { return nil })
		if err != nil {
			return err
		}
		lo := from
		if lo == nil {
			lo = tombstoneKey(p, 1, nil)
		}
		var entries [][]byte
		w.Ascend(lo, tombstoneKey(p, g.Purged+1, nil), func(k, _ []byte) bool {
			if len(entries) == purgeMax {
				next = bytes.Clone(k)
				return false
			}
			entries = append(entries, bytes.Clone(k))
			return true
		})
		for _, entry := range entries {
			gone, err := s.purgeEntry(w, entry, &after)
			if err != nil {
				return err
			}
			if gone {
				purged++
			}
			if w.Get(entry) != nil && gone { // a part of the row is left
				next = entry
				break
			}
		}
		return nil
	})
	s.env.Sometimes("tombstones went", purged > 0 && err == nil)
	s.env.Count("table_tombstones_total", float64(purged))
	return next, finish(after, err)
}

// purgeEntry removes the tombstone of an entry of the index. After the repair of an unreadable row, the entry
// may be of a row that is gone: then the entry goes alone.
func (s *Store) purgeEntry(w kv.Writer, entry []byte, after *[]func()) (purged bool, err error) {
	key := entry[tombstoneLen:]
	tab, at, err := s.registry.Locate(key)
	if err != nil {
		return false, err
	}
	if stored := w.Get(key); stored != nil {
		row, err := tab.Unseal(stored)
		if err != nil {
			return false, AtKey(key, err)
		}
		newest, tombstone, err := tab.Age(row)
		if err != nil {
			return false, err
		}
		if tombstone && newest == ageOfTombstone(entry) {
			if kept, err := tab.Retain(w, key); kept || err != nil {
				return false, err
			}
			return true, tab.collect(s.txOn(w, at.PK, after), key)
		}
	}
	w.Delete(entry)
	return false, nil
}

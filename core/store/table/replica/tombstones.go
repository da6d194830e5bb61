package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
)

// A tombstone is a row that records a deletion, so that late copies of the deleted row lose against it. Each
// hash prefix, a small share of all rows, has two marks that govern its removal. Up to the GC watermark, a GC
// round has found that all replicas had the same rows. The purge mark follows the watermark after a delay in
// which running reads end, and tombstones up to it may be purged. A head identifies one write of a row.

// keyTombstone is the key prefix of the tombstone index. Each tombstone has an entry with an empty value, in
// which the prefix is followed by:
//
//	hash prefix, 2 bytes | newest timestamp, 8 bytes | local key of the row
var keyTombstone = []byte(keyspace.TombstoneIndex)

// tombstoneLen is the offset of the row's local key within a tombstone index key.
var tombstoneLen = len(keyTombstone) + 10

// tombstoneKey returns a key of the tombstone index. With a nil row it is the lowest key for that prefix and
// age.
func tombstoneKey(p layout.Prefix, age hlc.Stamp, row []byte) []byte {
	key := binary.BigEndian.AppendUint16(bytes.Clone(keyTombstone), uint16(p))
	return append(binary.BigEndian.AppendUint64(key, uint64(age)), row...)
}

func tombstoneStamp(key []byte) hlc.Stamp {
	return hlc.Stamp(binary.BigEndian.Uint64(key[tombstoneLen-8:]))
}

// tombstoneEntry returns a row's key in the tombstone index, or nil if the row is not a tombstone.
func (t *typedTable[T]) tombstoneEntry(key []byte, v T) []byte {
	if t.def.Newest == nil || !t.def.Tombstone(v) {
		return nil
	}
	return tombstoneKey(rowkey.Prefix(key), t.def.Newest(v), key)
}

// removeRow deletes a stored row, readable or not, and updates the Merkle tree and the indexes.
func (t *typedTable[T]) removeRow(tx *Tx, key, stored []byte) {
	was := t.digestOf(key, stored)
	if v, err := t.decodeStored(stored); err != nil {
		was = t.merkleTree(tx).RecountCorruptRow(key, stored)
	} else {
		updateIndexes(tx.w, t.indexKeys(key, v), nil)
	}
	tx.w.Delete(key)
	t.merkleTree(tx).UpdateRow(key, was, merkle.Digest{})
}

// NewestStamp returns the newest timestamp in an encoded row, and whether the row is a tombstone.
func (t *typedTable[T]) NewestStamp(row []byte) (newest hlc.Stamp, tombstone bool, err error) {
	v, err := t.Decode(row)
	if err != nil {
		return 0, false, err
	}
	return t.def.Newest(v), t.def.Tombstone(v), nil
}

// RetainsTombstone reports whether the tombstone at a local key must be kept regardless of its age, because a
// pending conditional write or the table's Retain hook needs it.
func (t *typedTable[T]) RetainsTombstone(r kv.Reader, key []byte) (bool, error) {
	// a pending conditional write builds on the tombstone
	if t.SupportsConditional() && r.Get(acceptorKey(key)) != nil {
		return true, nil
	}
	if t.def.Retain == nil {
		return false, nil
	}
	v, err := t.decodeStored(r.Get(key))
	if err != nil {
		return false, WrapUnreadable(key, err)
	}
	at := t.addressOf(bytes.Clone(key))
	return t.def.Retain(NewReader(r, at.PK), at, v)
}

// BelowPurgeMark reports whether an encoded row is a tombstone no newer than the purge mark purged, so that
// some replicas may already have removed it.
func (t *typedTable[T]) BelowPurgeMark(row []byte, purged hlc.Stamp) bool {
	if purged == 0 || !t.Collectable() {
		return false
	}
	newest, tombstone, err := t.NewestStamp(row)
	return err == nil && tombstone && newest <= purged
}

// collectRow implements Schema. It removes a row that all replicas have deleted or will delete, and runs the
// OnCollect hook.
func (t *typedTable[T]) collectRow(tx *Tx, key []byte) error {
	stored := tx.w.Get(key)
	v, err := t.decodeStored(stored)
	if err != nil {
		return WrapUnreadable(key, err)
	}
	t.removeRow(tx, key, stored)
	if t.def.OnCollect == nil {
		return nil
	}
	return t.def.OnCollect(tx, t.addressOf(key), v)
}

// ConvertedFrom implements Schema.
func (t *typedTable[T]) ConvertedFrom(key []byte) []byte {
	if t.def.ConvertedFrom == nil {
		return nil
	}
	at := t.addressOf(key)
	table, sort := t.def.ConvertedFrom(at.Sort)
	if sort == nil {
		return nil
	}
	return rowkey.Append(nil, rowkey.Prefix(key), byte(table), at.PK, sort)
}

// ConvertedTo implements Schema.
func (t *typedTable[T]) ConvertedTo(key, row []byte) []byte {
	if t.def.ConvertedTo == nil || row == nil {
		return nil
	}
	at := t.addressOf(key)
	table, sort := t.def.ConvertedTo(at.Sort, row)
	if sort == nil {
		return nil
	}
	return rowkey.Append(nil, rowkey.Prefix(key), byte(table), at.PK, sort)
}

// mirrorDeletion implements Schema. While this node copies another replica, it removes the portion of a local
// row at or below the source's GC watermark, and reports whether anything remains. atSource is true if the
// source has a different row under the same key, which has already been merged locally, and false if the
// source has no such row. held lists states of the row that the source is known to hold.
//
// A store that was restored from an old image still has rows that were deleted since. If their tombstones have
// been purged, the only evidence is that the source lacks them although its watermark, mark, covers them.
func (t *typedTable[T]) mirrorDeletion(tx *Tx, key []byte, mark hlc.Stamp, atSource bool, held []Head) (left bool,
	err error) {
	v, err := t.decodeStored(tx.w.Get(key))
	if codec.IsUnreadable(err) {
		// A merge must finish before the row can be repaired. The repair removes it if it was deleted.
		tx.store.ReportRowError(WrapUnreadable(key, err))
		return true, nil
	}
	if err != nil {
		return true, WrapUnreadable(key, err)
	}

	// Rule out every other reason for the difference before anything is removed. A table that splits by age
	// (K2V) has several values in a row. A conversion moves an unversioned object to a version row, at a
	// different time on each replica.
	own, err := tx.GCState()
	switch {
	case err != nil:
		return true, err
	case own.Watermark >= mark:
		// This replica took part in the same GC round, so it has seen every deletion up to the mark. It may
		// be serving reads for the previous layout, and must not lose the row even temporarily.
		return true, nil
	case t.splitsByAge && atSource:
		// The merge has already dropped the values that were superseded at the source. The remaining old
		// values may be live there, and the Above hook would mark them as deleted for all replicas.
		return true, nil
	case t.changedAfter(v, mark):
		return true, nil // a recent change of an old row, which the source has not received yet
	case len(held) > 0 && slices.Contains(held, t.stateOf(v).Head):
		return true, nil // the source had not converted the row when it was compared
	}

	// What is newer than the mark may just not have reached the source, and stays. If the row has both kinds of
	// values, the newer portion marks the older ones as superseded, so merging it drops them.
	above, left := t.def.Above(v, mark)
	switch {
	case !left:
		return false, t.collectRow(tx, key)
	case t.def.Oldest(v) <= mark:
		return true, t.Merge(tx, t.addressOf(key).Sort, above)
	}
	return true, nil
}

// changedAfter reports whether a row was written or amended after a GC watermark, and so survives as a whole even
// if some of its timestamps are older.
func (t *typedTable[T]) changedAfter(v T, mark hlc.Stamp) bool {
	return !t.splitsByAge && t.SupportsConditional() && t.stateOf(v).Head.Stamp > mark
}

// MirrorDeletions removes local rows that were deleted and purged on the replica that this node is copying,
// according to that replica's GC watermarks. missing lists the keys that the source lacks, and differing the
// keys for which it has a different row. The result lists the keys of the rows that remain.
//
// held maps the key of each converted row (see GCHooks.ConvertedFrom) to the heads that the source has in that row and
// in its original. A local row with one of them is kept.
func (s *Store) MirrorDeletions(ctx context.Context, missing, differing [][]byte, marks map[layout.Prefix]hlc.Stamp,
	held map[string][]Head) (left [][]byte, err error) {
	keys := slices.Concat(missing, differing)
	if len(keys) == 0 {
		return nil, nil
	}

	err = s.UpdateLocal(ctx, func(rows func([]byte) *Tx) error {
		left = left[:0]
		for i, key := range keys {
			tab, at, err := s.registry.ParseKey(key)
			if err != nil {
				return err
			}
			tx, more := rows(at.PK), true
			if mark := marks[rowkey.Prefix(key)]; mark > 0 && tab.Collectable() && tx.w.Get(key) != nil {
				if more, err = tab.mirrorDeletion(tx, key, mark, i >= len(missing), held[string(key)]); err != nil {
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

// WalkTombstones reads up to limit entries of the tombstone index, and calls f for those of one table. It starts at
// from, or at the beginning if from is nil, and returns the position at which to continue, or nil at the end. It reads
// no rows, so an address may belong to a row that a repair has replaced. An address is valid until f returns.
func (s *Store) WalkTombstones(id TableID, from []byte, limit int, f func(Address)) (next []byte, err error) {
	if from == nil {
		from = keyTombstone
	}
	err = s.kv.View(func(r kv.Reader) error {
		r.AscendKeys(from, kv.PrefixEnd(keyTombstone), func(entry []byte) bool {
			if limit == 0 {
				next = bytes.Clone(entry)
				return false
			}
			limit--
			key := entry[tombstoneLen:]
			if _, at, err := s.registry.ParseKey(key); err == nil && TableID(rowkey.Table(key)) == id {
				f(at)
			}
			return true
		})
		return nil
	})
	return next, err
}

// PrefixTombstones summarizes the tombstones under one hash prefix. Oldest is the timestamp of the oldest
// tombstone that still needs a GC round, or 0 if none does. Purgeable is set if some tombstones are below the
// purge mark, or if the mark can advance.
type PrefixTombstones struct {
	Prefix    layout.Prefix
	Oldest    hlc.Stamp
	Purgeable bool
}

// tombstonePrefixesMax limits the number of hash prefixes that SummarizeTombstones examines in one transaction.
const tombstonePrefixesMax = 256

// SummarizeTombstones returns a page of the hash prefixes that have tombstones, starting at from. more reports whether
// further prefixes follow.
func (s *Store) SummarizeTombstones(from layout.Prefix) (all []PrefixTombstones, more bool, err error) {
	now := s.complianceClock()
	limit := s.env.BatchLimit("gc: prefixes per summary", tombstonePrefixesMax)
	err = s.kv.View(func(r kv.Reader) error {
		// first seeks to the next tombstone from lo. Within a prefix they are ordered by age, so two seeks
		// replace a scan of its tombstones.
		first := func(lo []byte) (p layout.Prefix, age hlc.Stamp, ok bool) {
			r.Ascend(lo, kv.PrefixEnd(keyTombstone), func(k, _ []byte) bool {
				p = layout.Prefix(binary.BigEndian.Uint16(k[len(keyTombstone):]))
				age, ok = tombstoneStamp(k), true
				return false
			})
			return p, age, ok
		}

		p, oldest, ok := first(tombstoneKey(from, 0, nil))
		for ; ok && len(all) < limit; p, oldest,
			ok = first(tombstoneKey(p, hlc.StampMax, []byte{0xff})) {
			g, err := ReadGCState(r, p)
			if err != nil {
				return err
			}

			// Advance a copy of the state, to see whether a purge would now move the mark.
			was := g
			g.advancePurgeMark(now, s.currentPurgeDelay())
			markCanAdvance := oldest <= g.Watermark && g != was
			summary := PrefixTombstones{Prefix: p, Purgeable: oldest <= g.Purged || markCanAdvance}

			above := g.Watermark + 1
			if g.Watermark <= g.CopiedWatermark { // the rows were copied, so every tombstone needs a new GC round
				above = 1
			}
			if at, age, ok := first(tombstoneKey(p, above, nil)); ok && at == p {
				summary.Oldest = age
			}
			all = append(all, summary)
		}
		more = ok
		return nil
	})
	return all, more, err
}

const (
	// purgeMax is the maximum number of tombstones that one transaction examines.
	purgeMax = 256
	// purgeBytesMax is the size of the writes at which a transaction takes no further tombstone.
	purgeBytesMax = 1 << 20
)

// PurgeCursor is the position of a purge that takes several transactions.
type PurgeCursor struct {
	// Prefixes are the hash prefixes that remain. The purge is complete when there are none.
	Prefixes []layout.Prefix
	next     []byte // index key at which the first prefix continues; nil at its start
}

// purgeBatch is the transaction of one call of PurgeTombstones.
type purgeBatch struct {
	kv.Writer
	examined, purged int
	written          int64         // bytes
	deadline         time.Duration // on the Env.Now clock
	after            []func()
}

// Put implements kv.Writer.
func (b *purgeBatch) Put(key, value []byte) {
	b.written += int64(len(key) + len(value))
	b.Writer.Put(key, value)
}

// Delete implements kv.Writer.
func (b *purgeBatch) Delete(key []byte) {
	b.written += int64(len(key))
	b.Writer.Delete(key)
}

// PurgeTombstones removes one batch of the tombstones below the purge marks, after advancing the marks that are
// due. It returns the position of the next batch, and the number of bytes written. A batch spans hash prefixes,
// because the tombstones of block references are spread thinly over all of them.
func (s *Store) PurgeTombstones(ctx context.Context, at PurgeCursor) (next PurgeCursor, written int64, err error) {
	var b purgeBatch
	err = s.kv.Update(ctx, func(w kv.Writer) (err error) {
		b.Writer, b.deadline = w, s.env.Now()+sliceTime
		for len(at.Prefixes) > 0 {
			if at.next, err = s.purgePrefix(&b, at.Prefixes[0], at.next); err != nil {
				return err
			}
			if at.next != nil {
				return nil // the batch is full
			}
			at.Prefixes = at.Prefixes[1:]
			if s.env.Now() >= b.deadline {
				break
			}
		}
		return nil
	})
	s.env.Sometimes("tombstones went", b.purged > 0 && err == nil)
	s.env.Count("table_tombstones_removed_total", float64(b.purged))
	return at, b.written, runAfterCommit(b.after, err)
}

// purgePrefix removes the tombstones of a hash prefix until the batch is full. It returns the index key at which
// to continue, or nil if the prefix is finished.
func (s *Store) purgePrefix(b *purgeBatch, p layout.Prefix, from []byte) (next []byte, err error) {
	// An empty change advances the purge mark if its delay has passed. The mark is committed together with the
	// removals, so that even after a crash, this replica does not accept the purged tombstones again.
	g, err := s.changeGCState(b, p, func(*GCState) error { return nil })
	if err != nil {
		return nil, err
	}

	// The index is ordered by age, so the tombstones up to the mark form one range. They are listed first,
	// because purging changes the index.
	if from == nil {
		from = tombstoneKey(p, 1, nil)
	}
	limit := s.env.BatchLimit("gc: tombstones per purge", purgeMax)
	bytesMax := int64(s.env.BatchLimit("gc: bytes per purge", purgeBytesMax))
	var entries [][]byte
	b.Ascend(from, tombstoneKey(p, g.Purged+1, nil), func(k, _ []byte) bool {
		entries = append(entries, bytes.Clone(k))
		return b.examined+len(entries) <= limit // one entry more, at which the next batch begins
	})

	// The writes of clients wait for this transaction, so its size and duration are limited. The deadline does
	// not apply to the first tombstone, or a slow disk might never make progress.
	for _, entry := range entries {
		isOverdue := b.examined > 0 && s.env.Now() >= b.deadline
		if b.examined == limit || b.written >= bytesMax || isOverdue {
			return entry, nil
		}
		b.examined++
		gone, err := s.purgeIfReadable(b, entry)
		if err != nil {
			return nil, err
		}
		if !gone {
			continue
		}
		b.purged++

		// If the table's OnCollect hook has merged a remainder of the row back in, the next batch continues
		// with it.
		if b.Get(entry) != nil {
			return entry, nil
		}
	}
	return nil, nil
}

// purgeIfReadable calls purgeEntry, and undoes its changes if the tombstone or a row that its hooks read is unreadable
// or unsupported. The tombstone is then retained, and does not hold up the others.
func (s *Store) purgeIfReadable(b *purgeBatch, entry []byte) (purged bool, err error) {
	callbacks := len(b.after)
	err = b.Try(func() (err error) {
		purged, err = s.purgeEntry(b, entry, &b.after)
		return err
	})
	if s.ReportRowError(err) {
		b.after = b.after[:callbacks]
		return false, nil
	}
	return purged, err
}

// purgeEntry removes the tombstone to which an index entry refers. The repair of an unreadable row can leave
// a stale entry, in which case only the entry is deleted.
//
// The caller has checked that the entry's timestamp is at or below the purge mark. after collects the callbacks
// that hooks want to run after the commit.
func (s *Store) purgeEntry(w kv.Writer, entry []byte, after *[]func()) (purged bool, err error) {
	key := entry[tombstoneLen:]
	schema, at, err := s.registry.ParseKey(key)
	if err != nil {
		return false, err
	}

	// The index alone is no evidence for a removal. The row itself must be readable, and be a tombstone of
	// exactly the entry's age. A live row would be lost, and a newer tombstone may not have reached all
	// replicas.
	if stored := w.Get(key); stored != nil {
		row, err := schema.Unseal(stored)
		if err != nil {
			return false, WrapUnreadable(key, err)
		}
		newest, tombstone, err := schema.NewestStamp(row)
		if err != nil {
			return false, err
		}
		if tombstone && newest == tombstoneStamp(entry) {
			kept, err := schema.RetainsTombstone(w, key)
			if err != nil {
				return false, err
			}
			if kept {
				return false, nil // the entry stays too, so a later purge tries again
			}

			// Removing the row also deletes its index entry.
			return true, schema.collectRow(s.newTx(w, at.PK, after), key)
		}
	}

	w.Delete(entry)
	return false, nil
}

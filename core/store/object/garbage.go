package object

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"iter"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// garbageRow notes owners whose content may have to go, since the row that named them was replaced, or is
// gone. It is stored under (key, id), where id is that of the version or upload. Each replica notes what it
// sees, and nobody copies the row. It is a tombstone: package table/gc says when it goes, and the content
// with it.
type garbageRow struct {
	// At is when it happened: the stamp of what replaced the row.
	At     hlc.Stamp `cbor:"1,keyasint"`
	Owners []byte    `cbor:"2,keyasint"`           // concatenated, in order
	Size   int64     `cbor:"3,keyasint,omitempty"` // of the content in bytes, as far as it is known
	// Loose says that no row named the owners here. Other garbage may have them by now.
	Loose bool `cbor:"4,keyasint,omitempty"`
}

// ownerLen is the length of an owner's id.
const ownerLen = len(block.Owner{})

// Join implements crdt.Lattice.
func (g garbageRow) Join(o garbageRow) garbageRow {
	return garbageRow{max(g.At, o.At), uniteOwners(g.Owners, o.Owners), max(g.Size, o.Size),
		g.Loose || o.Loose}
}

func uniteOwners(a, b []byte) []byte {
	if bytes.Equal(a, b) {
		return a
	}
	return joinOwners(slices.Collect(slices.Chunk(slices.Concat(a, b), ownerLen)))
}

// joinOwners returns owners in order, each once.
func joinOwners(all [][]byte) []byte {
	slices.SortFunc(all, bytes.Compare)
	return slices.Concat(slices.CompactFunc(all, bytes.Equal)...)
}

// garbageSort is the sort key of a row of garbage.
func garbageSort(key []byte, id [16]byte) []byte { return append(escapeKey(Key(key)), id[:]...) }

// splitGarbage takes it apart; ok is false if it is none.
func splitGarbage(sort []byte) (k Key, id [16]byte, ok bool) {
	n := len(sort) - len(id)
	if n < 2 || keyLen(sort) != n-2 {
		return "", id, false
	}
	return Key(unescapePrefix(sort[:n-2])), [16]byte(sort[n:]), true
}

// supersede follows every merge of an object row: of two versions, the older one leaves its content.
func (r *Rows) supersede(tx *replica.Tx, at replica.Address, old *objectRow, in, joined objectRow) error {
	if old != nil {
		if err := r.leave(tx, at.Sort, old.Winner, joined.Winner); err != nil {
			return err
		}
	}
	if err := r.leave(tx, at.Sort, in.Winner, joined.Winner); err != nil {
		return err
	}
	if tx.Origin() != replica.Coordinator { // a new write outdates nothing
		r.flagObject(tx, at.Sort)
	}
	if in.Winner.Kept != bucket.Unversioned || in.Winner.head() != joined.Winner.head() {
		return nil // its version's row says it; or it lost, and will be stamped again
	}
	return r.note(tx, at, at.Sort, old, in.Winner)
}

// yielded follows the removal of a row that is gone at other replicas.
func (r *Rows) yielded(tx *replica.Tx, at replica.Address, old objectRow) error {
	return r.leave(tx, at.Sort, old.Winner, version{Stamp: tx.Now()})
}

// discard follows the end of a version, at the stamp of what replaced or deleted it. A payload goes at once,
// since this replica has what replaced it whole. Blocks stay until nobody reads them, and every replica
// knows. loose is as in garbageRow.
func (r *Rows) discard(tx *replica.Tx, key []byte, loser version, at hlc.Stamp, loose bool) error {
	switch {
	case loser.Inline:
		r.contents.Drop(tx, contentSort(key, block.Owner(loser.ID), 0))
		return nil
	case !loser.hasBlocks():
		return nil
	}
	id := [16]byte(loser.ID)
	if len(loser.Upload) == len(id) { // its completions share parts
		id = [16]byte(loser.Upload)
	}
	var owners [][]byte
	for _, p := range loser.parts() {
		owners = append(owners, p.Owner[:])
	}
	return r.garbage.Merge(tx, garbageSort(key, id), garbageRow{Owners: joinOwners(owners), Size: loser.Size,
		At: max(loser.head().Stamp, at), Loose: loose})
}

// noteLoose notes an owner that no row names, with the time since when its upload may have ended.
func (r *Rows) noteLoose(tx *replica.Tx, key []byte, owner block.Owner, at hlc.Stamp) error {
	return r.garbage.Merge(tx, garbageSort(key, owner), garbageRow{At: at, Owners: owner[:], Loose: true})
}

// listedAhead follows every merge of content. A block list that was stored before the row that will name its
// owner is noted: that row may never come.
func (r *Rows) listedAhead(tx *replica.Tx, at replica.Address, old *contentRow, in, _ contentRow) error {
	owner, ok := ownerOf(at.Sort)
	if !ok || in.Began == 0 || old != nil {
		return nil
	}
	return r.noteLoose(tx, []byte(keyOf(at.Sort)), owner, in.Began)
}

// leftOver follows the repair of a row of a key. By the unreadable row, this replica may have had content
// that no row names now. So all of the key's is looked at later. Cost: a read of the keys of that.
func (r *Rows) leftOver(tx *replica.Tx, key []byte) error {
	prefix := escapeKey(Key(key))
	var owners [][]byte
	for _, sort := range r.contents.Sorts(&tx.Reader, prefix, after(prefix)) {
		if owner, ok := ownerOf(sort); ok {
			owners = append(owners, owner[:])
		}
	}
	if len(owners) == 0 {
		return nil
	}
	return r.garbage.Merge(tx, garbageSort(key, [16]byte{}),
		garbageRow{At: tx.Now(), Owners: joinOwners(owners), Loose: true})
}

// garbageKept keeps garbage until it is certain that all replicas know what replaced it. An open conditional
// write of the key may name the owners, so garbage stays meanwhile, too.
func (r *Rows) garbageKept(reader *replica.Reader, at replica.Address, _ garbageRow) (bool, error) {
	gc, err := reader.GCState()
	if err != nil || !gc.Final() {
		return true, err
	}
	open, _, err := reader.Acceptor(replica.Object, []byte(keyOf(at.Sort)))
	return open.Accepted != nil, err
}

// freeMax is how many owners one transaction frees.
const freeMax = 256

// free follows the removal of garbage: the content of its owners goes, but for those that a row names.
func (r *Rows) free(tx *replica.Tx, at replica.Address, g garbageRow) error {
	key := []byte(keyOf(at.Sort))
	needed, err := r.named(&tx.Reader, key)
	if err != nil {
		return err
	}
	n := min(len(g.Owners), freeMax*ownerLen)
	for raw := range slices.Chunk(g.Owners[:n], ownerLen) {
		owner := block.Owner(raw)
		named := needed[owner]
		if !named && g.Loose {
			if named, err = r.namedElsewhere(&tx.Reader, key, owner); err != nil {
				return err
			}
		}
		if !named {
			r.freeOwner(tx, key, owner)
		}
	}
	if n == len(g.Owners) {
		return nil
	}
	g.Owners = g.Owners[n:]
	return r.garbage.Merge(tx, at.Sort, g)
}

// named returns the owners that an object and the attempts at parts of its key name. An upload may be open
// although its object was here and was replaced: the only replica that knew its end was lost.
func (r *Rows) named(reader *replica.Reader, key []byte) (map[block.Owner]bool, error) {
	all := map[block.Owner]bool{}
	object, _, err := r.objects.Get(reader, key)
	if object.Winner.exists() {
		for _, owner := range object.Winner.owners() {
			all[owner] = true
		}
	}
	for owner := range r.attempts(reader, key) {
		all[owner] = true
	}
	return all, err
}

// attempts yields the attempts at parts of all uploads of a key, with the sort keys of their rows.
func (r *Rows) attempts(reader *replica.Reader, key []byte) iter.Seq2[block.Owner, []byte] {
	return func(yield func(block.Owner, []byte) bool) {
		prefix := escapeKey(Key(key))
		for _, sort := range r.uploads.Sorts(reader, prefix, after(prefix)) {
			if skipParts(sort) == nil {
				continue
			}
			if _, owner := attemptOf(sort); !yield(owner, sort) {
				return
			}
		}
	}
}

// listed reports whether there is content of an owner, readable or not.
func (r *Rows) listed(reader *replica.Reader, key []byte, owner block.Owner) bool {
	start := garbageSort(key, owner)
	return r.contents.Any(reader, start, after(start))
}

// namedElsewhere reports whether a version of a key has an owner, or the garbage of a replaced one.
func (r *Rows) namedElsewhere(reader *replica.Reader, key []byte, owner block.Owner) (bool, error) {
	if of, err := r.versionWith(reader, key, owner); of != nil || err != nil {
		return true, err
	}
	return r.discarded(reader, key, owner)
}

// discarded reports whether garbage of a replaced object has an owner. It may be younger than other garbage.
func (r *Rows) discarded(reader *replica.Reader, key []byte, owner block.Owner) (found bool, err error) {
	prefix := escapeKey(Key(key))
	err = r.garbage.ScanRows(reader, prefix, after(prefix), func(row replica.Row) bool {
		found = bytes.Contains(row.Value, owner[:])
		return !found
	})
	return found, err
}

// freeOwner drops an owner's content, and has the references to its blocks deleted. An unreadable block list
// does not name them: their own look-up finds these.
func (r *Rows) freeOwner(tx *replica.Tx, key []byte, owner block.Owner) {
	start := garbageSort(key, owner)
	var hashes []byte
	_ = r.contents.ScanReadable(&tx.Reader, start, after(start), func(_ []byte, c contentRow) bool {
		hashes = append(hashes, c.Hashes...)
		return true
	})
	for _, sort := range r.contents.Sorts(&tx.Reader, start, after(start)) {
		r.contents.Drop(tx, sort)
	}
	if b := bucketOf(tx.PK()); len(hashes) > 0 && r.freed != nil {
		tx.After(func() { r.freed(b, owner, hashes) })
	}
}

// attemptGone follows the removal of an attempt at a part, whose upload has ended. If neither the object,
// nor a version, nor the garbage of a completion has it, its content goes next. They are searched without
// decoding them, since there may be 10,000 attempts: the random id of an attempt is nowhere else.
func (r *Rows) attemptGone(tx *replica.Tx, at replica.Address, old uploadRow) error {
	k, id, ok := splitUpload(uploadOf(at.Sort))
	if old.Part == nil || !ok {
		return nil
	}
	_, owner := attemptOf(at.Sort)
	object, _, err := r.objects.GetRow(&tx.Reader, []byte(k))
	if err != nil || bytes.Contains(object.Value, owner[:]) {
		return err
	}
	up, known, err := r.uploads.GetRow(&tx.Reader, uploadOf(at.Sort))
	if err != nil {
		return err
	}
	if kept, err := r.completionHas(&tx.Reader, []byte(k), up, owner); kept || err != nil {
		return err
	}
	replaced, _, err := r.garbage.GetRow(&tx.Reader, garbageSort([]byte(k), id))
	if err != nil || bytes.Contains(replaced.Value, owner[:]) {
		return err
	}
	gc, err := tx.GCState()
	if err != nil {
		return err
	}
	// The upload ended before the purge mark. So its content need not wait for a GC round of its own.
	return r.garbage.Merge(tx, garbageSort([]byte(k), owner), garbageRow{At: cmp.Or(gc.Purged, tx.Now()),
		Owners: owner[:], Size: old.Part.Size, Loose: !known}) // the upload's row may go first, by a copy
}

// completionHas reports whether the version that an upload became is kept and has an owner.
func (r *Rows) completionHas(reader *replica.Reader, k []byte, up replica.Row, owner block.Owner) (found bool,
	err error) {
	if replica.PickUint(up.Value, 7, 20) == 0 { // the versioning in uploadRow.Done
		return false, nil
	}
	key := escapeKey(Key(k))
	root := cmp.Or(replica.PickUint(up.Value, 7, 16, 1, 1), replica.PickUint(up.Value, 7, 2))
	placed := binary.BigEndian.AppendUint64(append(slices.Clip(key), sortOrder), ^root)
	for _, start := range [][]byte{placed, append(slices.Clip(key), sortNull)} {
		err = errors.Join(err, r.versions.ScanRows(reader, start, after(start), func(row replica.Row) bool {
			found = found || bytes.Contains(row.Value, owner[:])
			return !found
		}))
	}
	return found, err
}

// Garbage returns the bytes of replaced versions that this node knows of, and whose space is not free yet.
// Each replica of a bucket knows them. An unreadable row ends the count: it is repaired soon.
//
// Cost: a read of all garbage.
func (s *Store) Garbage() (bytes int64) {
	_ = each(s, s.rows.garbage, func(_ replica.Address, g garbageRow) { bytes += g.Size })
	return bytes
}

package object

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// garbageRow lists block owners whose content is a candidate for deletion because the row that referenced
// them was overwritten or removed. Its sort key is the object key and the ID of the version or upload.
// Garbage rows are local: each replica records its own, and they are never replicated. A garbage row is a
// tombstone, so package table/gc decides when it is collected, which frees the content.
type garbageRow struct {
	// At is the timestamp of the write that overwrote the referencing row.
	At     hlc.Stamp `cbor:"1,keyasint"`
	Owners []byte    `cbor:"2,keyasint"`           // owner IDs, sorted and concatenated
	Size   int64     `cbor:"3,keyasint,omitempty"` // content size in bytes, where known
	// Unreferenced is set if no local row was known to reference the owners. A version or another garbage row
	// may reference them by the time this row is collected.
	Unreferenced bool `cbor:"4,keyasint,omitempty"`
	// OfUpload is set if the ID in the sort key is that of an upload. Concurrent completions may have created
	// several versions from it, which share the owners.
	OfUpload bool `cbor:"5,keyasint,omitempty"`
}

// ownerLen is the length of a block owner ID in bytes.
const ownerLen = len(block.Owner{})

// Join merges two garbage rows: it takes the union of the owners, the later timestamp and the larger size.
func (g garbageRow) Join(o garbageRow) garbageRow {
	return garbageRow{max(g.At, o.At), unionOwners(g.Owners, o.Owners), max(g.Size, o.Size),
		g.Unreferenced || o.Unreferenced, g.OfUpload || o.OfUpload}
}

func unionOwners(a, b []byte) []byte {
	if bytes.Equal(a, b) {
		return a
	}
	return packOwners(slices.Collect(slices.Chunk(slices.Concat(a, b), ownerLen)))
}

// packOwners sorts and deduplicates owner IDs and concatenates them.
func packOwners(all [][]byte) []byte {
	slices.SortFunc(all, bytes.Compare)
	return slices.Concat(slices.CompactFunc(all, bytes.Equal)...)
}

// garbageSortKey returns the sort key of a garbage row.
func garbageSortKey(key []byte, id [16]byte) []byte { return append(escapeKey(Key(key)), id[:]...) }

// parseGarbageSortKey parses the sort key of a garbage row; ok is false if the key is malformed.
func parseGarbageSortKey(sort []byte) (k Key, id [16]byte, ok bool) {
	n := len(sort) - len(id)
	if n < 2 || escapedKeyLen(sort) != n-2 {
		return "", id, false
	}
	return Key(unescapePrefix(sort[:n-2])), [16]byte(sort[n:]), true
}

// onObjectMerge is the merge hook of the object table. It keeps the overwritten version as a noncurrent
// version or discards its content, and records the write in the change feed.
func (r *Tables) onObjectMerge(tx *replica.Tx, at replica.Address, old *objectRow, in, joined objectRow) error {
	if old != nil {
		if err := r.retireVersion(tx, at.Sort, old.Winner, joined.Winner); err != nil {
			return err
		}
	}
	if err := r.retireIncomingVersion(tx, at.Sort, in.Winner, joined.Winner); err != nil {
		return err
	}
	if tx.Origin() != replica.Coordinator { // a new write cannot make the object row disagree with the version rows
		r.flagObjectRowIfStale(tx, at.Sort)
	}
	if in.Winner.Versioning != bucket.Unversioned || in.Winner.head() != joined.Winner.head() {
		return nil // the version row records the change, or the write lost and will be retried with a later timestamp
	}
	return r.recordChange(tx, at, at.Sort, old, in.Winner)
}

// onObjectCollect discards the content of an object row that is removed because other replicas have already
// garbage collected it, unless a version row still references that content.
func (r *Tables) onObjectCollect(tx *replica.Tx, at replica.Address, old objectRow) error {
	return r.retireVersion(tx, at.Sort, old.Winner, version{Stamp: tx.Now()})
}

// discardContent releases the content of a version that was overwritten or deleted at timestamp at. An inline
// payload is dropped immediately, since this replica has the complete replacement. Blocks are recorded as
// garbage and kept until all reads have ended and every replica has the replacement. unreferenced sets
// garbageRow.Unreferenced.
func (r *Tables) discardContent(tx *replica.Tx, key []byte, loser version, at hlc.Stamp, unreferenced bool) error {
	switch {
	case loser.Inline:
		r.contents.Drop(tx, contentSortKey(key, block.Owner(loser.ID), 0))
		return nil
	case !loser.hasBlocks():
		return nil
	}
	id, ofUpload := [16]byte(loser.ID), len(loser.Upload) == len(UploadID{})
	if ofUpload { // all completions of an upload share its parts, so they share one garbage row
		id = [16]byte(loser.Upload)
	}
	var owners [][]byte
	for _, p := range loser.partList() {
		owners = append(owners, p.Owner[:])
	}
	return r.garbage.Merge(tx, garbageSortKey(key, id), garbageRow{Owners: packOwners(owners), Size: loser.Size,
		At: max(loser.head().Stamp, at), Unreferenced: unreferenced, OfUpload: ofUpload})
}

// markUnreferenced records as garbage an owner that no row references. at is the earliest time at which its
// upload may have ended.
func (r *Tables) markUnreferenced(tx *replica.Tx, key []byte, owner block.Owner, at hlc.Stamp) error {
	return r.garbage.Merge(tx, garbageSortKey(key, owner), garbageRow{At: at, Owners: owner[:], Unreferenced: true})
}

// onContentMerge is the merge hook of the content table. A block list stored ahead of the row that will
// reference its owner is recorded as garbage, because that row may never arrive.
func (r *Tables) onContentMerge(tx *replica.Tx, at replica.Address, old *contentRow, in, _ contentRow) error {
	owner, ok := ownerOfSortKey(at.Sort)
	if !ok || in.Began == 0 || old != nil {
		return nil
	}
	return r.markUnreferenced(tx, []byte(objectKeyOf(at.Sort)), owner, in.Began)
}

// markKeyContentAsGarbage records all local content of a key as possible garbage. It runs after a corrupt row of the
// key is repaired, because that row may have been the only reference to some content.
//
// Cost: a scan of the sort keys of the key's content rows.
func (r *Tables) markKeyContentAsGarbage(tx *replica.Tx, key []byte) error {
	prefix := escapeKey(Key(key))
	var owners [][]byte
	for _, sort := range r.contents.SortKeys(&tx.Reader, prefix, prefixEnd(prefix)) {
		if owner, ok := ownerOfSortKey(sort); ok {
			owners = append(owners, owner[:])
		}
	}
	// The rows are numbered, and small enough that collecting one does not have to rewrite it.
	number := uint64(0)
	for chunk := range slices.Chunk(packOwners(owners), freeOwnersMax*ownerLen) {
		var id [16]byte
		binary.BigEndian.PutUint64(id[8:], number)
		number++
		err := r.garbage.Merge(tx, garbageSortKey(key, id), garbageRow{At: tx.Now(), Owners: chunk, Unreferenced: true})
		if err != nil {
			return err
		}
	}
	return nil
}

// retainGarbage keeps a garbage row until all replicas are known to have the overwriting version. It also
// keeps the row while the key has an undecided conditional write, which may reference the owners.
func (r *Tables) retainGarbage(reader *replica.Reader, at replica.Address, _ garbageRow) (bool, error) {
	gc, err := reader.GCState()
	if err != nil || !gc.PurgeMarkIsFinal() {
		return true, err
	}
	open, _, err := reader.Acceptor(replica.Object, []byte(objectKeyOf(at.Sort)))
	return open.Accepted != nil, err
}

// freeOwnersMax is the maximum number of owners freed in one transaction.
const freeOwnersMax = 256

// freeGarbage runs when a garbage row is collected. It drops the content of each listed owner that no row
// references.
func (r *Tables) freeGarbage(tx *replica.Tx, at replica.Address, g garbageRow) error {
	key := []byte(objectKeyOf(at.Sort))
	needed, err := r.currentOwners(&tx.Reader, key)
	if err != nil {
		return err
	}
	n := min(len(g.Owners), freeOwnersMax*ownerLen)
	for raw := range slices.Chunk(g.Owners[:n], ownerLen) {
		owner := block.Owner(raw)
		// An upload can still be open after its object was stored here and overwritten, if the only replica that
		// recorded the completion was lost.
		referenced := needed[owner] || r.findAttemptByOwner(&tx.Reader, key, owner) != nil

		// Another completion of the same upload may share the owner.
		if !referenced && g.OfUpload {
			other, err := r.findVersionByOwner(&tx.Reader, key, owner)
			if err != nil {
				return err
			}
			referenced = other != nil
		}
		if !referenced && g.Unreferenced {
			if referenced, err = r.hasOtherReference(&tx.Reader, key, owner); err != nil {
				return err
			}
		}
		if !referenced {
			if err := r.freeOwnerContent(tx, key, owner); err != nil {
				return err
			}
		}
	}
	if n == len(g.Owners) {
		return nil
	}
	g.Owners = g.Owners[n:]
	return r.garbage.Merge(tx, at.Sort, g)
}

// currentOwners returns the owners that a key's object row references.
func (r *Tables) currentOwners(reader *replica.Reader, key []byte) (map[block.Owner]bool, error) {
	all := map[block.Owner]bool{}
	object, _, err := r.objects.Get(reader, key)
	if object.Winner.exists() {
		for _, owner := range object.Winner.blockOwners() {
			all[owner] = true
		}
	}
	return all, err
}

// hasContent reports whether an owner has any local content row, even a corrupt one.
func (r *Tables) hasContent(reader *replica.Reader, key []byte, owner block.Owner) bool {
	start := garbageSortKey(key, owner)
	return r.contents.HasRowInRange(reader, start, prefixEnd(start))
}

// hasOtherReference reports whether a version row or a garbage row of the key references owner.
func (r *Tables) hasOtherReference(reader *replica.Reader, key []byte, owner block.Owner) (bool, error) {
	if of, err := r.findVersionByOwner(reader, key, owner); of != nil || err != nil {
		return true, err
	}
	return r.isListedAsGarbage(reader, key, owner)
}

// freeOwnerContent drops an owner's content rows and schedules the release of its block references. References
// listed only in a corrupt block list are left for the orphan scan to find.
func (r *Tables) freeOwnerContent(tx *replica.Tx, key []byte, owner block.Owner) error {
	start := garbageSortKey(key, owner)
	var hashes []byte
	err := r.contents.ScanReadable(&tx.Reader, start, prefixEnd(start), func(_ []byte, c contentRow) bool {
		hashes = append(hashes, c.Hashes...)
		return true
	})
	if err != nil {
		return err
	}
	for _, sort := range r.contents.SortKeys(&tx.Reader, start, prefixEnd(start)) {
		r.contents.Drop(tx, sort)
	}
	if len(hashes) == 0 || r.onFreed == nil {
		return nil
	}
	return r.onFreed(tx, owner, hashes)
}

// onAttemptCollect runs when a part attempt of an ended upload is collected. It records the attempt's content
// as garbage unless the object, a version or the garbage row of a completion references it. Since there may
// be 10,000 attempts, these rows are searched without decoding: an attempt's random ID cannot occur in them
// by accident.
func (r *Tables) onAttemptCollect(tx *replica.Tx, at replica.Address, old uploadRow) error {
	k, id, ok := parseUploadSortKey(uploadSortKeyOfPart(at.Sort))
	if old.Part == nil || !ok {
		return nil
	}
	_, owner := parsePartSortKey(at.Sort)
	object, _, err := r.objects.GetRow(&tx.Reader, []byte(k))
	if err != nil || bytes.Contains(object.Value, owner[:]) {
		return err
	}
	up, known, err := r.uploads.GetRow(&tx.Reader, uploadSortKeyOfPart(at.Sort))
	if err != nil {
		return err
	}
	if kept, err := r.completionUsesOwner(&tx.Reader, []byte(k), up, owner); kept || err != nil {
		return err
	}
	replaced, _, err := r.garbage.GetRow(&tx.Reader, garbageSortKey([]byte(k), id))
	if err != nil || bytes.Contains(replaced.Value, owner[:]) {
		return err
	}
	gc, err := tx.GCState()
	if err != nil {
		return err
	}
	// A replica copy may have removed the upload row first, and that row names only one of several concurrent
	// completions, so a version may still reference the owner.
	unsure := !known || replica.PickUint(up.Value, 7, 20) != 0 // uploadRow.Completion.Versioning
	// The upload ended before the purge mark, so its content need not wait for another GC round.
	return r.garbage.Merge(tx, garbageSortKey([]byte(k), owner), garbageRow{At: cmp.Or(gc.Purged, tx.Now()),
		Owners: owner[:], Size: old.Part.Size, Unreferenced: unsure})
}

// completionUsesOwner reports whether the version created by upload row up still has a version row that
// references owner.
func (r *Tables) completionUsesOwner(reader *replica.Reader, k []byte, up replica.Row, owner block.Owner) (found bool,
	err error) {
	if replica.PickUint(up.Value, 7, 20) == 0 { // uploadRow.Completion.Versioning
		return false, nil
	}
	key := escapeKey(Key(k))
	root := cmp.Or(replica.PickUint(up.Value, 7, 16, 1, 1), replica.PickUint(up.Value, 7, 2))
	placed := binary.BigEndian.AppendUint64(append(slices.Clip(key), sortOrder), ^root)
	for _, start := range [][]byte{placed, append(slices.Clip(key), sortNull)} {
		err = errors.Join(err, r.versions.ScanRows(reader, start, prefixEnd(start), func(row replica.Row) bool {
			found = found || bytes.Contains(row.Value, owner[:])
			return !found
		}))
	}
	return found, err
}

// GarbageBytes returns the size of the overwritten and deleted versions recorded on this node whose space has
// not been freed yet. Every replica of a bucket counts them. A corrupt row ends the count early; it will be
// repaired shortly.
//
// Cost: a scan of all garbage rows.
func (s *Store) GarbageBytes() (bytes int64) {
	_ = forEachRow(s, s.rows.garbage, func(_ replica.Address, g garbageRow) { bytes += g.Size })
	return bytes
}

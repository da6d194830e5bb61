package model

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// This file decides when one replica frees content. It uses these terms:
//
//   - Content belongs to an owner: a single-part version, or one attempt to upload a part. An owner's content
//     rows hold either its bytes or the list of its blocks.
//   - Three kinds of row can reference an owner: the key's object row, which holds its current version, a
//     version row, and the row of a part attempt.
//   - A completion is the version that a multipart upload has produced. It references the owners of the
//     attempts that it uses.
//   - The purge mark is a timestamp on which the replicas agree in a round of garbage collection (GC). All of
//     them have every write up to it, and all earlier requests have ended. It is not final on a replica that
//     has copied its rows from others, until that replica has taken part in a round.

// GarbageRow lists block owners whose content is a candidate for deletion because the row that referenced
// them was overwritten or removed. Its sort key is the object key and the ID of the version or upload.
// Garbage rows are local: each replica records its own, and they are never replicated. A garbage row is a
// tombstone, so package table/gc decides when it is collected, which frees the content.
type GarbageRow struct {
	// At is the timestamp of the write that overwrote the referencing row.
	At     hlc.Stamp `cbor:"1,keyasint"`
	Owners []byte    `cbor:"2,keyasint"`           // owner IDs, sorted and concatenated
	Size   int64     `cbor:"3,keyasint,omitempty"` // content size in bytes, where known
	// Unreferenced is set if no local row was known to reference the owners. Another garbage row may list them by
	// the time this row is collected.
	Unreferenced bool `cbor:"4,keyasint,omitempty"`
	// OfUpload is unused. It remains because the rows that versions up to 0.7 have stored must still be decoded.
	OfUpload bool `cbor:"5,keyasint,omitempty"`
}

// OwnerLen is the length of a block owner ID in bytes.
const OwnerLen = len(block.Owner{})

// Join merges two garbage rows: it takes the union of the owners, the later timestamp and the larger size.
func (g GarbageRow) Join(o GarbageRow) GarbageRow {
	return GarbageRow{max(g.At, o.At), unionOwners(g.Owners, o.Owners), max(g.Size, o.Size),
		g.Unreferenced || o.Unreferenced, g.OfUpload || o.OfUpload}
}

func unionOwners(a, b []byte) []byte {
	if bytes.Equal(a, b) {
		return a
	}
	return packOwners(slices.Collect(slices.Chunk(slices.Concat(a, b), OwnerLen)))
}

// packOwners sorts and deduplicates owner IDs and concatenates them.
func packOwners(all [][]byte) []byte {
	slices.SortFunc(all, bytes.Compare)
	return slices.Concat(slices.CompactFunc(all, bytes.Equal)...)
}

// GarbageSortKey returns the sort key of a garbage row.
func GarbageSortKey(key []byte, id [16]byte) []byte { return append(EscapeKey(Key(key)), id[:]...) }

// ParseGarbageSortKey parses the sort key of a garbage row; ok is false if the key is malformed.
func ParseGarbageSortKey(sort []byte) (k Key, id [16]byte, ok bool) {
	n := len(sort) - len(id)
	if n < 2 || EscapedKeyLen(sort) != n-2 {
		return "", id, false
	}
	return Key(UnescapePrefix(sort[:n-2])), [16]byte(sort[n:]), true
}

// onObjectMerge is the merge hook of the object table. It makes sure that the new version has a version row, keeps the
// overwritten version as a noncurrent version or discards its content, and records the write in the change feed.
func (t *Tables) onObjectMerge(tx *replica.Tx, at replica.Address, old *ObjectRow, in, joined ObjectRow) error {
	if old == nil || old.Winner.Head() != joined.Winner.Head() {
		if err := t.ensureVersionRow(tx, Key(at.Sort), joined.Winner); err != nil {
			return err
		}
		if err := t.recordRepairedWrite(tx, at, joined.Winner); err != nil {
			return err
		}
	}
	if old != nil {
		if err := t.retireVersion(tx, at.Sort, old.Winner, joined.Winner); err != nil {
			return err
		}
	}
	if err := t.retireIncomingVersion(tx, at.Sort, in.Winner, joined.Winner); err != nil {
		return err
	}

	if tx.Origin() != replica.Coordinator { // a new write cannot make the object row disagree with the version rows
		t.flagObjectRowIfStale(tx, at.Sort)
	}

	// Every replica whose vote can acknowledge a write must have its change, even if it has a newer write already.
	wonVote := tx.Origin() == replica.Coordinator && tx.VotedNewest()
	lost := in.Winner.Head() != joined.Winner.Head() && !wonVote
	if in.Winner.Versioning != bucket.Unversioned || lost {
		return nil // the version row records the change, or the write lost and will be retried with a later timestamp
	}
	return t.recordChange(tx, at, at.Sort, old, in.Winner)
}

// onObjectCollect discards the content of an object row that is removed because other replicas have already
// garbage collected it, unless a version row still references that content.
func (t *Tables) onObjectCollect(tx *replica.Tx, at replica.Address, old ObjectRow) error {
	return t.retireVersion(tx, at.Sort, old.Winner, Version{Stamp: tx.Now()})
}

// discardContent releases the content of a version that was overwritten or deleted at timestamp at. An inline
// payload is dropped immediately, since this replica has the complete replacement. Blocks are recorded as
// garbage and kept until all reads have ended and every replica has the replacement. Either is kept while another
// version references it. unreferenced sets GarbageRow.Unreferenced.
func (t *Tables) discardContent(tx *replica.Tx, key []byte, loser Version, at hlc.Stamp, unreferenced bool) error {
	switch {
	case loser.Inline:
		// A corrupt version row counts as a reference. Its repair records all content of the key as possible garbage.
		if other, err := t.findVersionByOwner(&tx.Reader, key, block.Owner(loser.ID)); other == nil && err == nil {
			t.Contents.Drop(tx, ContentSortKey(key, block.Owner(loser.ID), 0))
		}
		return nil
	case !loser.HasBlocks():
		return nil
	}

	id := [16]byte(loser.ID)
	if len(loser.Upload) == len(UploadID{}) { // all completions share the parts, and thus one garbage row
		id = [16]byte(loser.Upload)
	}
	var owners [][]byte
	for _, p := range loser.PartList() {
		owners = append(owners, p.Owner[:])
	}
	return t.Garbage.Merge(tx, GarbageSortKey(key, id), GarbageRow{
		Owners:       packOwners(owners),
		Size:         loser.Size,
		At:           max(loser.Head().Stamp, at),
		Unreferenced: unreferenced,
	})
}

// MarkUnreferenced records as garbage an owner that no row references. at is the earliest time at which its
// upload may have ended.
func (t *Tables) MarkUnreferenced(tx *replica.Tx, key []byte, owner block.Owner, at hlc.Stamp) error {
	return t.Garbage.Merge(tx, GarbageSortKey(key, owner), GarbageRow{At: at, Owners: owner[:], Unreferenced: true})
}

// onContentMerge is the merge hook of the content table. A block list stored ahead of the row that will
// reference its owner is recorded as garbage, because that row may never arrive.
func (t *Tables) onContentMerge(tx *replica.Tx, at replica.Address, old *ContentRow, in, _ ContentRow) error {
	owner, ok := OwnerOfSortKey(at.Sort)
	if !ok || in.Began == 0 || old != nil {
		return nil
	}
	return t.MarkUnreferenced(tx, []byte(ObjectKeyOf(at.Sort)), owner, in.Began)
}

// MarkKeyContentAsGarbage records all local content of a key as possible garbage. It runs after a corrupt row of the
// key is repaired, because that row may have been the only reference to some content.
//
// Cost: a scan of the sort keys of the key's content rows.
func (t *Tables) MarkKeyContentAsGarbage(tx *replica.Tx, key []byte) error {
	prefix := EscapeKey(Key(key))
	var owners [][]byte
	for _, sort := range t.Contents.SortKeys(&tx.Reader, prefix, kv.PrefixEnd(prefix)) {
		if owner, ok := OwnerOfSortKey(sort); ok {
			owners = append(owners, owner[:])
		}
	}

	// The rows are numbered, and small enough that collecting one does not have to rewrite it.
	number := uint64(0)
	for chunk := range slices.Chunk(packOwners(owners), tx.BatchLimit("gc: owners per row", freeOwnersMax)*OwnerLen) {
		var id [16]byte
		binary.BigEndian.PutUint64(id[8:], number)
		number++
		err := t.Garbage.Merge(tx, GarbageSortKey(key, id), GarbageRow{At: tx.Now(), Owners: chunk, Unreferenced: true})
		if err != nil {
			return err
		}
	}
	return nil
}

// isContentAbandoned reports whether a content row is neither referenced nor listed as garbage.
func (t *Tables) isContentAbandoned(reader *replica.Reader, at replica.Address) (bool, error) {
	owner, ok := OwnerOfSortKey(at.Sort)
	if !ok {
		return false, nil
	}
	key := []byte(ObjectKeyOf(at.Sort))

	object, _, err := t.Objects.GetRow(reader, key)
	if err != nil {
		return false, err
	}
	if referencesOwner(object, owner) {
		// The chain of a conditional write also names the write that it has replaced, and so does the amendment that
		// makes an older version current again. Only then is the row decoded, because it may have 10,000 parts.
		// PickAt returns a field and the later ones, or nothing if that field is absent.
		history := replica.PickAt(object.Value, fieldObjectWinner, fieldVersionChain)
		if len(history) == 0 {
			history = replica.PickAt(object.Value, fieldObjectWinner, fieldVersionAmended)
		}
		if !bytes.Contains(history, owner[:]) {
			return false, nil
		}
		current, err := t.currentOwners(reader, key)
		if err != nil {
			return false, err
		}
		if current[owner] {
			return false, nil
		}
	}
	version, err := t.findVersionByOwner(reader, key, owner)
	if err != nil {
		return false, err
	}
	if version != nil || t.findAttemptByOwner(reader, key, owner) != nil {
		return false, nil
	}
	listed, err := t.isListedAsGarbage(reader, key, owner)
	if err != nil {
		return false, err
	}
	return !listed, nil
}

// onContentAbandoned records abandoned content as garbage. It is not dropped at once, because this replica may merely
// lack the row that references it. The GC round that precedes the collection brings any such row.
func (t *Tables) onContentAbandoned(tx *replica.Tx, at replica.Address) error {
	owner, _ := OwnerOfSortKey(at.Sort)
	return t.MarkUnreferenced(tx, []byte(ObjectKeyOf(at.Sort)), owner, tx.Now())
}

// retainGarbage keeps a garbage row until all replicas are known to have the overwriting version. It also
// keeps the row while the key has an undecided conditional write, which may reference the owners.
func (t *Tables) retainGarbage(reader *replica.Reader, at replica.Address, _ GarbageRow) (bool, error) {
	gc, err := reader.GCState()
	if err != nil {
		return true, err
	}
	if !gc.PurgeMarkIsFinal() {
		return true, nil
	}
	open, _, err := reader.Acceptor(replica.Object, []byte(ObjectKeyOf(at.Sort)))
	return open.Accepted != nil, err
}

// freeOwnersMax is the maximum number of owners freed in one transaction.
const freeOwnersMax = 256

// freeGarbage runs in the transaction that collects, and thereby removes, the garbage row g. It drops the
// content of each listed owner that no row references.
func (t *Tables) freeGarbage(tx *replica.Tx, at replica.Address, g GarbageRow) error {
	// Above the purge mark, a read may still be using the content, or another replica may still serve the old
	// version. The collector has checked this already, but a mistake here could not be undone.
	gc, err := tx.GCState()
	if err != nil {
		return err
	}
	if !tx.Always(g.At <= gc.Purged && gc.PurgeMarkIsFinal(), "content is freed only below a final purge mark") {
		return rt.ErrAssertion
	}

	// A garbage row only nominates its owners. A row may reference them by now, for example because a write
	// was retried with a later timestamp, so each kind of row is consulted. Skipping such an owner leaks
	// nothing: it is recorded as garbage again when that row goes.
	key := []byte(ObjectKeyOf(at.Sort))
	needed, err := t.currentOwners(&tx.Reader, key)
	if err != nil {
		return err
	}

	n := min(len(g.Owners), tx.BatchLimit("gc: owners per transaction", freeOwnersMax)*OwnerLen)
	for raw := range slices.Chunk(g.Owners[:n], OwnerLen) {
		owner := block.Owner(raw)
		// An upload can still be open after its object was stored here and overwritten, if the only replica that
		// recorded the completion was lost.
		referenced := needed[owner] || t.findAttemptByOwner(&tx.Reader, key, owner) != nil

		// Another completion of the same upload, or another attempt of the same write, may share the owner.
		if !referenced {
			other, err := t.findVersionByOwner(&tx.Reader, key, owner)
			if err != nil {
				return err
			}
			referenced = other != nil
		}

		// This row was recorded without knowing of any reference. A version may have used the owner since,
		// and have been overwritten only recently. Its own garbage row then decides when the content goes.
		if !referenced && g.Unreferenced {
			if referenced, err = t.isListedAsGarbage(&tx.Reader, key, owner); err != nil {
				return err
			}
		}

		if !referenced {
			if err := t.freeOwnerContent(tx, key, owner); err != nil {
				return err
			}
		}
	}

	// The remaining owners go into a new row, which keeps the transaction small.
	if n == len(g.Owners) {
		return nil
	}
	g.Owners = g.Owners[n:]
	return t.Garbage.Merge(tx, at.Sort, g)
}

// currentOwners returns the owners that a key's object row references.
func (t *Tables) currentOwners(reader *replica.Reader, key []byte) (map[block.Owner]bool, error) {
	all := map[block.Owner]bool{}
	object, _, err := t.Objects.Get(reader, key)
	if object.Winner.Exists() {
		for _, owner := range object.Winner.BlockOwners() {
			all[owner] = true
		}
	}
	return all, err
}

// HasContent reports whether an owner has any local content row, even a corrupt one.
func (t *Tables) HasContent(reader *replica.Reader, key []byte, owner block.Owner) bool {
	start := GarbageSortKey(key, owner)
	return t.Contents.HasRowInRange(reader, start, kv.PrefixEnd(start))
}

// freeOwnerContent drops an owner's content rows and schedules the release of its block references. References
// listed only in a corrupt block list are left for the orphan scan to find.
func (t *Tables) freeOwnerContent(tx *replica.Tx, key []byte, owner block.Owner) error {
	start := GarbageSortKey(key, owner)
	var hashes []byte
	err := t.Contents.ScanReadable(&tx.Reader, start, kv.PrefixEnd(start), func(_ []byte, c ContentRow) bool {
		hashes = append(hashes, c.Hashes...)
		return true
	})
	if err != nil {
		return err
	}

	for _, sort := range t.Contents.SortKeys(&tx.Reader, start, kv.PrefixEnd(start)) {
		t.Contents.Drop(tx, sort)
	}
	if len(hashes) == 0 || t.OnFreed == nil {
		return nil
	}
	return t.OnFreed(tx, owner, hashes)
}

// onAttemptCollect runs when a part attempt of an ended upload is collected. It records the attempt's content
// as garbage unless the object, a version or the garbage row of a completion references it. Since there may
// be 10,000 attempts, these rows are searched without decoding: an attempt's random ID cannot occur in them
// by accident.
func (t *Tables) onAttemptCollect(tx *replica.Tx, at replica.Address, old UploadRow) error {
	k, id, ok := ParseUploadSortKey(UploadSortKeyOfPart(at.Sort))

	// The table also holds the rows of the uploads themselves, which have no content.
	if old.Part == nil || !ok {
		return nil
	}

	// The upload's state does not tell whether the attempt is in use: a completion may omit it, and may also
	// win over a concurrent abort. The rows that could reference it are therefore searched, starting with the
	// current object.
	_, owner := ParsePartSortKey(at.Sort)
	object, _, err := t.Objects.GetRow(&tx.Reader, []byte(k))
	if err != nil {
		return err
	}
	if bytes.Contains(object.Value, owner[:]) {
		return nil
	}

	// In a versioned bucket, the completion may live on as a noncurrent version.
	up, known, err := t.Uploads.GetRow(&tx.Reader, UploadSortKeyOfPart(at.Sort))
	if err != nil {
		return err
	}
	kept, err := t.completionUsesOwner(&tx.Reader, []byte(k), up, owner)
	if err != nil {
		return err
	}
	if kept {
		return nil
	}

	// The completion may have been overwritten so recently that it is still being read. Its garbage row frees
	// the owner when that is safe, whereas the row below would do so at once.
	replaced, _, err := t.Garbage.GetRow(&tx.Reader, GarbageSortKey([]byte(k), id))
	if err != nil {
		return err
	}
	if bytes.Contains(replaced.Value, owner[:]) {
		return nil
	}

	gc, err := tx.GCState()
	if err != nil {
		return err
	}

	// A replica copy may have removed the upload row first, and that row names only one of several concurrent
	// completions, so a version may still reference the owner. freeGarbage looks for such a version, and
	// Unreferenced makes it look for that version's garbage too.
	unsure := !known || replica.PickUint(up.Value, fieldUploadCompletion, fieldVersionVersioning) != 0

	// The upload ended before the purge mark, so its content need not wait for another GC round.
	return t.Garbage.Merge(tx, GarbageSortKey([]byte(k), owner), GarbageRow{
		At:           cmp.Or(gc.Purged, tx.Now()),
		Owners:       owner[:],
		Size:         old.Part.Size,
		Unreferenced: unsure,
	})
}

// completionUsesOwner reports whether the version created by upload row up still has a version row that
// references owner.
func (t *Tables) completionUsesOwner(reader *replica.Reader, k []byte, up replica.Row, owner block.Owner) (found bool,
	err error) {
	if replica.PickUint(up.Value, fieldUploadCompletion, fieldVersionVersioning) == 0 {
		return false, nil
	}
	key := EscapeKey(Key(k))
	completion := replica.PickAt(up.Value, fieldUploadCompletion)
	root := cmp.Or(replica.PickUint(completion, fieldVersionChain, fieldChainRoot, fieldBallotStamp),
		replica.PickUint(completion, fieldVersionStamp))
	placed := binary.BigEndian.AppendUint64(append(slices.Clip(key), sortOrder), ^root)
	for _, start := range [][]byte{placed, append(slices.Clip(key), sortNull)} {
		err = errors.Join(err, t.Versions.ScanRows(reader, start, kv.PrefixEnd(start), func(row replica.Row) bool {
			found = found || bytes.Contains(row.Value, owner[:])
			return !found
		}))
	}
	return found, err
}

// IsOrphaned reports whether no local row references an owner and none ever will, because an upload that
// began before the purge mark can no longer commit. If the owner is too recent to decide, it is recorded as
// garbage, which triggers a GC round. newestRef is the timestamp of its newest block reference.
func (t *Tables) IsOrphaned(tx *replica.Tx, key []byte, owner block.Owner, newestRef hlc.Stamp) (bool, error) {
	if t.HasContent(&tx.Reader, key, owner) {
		return false, nil
	}
	if used, err := t.IsUsed(&tx.Reader, key, owner); used { // even if its block list is missing on this replica
		return false, err
	}
	gc, err := tx.GCState()
	if err != nil {
		return false, err
	}
	canNoLongerCommit := newestRef <= gc.Purged && gc.PurgeMarkIsFinal()
	if canNoLongerCommit {
		return true, nil
	}
	return false, t.MarkUnreferenced(tx, key, owner, newestRef)
}

// IsUsed reports whether a local object, version or part references an owner, or an undecided conditional write may.
func (t *Tables) IsUsed(reader *replica.Reader, key []byte, owner block.Owner) (bool, error) {
	open, _, err := reader.Acceptor(replica.Object, key)
	if err != nil {
		return true, err
	}
	if open.Accepted != nil {
		return true, nil
	}
	object, _, err := t.Objects.Get(reader, key)
	if err != nil {
		return true, err
	}
	isCurrent := object.Winner.Exists() && object.Winner.HasOwner(owner)
	if isCurrent || t.findAttemptByOwner(reader, key, owner) != nil {
		return true, nil
	}
	of, err := t.findVersionByOwner(reader, key, owner)
	if err != nil {
		return true, err
	}
	return of != nil, nil
}

package object

import (
	"bytes"
	"slices"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// The secondary indexes of the version, upload and garbage tables spare a replica from scanning all rows of a key.
// An entry ends with the part of its row's sort key that follows the object key:
//
//	scope | 0 | suffix           a version or delete marker that exists, other than the null version
//	scope | 1 | owner | suffix   a row that references a block owner
const (
	indexLive  = 0
	indexOwner = 1
)

// indexPrefix returns the scope of an escaped key, followed by the kind of the entry. The scope begins like the key,
// so that neighboring keys share pages. It is shortened with a hash, because one row may have 10,000 entries.
func indexPrefix(escaped []byte, kind byte) []byte {
	const kept = 48
	if len(escaped) <= kept+hashLen {
		return append(slices.Clip(escaped), kind)
	}
	sum := block.HashOf(escaped)
	return slices.Concat(escaped[:kept], sum[:], []byte{kind})
}

// splitSortKey splits a composite sort key after the escaped object key.
func splitSortKey(sort []byte) (escaped, suffix []byte) {
	suffix = sortKeySuffix(sort)
	return sort[:len(sort)-len(suffix)], suffix
}

// ownerEntries returns the index entries of a row that references owners.
func ownerEntries(sort []byte, owners ...block.Owner) (entries [][]byte) {
	escaped, suffix := splitSortKey(sort)
	prefix := indexPrefix(escaped, indexOwner)
	for _, owner := range owners {
		entries = append(entries, slices.Concat(prefix, owner[:], suffix))
	}
	return entries
}

func indexVersion(sort []byte, o objectRow) (entries [][]byte) {
	if o.Winner.exists() {
		entries = ownerEntries(sort, o.Winner.blockOwners()...)
	}
	if o.Winner.isListable() && o.Winner.Versioning == bucket.Versioned {
		escaped, suffix := splitSortKey(sort)
		entries = append(entries, append(indexPrefix(escaped, indexLive), suffix...))
	}
	return entries
}

func indexAttempt(sort []byte, _ uploadRow) [][]byte {
	if skipParts(sort) == nil {
		return nil
	}
	_, owner := parsePartSortKey(sort)
	return ownerEntries(sort, owner)
}

// indexGarbage omits the owner that the sort key names, so the garbage of a single-part object has no entry.
func indexGarbage(sort []byte, g garbageRow) [][]byte {
	var owners []block.Owner
	for owner := range slices.Chunk(g.Owners, ownerLen) {
		if len(owner) == ownerLen && !bytes.HasSuffix(sort, owner) {
			owners = append(owners, block.Owner(owner))
		}
	}
	return ownerEntries(sort, owners...)
}

// findByOwner returns the sort key of a row of a key that the index lists for owner and that confirm accepts, or
// nil if there is none.
func findByOwner[T any](t replica.Table[T], reader *replica.Reader, key []byte, owner block.Owner,
	confirm func(sort []byte) (bool, error)) (found []byte, err error) {
	escaped := escapeKey(Key(key))
	prefix := append(indexPrefix(escaped, indexOwner), owner[:]...)
	t.ScanIndex(reader, prefix, prefixEnd(prefix), false, func(entry []byte) bool {
		sort := slices.Concat(escaped, entry[len(prefix):])
		var ok bool
		if ok, err = confirm(sort); ok {
			found = sort
		}
		return !ok && err == nil
	})
	return found, err
}

// findVersionByOwner returns the sort key of an existing version that references owner, or nil if there is none.
// It does not decode the version, which may have 10,000 parts: a random ID cannot occur in it by accident.
func (r *Tables) findVersionByOwner(reader *replica.Reader, key []byte, owner block.Owner) ([]byte, error) {
	return findByOwner(r.versions, reader, key, owner, func(sort []byte) (bool, error) {
		row, ok, err := r.versions.GetRow(reader, sort)
		exists := ok && versionState(replica.PickUint(row.Value, 1, 3)) == stateComplete
		return exists && bytes.Contains(row.Value, owner[:]), err
	})
}

// findAttemptByOwner returns the sort key of the part attempt of owner, even a corrupt one, or nil if there is none.
func (r *Tables) findAttemptByOwner(reader *replica.Reader, key []byte, owner block.Owner) []byte {
	found, _ := findByOwner(r.uploads, reader, key, owner, func(sort []byte) (bool, error) {
		return r.uploads.HasRowInRange(reader, sort, prefixEnd(sort)), nil
	})
	return found
}

// isListedAsGarbage reports whether any garbage row of the key lists owner. Such a row may be newer than the one
// being collected, and then protects the content for longer.
func (r *Tables) isListedAsGarbage(reader *replica.Reader, key []byte, owner block.Owner) (bool, error) {
	listsOwner := func(sort []byte) (bool, error) {
		row, _, err := r.garbage.GetRow(reader, sort)
		return bytes.Contains(row.Value, owner[:]), err
	}
	if listed, err := listsOwner(garbageSortKey(key, owner)); listed || err != nil {
		return listed, err
	}
	found, err := findByOwner(r.garbage, reader, key, owner, listsOwner)
	return found != nil, err
}

// scanDirection selects the versions that scanLiveVersions visits.
type scanDirection bool

const (
	towardOlder scanDirection = false // the versions that sort after the position
	towardNewer scanDirection = true  // the version at the position, and those that sort before it
)

// scanLiveVersions calls f for the local versions and delete markers of a key, nearest to the sort key at first,
// until f returns false. It omits the null version, and does not read deleted versions.
func (r *Tables) scanLiveVersions(reader *replica.Reader, at []byte, direction scanDirection,
	f func(version) bool) (err error) {
	escaped, suffix := splitSortKey(at)
	prefix := indexPrefix(escaped, indexLive)
	start, end := slices.Concat(prefix, suffix, []byte{0}), prefixEnd(prefix)
	if direction == towardNewer {
		start, end = prefix, start
	}
	r.versions.ScanIndex(reader, start, end, direction == towardNewer, func(entry []byte) bool {
		var row objectRow
		row, _, err = r.versions.Get(reader, slices.Concat(escaped, entry[len(prefix):]))
		return err == nil && (!row.Winner.isListable() || f(row.Winner))
	})
	return err
}

// nextLiveVersion returns the first local version or delete marker of a key that sorts after the sort key after,
// or the zero version.
func (r *Tables) nextLiveVersion(reader *replica.Reader, after []byte) (next version, err error) {
	err = r.scanLiveVersions(reader, after, towardOlder, func(v version) bool {
		next = v
		return false
	})
	return next, err
}

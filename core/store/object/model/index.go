package model

import (
	"bytes"
	"slices"

	"granary/core/lib/kv"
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
	if len(escaped) <= kept+HashLen {
		return append(slices.Clip(escaped), kind)
	}
	sum := block.HashOf(escaped)
	return slices.Concat(escaped[:kept], sum[:], []byte{kind})
}

// splitSortKey splits a composite sort key after the escaped object key.
func splitSortKey(sort []byte) (escaped, suffix []byte) {
	suffix = SortKeySuffix(sort)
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

func indexVersion(sort []byte, o ObjectRow) (entries [][]byte) {
	if o.Winner.Exists() {
		entries = ownerEntries(sort, o.Winner.BlockOwners()...)
	}
	if o.Winner.IsListable() && o.Winner.Versioning == bucket.Versioned {
		escaped, suffix := splitSortKey(sort)
		entries = append(entries, append(indexPrefix(escaped, indexLive), suffix...))
	}
	return entries
}

func indexAttempt(sort []byte, _ UploadRow) [][]byte {
	if skipParts(sort) == nil {
		return nil
	}
	_, owner := ParsePartSortKey(sort)
	return ownerEntries(sort, owner)
}

// indexGarbage omits the owner that the sort key names, so the garbage of a single-part object has no entry.
func indexGarbage(sort []byte, g GarbageRow) [][]byte {
	var owners []block.Owner
	for owner := range slices.Chunk(g.Owners, OwnerLen) {
		if len(owner) == OwnerLen && !bytes.HasSuffix(sort, owner) {
			owners = append(owners, block.Owner(owner))
		}
	}
	return ownerEntries(sort, owners...)
}

// findByOwner returns the sort key of a row of a key that the index lists for owner and that confirm accepts, or
// nil if there is none.
func findByOwner[T any](t replica.Table[T], reader *replica.Reader, key []byte, owner block.Owner,
	confirm func(sort []byte) (bool, error)) (found []byte, err error) {
	escaped := EscapeKey(Key(key))
	prefix := append(indexPrefix(escaped, indexOwner), owner[:]...)
	t.ScanIndex(reader, prefix, kv.PrefixEnd(prefix), false, func(entry []byte) bool {
		sort := slices.Concat(escaped, entry[len(prefix):])
		var ok bool
		ok, err = confirm(sort)
		if ok {
			found = sort
		}
		return !ok && err == nil
	})
	return found, err
}

// referencesOwner reports whether an object or version row holds an existing version that references owner. It does not
// decode the version, which may have 10,000 parts: a random ID cannot occur in it by accident.
func referencesOwner(row replica.Row, owner block.Owner) bool {
	return bytes.Contains(row.Value, owner[:]) && pickState(row.Value) == StateComplete
}

// findVersionByOwner returns the sort key of an existing version that references owner, or nil if there is none.
func (t *Tables) findVersionByOwner(reader *replica.Reader, key []byte, owner block.Owner) ([]byte, error) {
	return findByOwner(t.Versions, reader, key, owner, func(sort []byte) (bool, error) {
		row, _, err := t.Versions.GetRow(reader, sort)
		return referencesOwner(row, owner), err
	})
}

// findAttemptByOwner returns the sort key of the part attempt of owner, even a corrupt one, or nil if there is none.
func (t *Tables) findAttemptByOwner(reader *replica.Reader, key []byte, owner block.Owner) []byte {
	found, _ := findByOwner(t.Uploads, reader, key, owner, func(sort []byte) (bool, error) {
		return t.Uploads.HasRowInRange(reader, sort, kv.PrefixEnd(sort)), nil
	})
	return found
}

// isListedAsGarbage reports whether any garbage row of the key lists owner. Such a row may be newer than the one
// being collected, and then protects the content for longer.
func (t *Tables) isListedAsGarbage(reader *replica.Reader, key []byte, owner block.Owner) (bool, error) {
	listsOwner := func(sort []byte) (bool, error) {
		row, _, err := t.Garbage.GetRow(reader, sort)
		return bytes.Contains(row.Value, owner[:]), err
	}
	listed, err := listsOwner(GarbageSortKey(key, owner))
	if err != nil {
		return listed, err
	}
	if listed {
		return true, nil
	}
	found, err := findByOwner(t.Garbage, reader, key, owner, listsOwner)
	return found != nil, err
}

// ScanDirection selects the versions that ScanLiveVersions visits.
type ScanDirection bool

// Directions of ScanLiveVersions.
const (
	TowardOlder ScanDirection = false // the versions that sort after the position
	TowardNewer ScanDirection = true  // the version at the position, and those that sort before it
)

// ScanLiveVersions calls f for the local versions and delete markers of a key, nearest to the sort key at first,
// until f returns false. It omits the null version, and does not read deleted versions.
func (t *Tables) ScanLiveVersions(reader *replica.Reader, at []byte, direction ScanDirection,
	f func(Version) bool) (err error) {
	escaped, suffix := splitSortKey(at)
	prefix := indexPrefix(escaped, indexLive)
	start, end := slices.Concat(prefix, suffix, []byte{0}), kv.PrefixEnd(prefix)
	if direction == TowardNewer {
		start, end = prefix, start
	}
	t.Versions.ScanIndex(reader, start, end, direction == TowardNewer, func(entry []byte) bool {
		var row ObjectRow
		row, _, err = t.Versions.Get(reader, slices.Concat(escaped, entry[len(prefix):]))
		return err == nil && (!row.Winner.IsListable() || f(row.Winner))
	})
	return err
}

// nextLiveVersion returns the first local version or delete marker of a key that sorts after the sort key after,
// or the zero version.
func (t *Tables) nextLiveVersion(reader *replica.Reader, after []byte) (next Version, err error) {
	err = t.ScanLiveVersions(reader, after, TowardOlder, func(v Version) bool {
		next = v
		return false
	})
	return next, err
}

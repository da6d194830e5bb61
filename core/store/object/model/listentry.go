package model

import (
	"cmp"
	"time"

	"granary/core/lib/hlc"
	"granary/core/s3/lifecycle"
	"granary/core/store/table/replica"
)

// ListEntry describes one object in a listing.
type ListEntry struct {
	Key      Key
	Size     int64
	ETag     string
	Modified time.Time
	Checksum string // checksum algorithm, or empty if the object has no checksum
	// ChecksumType is FULL_OBJECT or COMPOSITE, or empty if the object has no checksum.
	ChecksumType string
	Class        string // storage class
}

// ListEntryOf describes an existing version in a listing.
func ListEntryOf(v Version, k Key) ListEntry {
	e := ListEntry{Key: k, Size: v.Size, ETag: v.ETag.String(), Modified: ModifiedTime(v.Modified, v.Stamp),
		Class: cmp.Or(v.Class, lifecycle.ClassStandard)}
	if len(v.Checksums) > 0 {
		e.Checksum, e.ChecksumType = v.Checksums[0].Algo, v.Checksums[0].Type
	}
	return e
}

// DecodeEntry is equivalent to ListEntryOf on an encoded object row, but decodes only the fields that
// a ListEntry needs.
func DecodeEntry(k Key, row []byte) (ListEntry, error) {
	const stamp, size, tag, checksums, class, modified = 2, 4, 5, 7, 15, 26 // CBOR keys of the version fields
	var f [modified + 1][]byte
	err := replica.SplitFields(f[:], replica.PickAt(row, 1))
	sum := replica.PickFirstElement(f[checksums])
	return ListEntry{Key: k, Size: int64(replica.PickUint(f[size])),
		ETag:         ETag(replica.PickBytes(f[tag])).String(),
		Modified:     ModifiedTime(int64(replica.PickUint(f[modified])), hlc.Stamp(replica.PickUint(f[stamp]))),
		Checksum:     checksumAlgorithm(replica.PickUint(sum, 1)).String(),
		ChecksumType: checksumType(replica.PickUint(sum, 3)).String(),
		Class:        cmp.Or(string(replica.PickBytes(f[class])), lifecycle.ClassStandard)}, err
}

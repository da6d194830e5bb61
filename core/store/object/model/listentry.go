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
	e := ListEntry{
		Key:      k,
		Size:     v.Size,
		ETag:     v.ETag.String(),
		Modified: ModifiedTime(v.Modified, v.Stamp),
		Class:    cmp.Or(v.Class, lifecycle.ClassStandard),
	}
	if len(v.Checksums) > 0 {
		e.Checksum, e.ChecksumType = v.Checksums[0].Algo, v.Checksums[0].Type
	}
	return e
}

// DecodeEntry is equivalent to ListEntryOf on an encoded object row, but decodes only the fields that
// a ListEntry needs.
func DecodeEntry(k Key, row []byte) (ListEntry, error) {
	var f [fieldVersionModified + 1][]byte
	err := replica.SplitFields(f[:], replica.PickAt(row, fieldObjectWinner))
	sum := replica.PickFirstElement(f[fieldVersionChecksums])
	stamp := hlc.Stamp(replica.PickUint(f[fieldVersionStamp]))
	return ListEntry{
		Key:          k,
		Size:         int64(replica.PickUint(f[fieldVersionSize])),
		ETag:         ETag(replica.PickBytes(f[fieldVersionETag])).String(),
		Modified:     ModifiedTime(int64(replica.PickUint(f[fieldVersionModified])), stamp),
		Checksum:     checksumAlgorithm(replica.PickUint(sum, fieldChecksumAlgo)).String(),
		ChecksumType: checksumType(replica.PickUint(sum, fieldChecksumType)).String(),
		Class:        cmp.Or(string(replica.PickBytes(f[fieldVersionClass])), lifecycle.ClassStandard),
	}, err
}

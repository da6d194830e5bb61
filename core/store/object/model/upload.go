package model

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/zeebo/blake3"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/block"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// UploadState is the state of a multipart upload. States form the lattice open < aborted < completed. A
// replica accepts only one of abort and completion from coordinators; if different replicas accepted both,
// the completion wins.
type UploadState uint8

// States of a multipart upload.
const (
	UploadOpen      UploadState = 0
	UploadAborted   UploadState = 1
	UploadCompleted UploadState = 2
)

// Known implements codec.Enum.
func (s UploadState) Known() bool { return s <= UploadCompleted }

// UploadRow is a multipart upload or one of its part attempts. Both share a table because replicas validate
// them in one transaction.
type UploadRow struct {
	Created hlc.Stamp         `cbor:"1,keyasint,omitempty"`
	Headers []Header          `cbor:"2,keyasint,omitempty"`
	Algo    checksumAlgorithm `cbor:"3,keyasint,omitempty"`
	Type    checksumType      `cbor:"4,keyasint,omitempty"`
	State   UploadState       `cbor:"5,keyasint,omitempty"`
	// Ended is when the upload was aborted or completed.
	Ended hlc.Stamp `cbor:"6,keyasint,omitempty"`
	// Completion is the version that the upload created. It is set when State is UploadCompleted.
	Completion *Version `cbor:"7,keyasint,omitempty"`
	// Part is set only in the row of a part attempt.
	Part *PartRow `cbor:"8,keyasint,omitempty"`
	// CompletionNonce identifies the CompleteUpload call that set Completion. Only that call may freely retry
	// it with a later timestamp.
	CompletionNonce uint64 `cbor:"9,keyasint,omitempty"`
	// EncryptedSums is a ciphertext that verifies the upload's SSE-C key. It is nil if the upload is not
	// encrypted.
	EncryptedSums []byte `cbor:"10,keyasint,omitempty"`
	// Size is the total size in bytes of the part attempts seen by the call that ended the upload.
	Size int64 `cbor:"11,keyasint,omitempty"`
	// Lock is the object lock to apply to the resulting object.
	Lock LockState `cbor:"12,keyasint,omitzero"`
	// PartsCharge is the metadata size, in bytes, that quotas count for the part attempts included in Size.
	PartsCharge int64 `cbor:"13,keyasint,omitempty"`
	// Modified and Request are the UploadOptions of the same names.
	Modified int64  `cbor:"14,keyasint,omitempty"`
	Request  string `cbor:"15,keyasint,omitempty"`
}

// PartRow is the stored metadata of one part attempt. The attempt's block owner is in the sort key.
type PartRow struct {
	Stamp     hlc.Stamp  `cbor:"1,keyasint"`
	Size      int64      `cbor:"2,keyasint"`
	ETag      ETag       `cbor:"3,keyasint"`
	Checksums []Checksum `cbor:"4,keyasint,omitempty"`
	BlockSize int64      `cbor:"5,keyasint"`
	// EncryptedSums replaces Checksums for an SSE-C part.
	EncryptedSums []byte `cbor:"6,keyasint,omitempty"`
	// Copied is set if UploadPartCopy wrote the part, from feature level 4 on.
	Copied bool `cbor:"7,keyasint,omitempty"`
}

// usageOfUpload returns the usage of an encoded upload or part attempt row: the number of open uploads and
// the size of their attempts. The attempts of an ended upload remain until they are collected, so the
// upload's own row offsets them with a negative size and metadata charge.
func usageOfUpload(sort, row []byte) merkle.Usage {
	if UploadState(replica.PickUint(row, fieldUploadState)) != UploadOpen {
		return merkle.Usage{
			Bytes:    -int64(replica.PickUint(row, fieldUploadSize)),
			Metadata: -int64(replica.PickUint(row, fieldUploadPartsCharge)),
		}
	}
	if replica.PickUint(row, fieldUploadPart, fieldPartStamp) > 0 {
		return merkle.Usage{
			Bytes:    int64(replica.PickUint(row, fieldUploadPart, fieldPartSize)),
			Metadata: PartCharge(ObjectKeyOf(sort)),
		}
	}
	return merkle.Usage{Count: 1, Metadata: replica.RowCharge(len(sort), len(row))}
}

// newestStamp returns the newest timestamp in the row.
func (u UploadRow) newestStamp() hlc.Stamp {
	newest := max(u.Created, u.Ended)
	if u.Part != nil {
		newest = max(newest, u.Part.Stamp)
	}
	return newest
}

// retainUpload keeps an upload's part attempts until the purge mark passes the upload's end, and keeps the
// upload's own row until all attempts are collected.
func (t *Tables) retainUpload(reader *replica.Reader, at replica.Address, u UploadRow) (kept bool, err error) {
	if u.Part == nil {
		k, id, _ := ParseUploadSortKey(at.Sort)
		start, end := PartsRange(k, id, 0, PartMax)
		return t.Uploads.HasRowInRange(reader, start, end), nil
	}
	gc, err := reader.GCState()
	if err != nil {
		return true, err
	}
	if !gc.PurgeMarkIsFinal() {
		return true, nil
	}
	up, ok, err := t.Uploads.GetRow(reader, UploadSortKeyOfPart(at.Sort))
	if err != nil {
		return false, err
	}
	if !ok {
		return false, nil
	}
	ended := hlc.Stamp(replica.PickUint(up.Value, fieldUploadEnded))
	return ended == 0 || ended > gc.Purged, err
}

// IsOpen reports whether the row is that of an upload in progress.
func (u UploadRow) IsOpen() bool { return u.Part == nil && u.State == UploadOpen }

// Join implements crdt.Lattice. It keeps the greater row and fills in the creation parameters from either
// row.
func (u UploadRow) Join(o UploadRow) UploadRow {
	if u.compare(o) < 0 {
		u, o = o, u
	}
	u.Ended = max(u.Ended, o.Ended)
	if u.Created == 0 {
		u.Created = o.Created
		u.Headers = o.Headers
		u.Algo = o.Algo
		u.Type = o.Type
		u.EncryptedSums = o.EncryptedSums
		u.Lock = o.Lock
		u.Modified = o.Modified
		u.Request = o.Request
	}
	return u
}

// compare orders two states of an upload or part attempt row. Of two different completions, which cannot both
// have reached a quorum, the one with the lower version ID is greater. Attempt rows are immutable.
func (u UploadRow) compare(o UploadRow) int {
	c := cmp.Or(cmp.Compare(u.State, o.State), compareNil(u.Completion == nil, o.Completion == nil))
	if c == 0 && u.Completion != nil {
		c = cmp.Or(compareIDs(o.Completion.ID, u.Completion.ID), cmp.Compare(u.CompletionNonce, o.CompletionNonce),
			cmp.Compare(u.Completion.Stamp, o.Completion.Stamp))
	}
	if c == 0 {
		c = compareNil(u.Part == nil, o.Part == nil)
	}
	if c == 0 && u.Part != nil {
		c = cmp.Compare(u.Part.Stamp, o.Part.Stamp)
	}
	return cmp.Or(c, cmp.Compare(u.Created, o.Created), cmp.Compare(u.Size, o.Size),
		cmp.Compare(u.PartsCharge, o.PartsCharge))
}

// compareNil orders nil before non-nil; a and b report whether each value is nil.
func compareNil(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// Codes with which a replica refuses a write to a multipart upload.
const (
	refusedAborted     = "upload-aborted"
	refusedEnded       = "upload-ended" // the upload's row was collected, so its outcome is unknown
	RefusedCompleted   = "upload-completed"
	RefusedOverwritten = "upload-overwritten"
	RefusedAttempts    = "part-attempts"
)

// PartAttemptsMax is the maximum number of times that one part may be uploaded.
const PartAttemptsMax = 10

// admitUpload validates a coordinator's write of an upload or part row against the upload's state at this
// replica.
func (t *Tables) admitUpload(tx *replica.Tx, at replica.Address, old *UploadRow, in UploadRow) error {
	if err := t.writeLocks.CheckWritable(&tx.Reader, BucketOf(at.PK)); err != nil {
		return err
	}
	if in.Part != nil {
		return t.admitPart(tx, at, old)
	}
	k, _, ok := ParseUploadSortKey(at.Sort)
	if !ok {
		return fmt.Errorf("upload sort key %x: %w", at.Sort, replica.ErrMalformedRow)
	}

	if old == nil { // either the upload ended and was collected, or this replica missed its creation
		forgot, err := tx.WasCollected(in.Created)
		if forgot {
			return &replica.Refusal{Code: refusedEnded, Msg: "the upload has ended"}
		}
		return err
	}

	switch {
	case old.State == UploadAborted && in.State == UploadCompleted:
		return &replica.Refusal{Code: refusedAborted, Msg: "the upload was aborted"}
	case old.State != UploadCompleted || old.Completion == nil || in.State == UploadOpen:
		return nil
	case in.State == UploadAborted || in.Completion == nil || in.Completion.ID != old.Completion.ID:
		return &replica.Refusal{Code: RefusedCompleted, Msg: "the upload was completed"}
	case in.CompletionNonce != old.CompletionNonce && in.Completion.Stamp > old.Completion.Stamp:
		return t.admitRecompletion(tx, k, *old.Completion)
	}
	return nil
}

// admitPart validates a part attempt against its upload's row, if this replica has that.
func (t *Tables) admitPart(tx *replica.Tx, at replica.Address, old *UploadRow) error {
	if old != nil {
		return nil
	}
	up, ok, err := t.Uploads.Get(&tx.Reader, UploadSortKeyOfPart(at.Sort))
	if err != nil {
		return err
	}

	switch {
	case ok && up.State == UploadAborted:
		return &replica.Refusal{Code: refusedAborted, Msg: "the upload was aborted"}
	case ok && up.State >= UploadCompleted:
		return &replica.Refusal{Code: RefusedCompleted, Msg: "the upload was completed"}
	}

	attempts := 0
	number := at.Sort[:max(0, len(at.Sort)-len(block.Owner{}))]
	err = t.Uploads.ScanRows(&tx.Reader, number, kv.PrefixEnd(number), func(replica.Row) bool {
		attempts++
		return attempts < PartAttemptsMax
	})

	if attempts >= PartAttemptsMax {
		return &replica.Refusal{
			Code: RefusedAttempts,
			Msg:  fmt.Sprintf("the part has already been uploaded %d times: abort the upload", attempts),
		}
	}
	return err
}

// admitRecompletion refuses a later timestamp for an upload that another CompleteUpload call has already
// completed, if a newer write has since overwritten the object. Accepting it would resurrect the overwritten
// object.
func (t *Tables) admitRecompletion(tx *replica.Tx, k Key, done Version) error {
	now, ok, err := t.Objects.Get(&tx.Reader, []byte(k))
	head := now.Winner.Head()
	if err == nil && !ok {
		head, err = assumedHeadOfMissingRow(&tx.Reader)
	}
	if err != nil {
		return err
	}

	isStillCurrent := now.Winner.ID == done.ID
	hasOlderState := head.Compare(done.Head()) < 0
	hasSameStamp := ok && head.Stamp == done.Stamp
	if isStillCurrent || hasOlderState || hasSameStamp {
		return nil
	}
	return &replica.Refusal{
		Code: RefusedOverwritten,
		Msg: "the upload was completed and its object has since " +
			"been overwritten",
	}
}

// Row types of the upload table, stored in the sort key after the upload ID.
const (
	sortUpload = 0x00
	sortPart   = 0x01
)

// EscapePrefix encodes a prefix of an object key for use in a sort key: each zero byte becomes 0x00 0xff.
func EscapePrefix(p string) []byte {
	return append(make([]byte, 0, len(p)+2), strings.ReplaceAll(p, "\x00", "\x00\xff")...)
}

// UnescapePrefix reverses EscapePrefix.
func UnescapePrefix(sort []byte) string {
	return string(bytes.ReplaceAll(sort, []byte{0, 0xff}, []byte{0}))
}

// EscapeKey encodes a complete object key, terminated by 0x00 0x00, so that composite sort keys are ordered
// by object key.
func EscapeKey(k Key) []byte { return append(EscapePrefix(string(k)), 0, 0) }

// EscapedKeyLen returns the length of the escaped object key at the start of a sort key, excluding the
// terminator.
func EscapedKeyLen(sort []byte) int {
	if end := bytes.Index(sort, []byte{0, 0}); end >= 0 {
		return end
	}
	return len(sort)
}

// ObjectKeyOf returns the object key at the start of a composite sort key. It does not apply to object rows, whose
// sort keys are not escaped.
func ObjectKeyOf(sort []byte) Key { return Key(UnescapePrefix(sort[:EscapedKeyLen(sort)])) }

// skipParts returns the sort key that follows all part attempts of an upload, or nil if sort is not the key
// of a part attempt.
func skipParts(sort []byte) []byte {
	n := EscapedKeyLen(sort) + 2 + len(UploadID{})
	if n >= len(sort) || sort[n] != sortPart {
		return nil
	}
	return append(bytes.Clone(sort[:n]), sortPart+1)
}

// ParseUploadSortKey parses the sort key of an upload row; ok is false for a part attempt.
func ParseUploadSortKey(sort []byte) (k Key, id UploadID, ok bool) {
	prefix, ok := bytes.CutSuffix(sort, []byte{sortUpload})
	if !ok {
		return "", id, false
	}
	return ParseGarbageSortKey(prefix) // which also consists of a key and an ID
}

// UploadPrefix returns the sort key prefix shared by an upload and its part attempts.
func UploadPrefix(k Key, id UploadID) []byte { return append(EscapeKey(k), id[:]...) }

// UploadSortKey returns the sort key of an upload's row, which precedes those of its parts.
func UploadSortKey(k Key, id UploadID) []byte { return append(UploadPrefix(k, id), sortUpload) }

// PartSuffixLen is the number of bytes after the upload ID in the sort key of a part attempt.
const PartSuffixLen = 1 + 2 + len(block.Owner{})

// PartSortKey returns the sort key of one attempt to upload a part.
func PartSortKey(k Key, id UploadID, number int, owner block.Owner) []byte {
	s := append(UploadPrefix(k, id), sortPart)
	return append(binary.BigEndian.AppendUint16(s, uint16(number)), owner[:]...)
}

// PartsRange returns the sort key range of an upload's attempts for part numbers first to last, inclusive.
func PartsRange(k Key, id UploadID, first, last int) (start, end []byte) {
	base := append(UploadPrefix(k, id), sortPart)
	start = binary.BigEndian.AppendUint16(slices.Clip(base), uint16(first))
	return start, binary.BigEndian.AppendUint16(slices.Clip(base), uint16(last+1))
}

// UploadSortKeyOfPart returns the sort key of the upload that a part attempt belongs to.
func UploadSortKeyOfPart(sort []byte) []byte {
	return append(bytes.Clone(sort[:max(0, len(sort)-PartSuffixLen)]), sortUpload)
}

// ParsePartSortKey extracts the part number and owner from the sort key of a part attempt.
func ParsePartSortKey(sort []byte) (number int, owner block.Owner) {
	tail := sort[len(sort)-PartSuffixLen+1:]
	return int(binary.BigEndian.Uint16(tail)), block.Owner(tail[2:])
}

// assumedHeadOfMissingRow returns the head to assume for a key that has no row: a collected tombstone as new as the GC
// watermark, which supersedes all versions up to that timestamp.
func assumedHeadOfMissingRow(reader *replica.Reader) (h replica.Head, err error) {
	gc, err := reader.GCState()
	h.Stamp = gc.Watermark
	if h.Stamp > 0 {
		h.ID = maxVersionID
	}
	return h, err
}

// SortKeySuffix returns the part of a composite sort key that follows the object key and its terminator.
func SortKeySuffix(sort []byte) []byte { return sort[min(EscapedKeyLen(sort)+2, len(sort)):] }

// PartInfo describes the attempt as part number n.
func (p PartRow) PartInfo(n int) PartInfo {
	return PartInfo{
		Number:    n,
		Size:      p.Size,
		ETag:      p.ETag.String(),
		Modified:  p.Stamp.Time(),
		Checksums: p.Checksums,
	}
}

// CompletedUploadRow returns the row which records that an upload was completed as version v.
func (t *Tables) CompletedUploadRow(k Key, id UploadID, up UploadRow, v Version) ([]replica.Row, error) {
	up.State = UploadCompleted
	up.Completion = &v
	up.Ended = v.Stamp
	row, err := t.Uploads.EncodeRow(UploadSortKey(k, id), up)
	return []replica.Row{row}, err
}

// CompletedVersionID derives the version ID of a completed upload from the upload ID and the part list, so that a
// retry produces the same version.
func CompletedVersionID(id UploadID, parts []PartRef) VersionID {
	text := append([]byte("granary complete"), id[:]...)
	for _, p := range parts {
		text = binary.BigEndian.AppendUint16(text, uint16(p.Number))
		text = binary.BigEndian.AppendUint32(text, uint32(len(p.ETag)))
		text = append(text, p.ETag...)
	}
	sum := blake3.Sum256(text)
	return VersionID(sum[:16])
}

// TypicalRowBytes approximates the encoded size of an object, version or part row, excluding stored headers.
const TypicalRowBytes = 128

// PartCharge returns the metadata size, in bytes, that quotas count for one part attempt of a key.
func PartCharge(k Key) int64 { return replica.RowCharge(len(k), TypicalRowBytes) }

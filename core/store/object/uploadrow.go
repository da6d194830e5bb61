package object

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/store/block"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// uploadState is the state of a multipart upload. States form the lattice open < aborted < completed. A
// replica accepts only one of abort and completion from coordinators; if different replicas accepted both,
// the completion wins.
type uploadState uint8

const (
	uploadOpen      uploadState = 0
	uploadAborted   uploadState = 1
	uploadCompleted uploadState = 2
)

// Known implements codec.Enum.
func (s uploadState) Known() bool { return s <= uploadCompleted }

// uploadRow is a multipart upload or one of its part attempts. Both share a table because replicas validate
// them in one transaction.
type uploadRow struct {
	Created hlc.Stamp         `cbor:"1,keyasint,omitempty"`
	Headers []Header          `cbor:"2,keyasint,omitempty"`
	Algo    checksumAlgorithm `cbor:"3,keyasint,omitempty"`
	Type    checksumType      `cbor:"4,keyasint,omitempty"`
	State   uploadState       `cbor:"5,keyasint,omitempty"`
	// Ended is when the upload was aborted or completed.
	Ended hlc.Stamp `cbor:"6,keyasint,omitempty"`
	// Completion is the version that the upload created. It is set when State is uploadCompleted.
	Completion *version `cbor:"7,keyasint,omitempty"`
	// Part is set only in the row of a part attempt.
	Part *partRow `cbor:"8,keyasint,omitempty"`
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

// partRow is the stored metadata of one part attempt. The attempt's block owner is in the sort key.
type partRow struct {
	Stamp     hlc.Stamp  `cbor:"1,keyasint"`
	Size      int64      `cbor:"2,keyasint"`
	ETag      etag       `cbor:"3,keyasint"`
	Checksums []Checksum `cbor:"4,keyasint,omitempty"`
	BlockSize int64      `cbor:"5,keyasint"`
	// EncryptedSums replaces Checksums for an SSE-C part.
	EncryptedSums []byte `cbor:"6,keyasint,omitempty"`
}

// usageOfUpload returns the usage of an encoded upload or part attempt row: the number of open uploads and
// the size of their attempts. The attempts of an ended upload remain until they are collected, so the
// upload's own row offsets them with a negative size and metadata charge.
func usageOfUpload(sort, row []byte) merkle.Usage {
	if uploadState(replica.PickUint(row, 5)) != uploadOpen {
		return merkle.Usage{Bytes: -int64(replica.PickUint(row, 11)),
			Metadata: -int64(replica.PickUint(row, 13))}
	}
	if replica.PickUint(row, 8, 1) > 0 { // uploadRow.Part.Stamp
		return merkle.Usage{Bytes: int64(replica.PickUint(row, 8, 2)), Metadata: PartQuotaBytes(objectKeyOf(sort))}
	}
	return merkle.Usage{Count: 1, Metadata: replica.RowCharge(len(sort), len(row))}
}

// newestStamp returns the newest timestamp in the row.
func (u uploadRow) newestStamp() hlc.Stamp {
	newest := max(u.Created, u.Ended)
	if u.Part != nil {
		newest = max(newest, u.Part.Stamp)
	}
	return newest
}

// retainUpload keeps an upload's part attempts until the purge mark passes the upload's end, and keeps the
// upload's own row until all attempts are collected.
func (r *Tables) retainUpload(reader *replica.Reader, at replica.Address, u uploadRow) (kept bool, err error) {
	if u.Part == nil {
		k, id, _ := parseUploadSortKey(at.Sort)
		start, end := partsRange(k, id, 0, PartMax)
		return r.uploads.HasRowInRange(reader, start, end), nil
	}
	gc, err := reader.GCState()
	if err != nil || !gc.PurgeMarkIsFinal() {
		return true, err
	}
	up, ok, err := r.uploads.GetRow(reader, uploadSortKeyOfPart(at.Sort))
	if err != nil || !ok {
		return false, err
	}
	ended := hlc.Stamp(replica.PickUint(up.Value, 6)) // avoid decoding the row, which may list 10,000 parts
	return ended == 0 || ended > gc.Purged, err
}

func (u uploadRow) isOpen() bool { return u.Part == nil && u.State == uploadOpen }

// Join implements crdt.Lattice. It keeps the greater row and fills in the creation parameters from either
// row.
func (u uploadRow) Join(o uploadRow) uploadRow {
	if u.compare(o) < 0 {
		u, o = o, u
	}
	u.Ended = max(u.Ended, o.Ended)
	if u.Created == 0 {
		u.Created, u.Headers, u.Algo, u.Type = o.Created, o.Headers, o.Algo, o.Type
		u.EncryptedSums, u.Lock, u.Modified, u.Request = o.EncryptedSums, o.Lock, o.Modified, o.Request
	}
	return u
}

// compare orders two states of an upload or part attempt row. Of two different completions, which cannot both
// have reached a quorum, the one with the lower version ID is greater. Attempt rows are immutable.
func (u uploadRow) compare(o uploadRow) int {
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
	refusedCompleted   = "upload-completed"
	refusedOverwritten = "upload-overwritten"
	refusedAttempts    = "part-attempts"
)

// partAttemptsMax is the maximum number of times that one part may be uploaded.
const partAttemptsMax = 10

// admitUpload validates a coordinator's write of an upload or part row against the upload's state at this
// replica.
func (r *Tables) admitUpload(tx *replica.Tx, at replica.Address, old *uploadRow, in uploadRow) error {
	if err := r.writeLocks.CheckWritable(&tx.Reader, bucketOf(at.PK)); err != nil {
		return err
	}
	if in.Part != nil {
		return r.admitPart(tx, at, old)
	}
	if _, _, ok := parseUploadSortKey(at.Sort); !ok {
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
	case old.State == uploadAborted && in.State == uploadCompleted:
		return &replica.Refusal{Code: refusedAborted, Msg: "the upload was aborted"}
	case old.State != uploadCompleted || old.Completion == nil || in.State == uploadOpen:
		return nil
	case in.State == uploadAborted || in.Completion == nil || in.Completion.ID != old.Completion.ID:
		return &replica.Refusal{Code: refusedCompleted, Msg: "the upload was completed"}
	case in.CompletionNonce != old.CompletionNonce && in.Completion.Stamp > old.Completion.Stamp:
		return r.admitRecompletion(tx, at, *old.Completion)
	}
	return nil
}

// admitPart validates a part attempt against its upload's row, which arrived in the same batch.
func (r *Tables) admitPart(tx *replica.Tx, at replica.Address, old *uploadRow) error {
	if old != nil {
		return nil
	}
	up, ok, err := r.uploads.Get(&tx.Reader, uploadSortKeyOfPart(at.Sort))
	if err != nil {
		return err
	}
	switch {
	case ok && up.State == uploadAborted:
		return &replica.Refusal{Code: refusedAborted, Msg: "the upload was aborted"}
	case ok && up.State >= uploadCompleted:
		return &replica.Refusal{Code: refusedCompleted, Msg: "the upload was completed"}
	}
	attempts := 0
	number := at.Sort[:max(0, len(at.Sort)-len(block.Owner{}))]
	err = r.uploads.ScanRows(&tx.Reader, number, prefixEnd(number), func(replica.Row) bool {
		attempts++
		return attempts < partAttemptsMax
	})
	if attempts >= partAttemptsMax {
		return &replica.Refusal{Code: refusedAttempts,
			Msg: fmt.Sprintf("the part has already been uploaded %d times: abort the upload", attempts)}
	}
	return err
}

// admitRecompletion refuses a later timestamp for an upload that another CompleteUpload call has already
// completed, if a newer write has since overwritten the object. Accepting it would resurrect the overwritten
// object.
func (r *Tables) admitRecompletion(tx *replica.Tx, at replica.Address, done version) error {
	k, _, ok := parseUploadSortKey(at.Sort)
	if !ok {
		return fmt.Errorf("upload sort key %x: %w", at.Sort, replica.ErrMalformedRow)
	}
	now, ok, err := r.objects.Get(&tx.Reader, []byte(k))
	head := now.Winner.head()
	if err == nil && !ok {
		head, err = assumedHeadOfMissingRow(&tx.Reader)
	}
	if err != nil || now.Winner.ID == done.ID || head.Compare(done.head()) < 0 ||
		ok && head.Stamp == done.Stamp {
		return err
	}
	return &replica.Refusal{Code: refusedOverwritten, Msg: "the upload was completed and its object has since " +
		"been overwritten"}
}

// prefixEnd returns the smallest sort key greater than every key with prefix p. p must not consist only of
// 0xff bytes.
func prefixEnd(p []byte) []byte {
	end := bytes.Clone(p)
	for i := len(end) - 1; i >= 0; i-- {
		if end[i]++; end[i] != 0 {
			return end[:i+1]
		}
	}
	return nil
}

// Row types of the upload table, stored in the sort key after the upload ID.
const (
	sortUpload = 0x00
	sortPart   = 0x01
)

// escapePrefix encodes a prefix of an object key for use in a sort key: each zero byte becomes 0x00 0xff.
func escapePrefix(p string) []byte {
	out := make([]byte, 0, len(p)+2)
	for i := range len(p) {
		if out = append(out, p[i]); p[i] == 0 {
			out = append(out, 0xff)
		}
	}
	return out
}

// unescapePrefix reverses escapePrefix.
func unescapePrefix(sort []byte) string {
	return string(bytes.ReplaceAll(sort, []byte{0, 0xff}, []byte{0}))
}

// escapeKey encodes a complete object key, terminated by 0x00 0x00, so that composite sort keys are ordered
// by object key.
func escapeKey(k Key) []byte { return append(escapePrefix(string(k)), 0, 0) }

// escapedKeyLen returns the length of the escaped object key at the start of a sort key, excluding the
// terminator.
func escapedKeyLen(sort []byte) int {
	if end := bytes.Index(sort, []byte{0, 0}); end >= 0 {
		return end
	}
	return len(sort)
}

// objectKeyOf returns the object key at the start of a composite sort key. It does not apply to object rows, whose
// sort keys are not escaped.
func objectKeyOf(sort []byte) Key { return Key(unescapePrefix(sort[:escapedKeyLen(sort)])) }

// skipParts returns the sort key that follows all part attempts of an upload, or nil if sort is not the key
// of a part attempt.
func skipParts(sort []byte) []byte {
	n := escapedKeyLen(sort) + 2 + len(UploadID{})
	if n >= len(sort) || sort[n] != sortPart {
		return nil
	}
	return append(bytes.Clone(sort[:n]), sortPart+1)
}

// parseUploadSortKey parses the sort key of an upload row; ok is false for a part attempt.
func parseUploadSortKey(sort []byte) (k Key, id UploadID, ok bool) {
	n := len(sort) - len(id) - 1
	if n < 2 || sort[len(sort)-1] != sortUpload {
		return "", id, false
	}
	end := bytes.Index(sort[:n], []byte{0, 0})
	if end != n-2 {
		return "", id, false
	}
	return Key(unescapePrefix(sort[:end])), UploadID(sort[n : n+len(id)]), true
}

// uploadPrefix returns the sort key prefix shared by an upload and its part attempts.
func uploadPrefix(k Key, id UploadID) []byte { return append(escapeKey(k), id[:]...) }

func uploadSortKey(k Key, id UploadID) []byte { return append(uploadPrefix(k, id), sortUpload) }

// partSuffixLen is the number of bytes after the upload ID in the sort key of a part attempt.
const partSuffixLen = 1 + 2 + len(block.Owner{})

func partSortKey(k Key, id UploadID, number int, owner block.Owner) []byte {
	s := append(uploadPrefix(k, id), sortPart)
	return append(binary.BigEndian.AppendUint16(s, uint16(number)), owner[:]...)
}

// partsRange returns the sort key range of an upload's attempts for part numbers first to last, inclusive.
func partsRange(k Key, id UploadID, first, last int) (start, end []byte) {
	base := append(uploadPrefix(k, id), sortPart)
	start = binary.BigEndian.AppendUint16(slices.Clip(base), uint16(first))
	return start, binary.BigEndian.AppendUint16(slices.Clip(base), uint16(last+1))
}

// uploadSortKeyOfPart returns the sort key of the upload that a part attempt belongs to.
func uploadSortKeyOfPart(sort []byte) []byte {
	return append(bytes.Clone(sort[:max(0, len(sort)-partSuffixLen)]), sortUpload)
}

// parsePartSortKey extracts the part number and owner from the sort key of a part attempt.
func parsePartSortKey(sort []byte) (number int, owner block.Owner) {
	tail := sort[len(sort)-partSuffixLen+1:]
	return int(binary.BigEndian.Uint16(tail)), block.Owner(tail[2:])
}

// assumedHeadOfMissingRow returns the head to assume for a key that has no row: a collected tombstone as new as the GC
// watermark, which supersedes all versions up to that timestamp.
func assumedHeadOfMissingRow(reader *replica.Reader) (h replica.Head, err error) {
	gc, err := reader.GCState()
	if h.Stamp = gc.Watermark; h.Stamp > 0 {
		h.ID = maxVersionID
	}
	return h, err
}

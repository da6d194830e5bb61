package model

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/block"
)

// Limits that the rows and their readers depend on. Sizes are in bytes.
const (
	KeyMax      = 1024     // maximum length of an object key
	PartMax     = 10_000   // highest part number, and maximum number of parts per upload
	PartSizeMin = 5 << 20  // minimum size of every part except the last
	InlineMax   = 32 << 10 // maximum size of an object stored inline instead of in blocks
)

// Errors about the state of a key, for use with errors.Is.
var (
	ErrNoSuchKey     = errors.New("no such object")
	ErrNoSuchVersion = errors.New("no such version")
	ErrNoSuchUpload  = errors.New("no such upload")
	ErrInvalidPart   = errors.New("invalid part")
	ErrDeleteMarker  = errors.New("the version is a delete marker")
	// ErrStateChanged means that a key's state has changed since it was read.
	ErrStateChanged = errors.New("the object changed concurrently")
)

// Key is an object's key: 1 to KeyMax bytes of UTF-8, leading slashes allowed.
type Key string

// QuoteKey formats a key for a message.
func QuoteKey(k Key) string { return fmt.Sprintf("%q", string(k)) }

// VersionID is the internal ID of one version of an object, and the block owner of a single-part object. The
// version ID that clients see is Info.VersionName.
type VersionID [16]byte

// String returns the id in hexadecimal.
func (v VersionID) String() string { return hex.EncodeToString(v[:]) }

// PartOwner derives the block owner of part i of a copied object from the copy's version ID.
func (v VersionID) PartOwner(i int) block.Owner {
	binary.BigEndian.PutUint32(v[12:], uint32(i))
	return block.Owner(v)
}

// NewID returns a random ID for a version, a block owner or a change.
func NewID(env rt.Env) (id [16]byte) {
	r := env.Rand("object/id")
	binary.LittleEndian.PutUint64(id[:], r.Uint64())
	binary.LittleEndian.PutUint64(id[8:], r.Uint64())
	return id
}

// UploadID identifies a multipart upload. Clients see the result of String. It begins with the upload's timestamp,
// so that the uploads of a key are listed oldest first.
type UploadID [16]byte

// String returns the id in hexadecimal.
func (u UploadID) String() string { return hex.EncodeToString(u[:]) }

// codedUploadBit is set in the last byte of the ID of a multipart upload whose parts are erasure-coded. A part's
// blocks are stored before the upload's row has been read, so the ID must carry this decision. The ID is part of
// the row's key, so a client cannot change it.
const codedUploadBit = 1

// IsCoded reports whether the parts of the upload are erasure-coded.
func (u UploadID) IsCoded() bool { return u[len(u)-1]&codedUploadBit != 0 }

// WithCoding returns the ID, changed so that IsCoded returns coded.
func (u UploadID) WithCoding(coded bool) UploadID {
	if u.IsCoded() != coded {
		u[len(u)-1] ^= codedUploadBit
	}
	return u
}

// Info is the metadata of an existing object or version.
type Info struct {
	Key     Key
	Version VersionID
	// VersionName is the client-visible S3 version ID. It is empty in an unversioned bucket.
	VersionName string
	Stamp       hlc.Stamp
	Size        int64
	ETag        string // without quotes; "md5-N" for a multipart object
	Headers     []Header
	Checksums   []Checksum
	Parts       int // number of parts of a multipart object; 0 for a single-part object
	// Encrypted is set for SSE-C objects. Their Checksums are available only if the key was provided.
	Encrypted bool
	// Lock is the version's retention and legal hold.
	Lock LockState
	// ExplicitDate is the modification date that the writer specified, in Unix seconds, or 0.
	ExplicitDate int64
	// DateRestored is set if ExplicitDate comes from a recovery, and is the time of the original write.
	DateRestored bool
}

// Modified returns the object's Last-Modified time in UTC. Only version listings show its milliseconds.
func (i Info) Modified() time.Time { return ModifiedTime(i.ExplicitDate, i.Stamp) }

// PartInfo describes an uploaded part.
type PartInfo struct {
	Number    int
	Size      int64
	ETag      string
	Modified  time.Time
	Checksums []Checksum
}

// ModifiedTime returns the Last-Modified time of a version in UTC: its explicit date if it has one, and
// otherwise the time of its write.
func ModifiedTime(explicit int64, written hlc.Stamp) time.Time {
	if explicit != 0 {
		return time.Unix(explicit, 0).UTC()
	}
	return written.Time()
}

// PartRef identifies an uploaded part in a CompleteUpload request.
type PartRef struct {
	Number    int
	ETag      string
	Checksums []Checksum // checksums repeated by the client; the part must have each of them
}

package object

import (
	"errors"
	"io"
	"time"

	"granary/core/s3/ssec"
	"granary/core/store/bucket"
)

// Limits of the object model. Sizes are in bytes.
const (
	ObjectMax = 5 << 40 // maximum object size
	PutMax    = 5 << 30 // maximum body size of one PutObject or UploadPart request
	MetaMax   = 2 << 10 // maximum total size of user metadata names and values
	PageMax   = 1000    // maximum number of entries per listing page
	DeleteMax = 1000    // maximum number of keys per DeleteObjects request
)

// BodyDigests holds the ETag and checksums of a completely read body.
type BodyDigests struct {
	ETag      string // hexadecimal MD5, without quotes
	Checksums []Checksum
	// Computed holds checksums that the server computed although the client did not send them. A part stores
	// the one that its upload requires.
	Computed []Checksum
}

// Body is the content of a PutObject or UploadPart request. Sums is called once, after Read has returned
// io.EOF. An error from Sums, such as a digest mismatch or a bad signature, aborts the write before it
// becomes visible.
type Body interface {
	io.Reader
	Sums() (BodyDigests, error)
	// SSEC returns the SSE-C key to encrypt the content with, or nil for no encryption.
	SSEC() *ssec.Key
}

// ListQuery requests one page of an object listing. Token, if not empty, is the NextToken of the previous
// page and takes precedence over After.
type ListQuery struct {
	Prefix    string
	Delimiter string
	After     string // start after this key, and after the common prefix that contains it
	Token     string
	Max       int // maximum number of entries plus common prefixes, 1 to PageMax
}

// ListPage is a page of a listing: entries and common prefixes, each in ascending order. A truncated page may
// be empty.
type ListPage struct {
	Entries   []ListEntry
	Prefixes  []string
	Truncated bool
	NextToken string // opaque; set when Truncated
	NextKey   string // NextMarker in ListObjects v1: the last key or common prefix, unless the page is empty
}

// GetOptions selects the version to read and the position at which reading will start, so that Get can fetch
// the first content row in the same round trip.
type GetOptions struct {
	Offset int64     // first byte to read; negative counts from the end; ObjectMax if no content will be read
	Part   int       // part number to read, or 0 to use Offset
	SSEC   *ssec.Key // SSE-C key; nil for an unencrypted object
	// IsUnwanted, if not nil, reports whether the caller will not read the content of an object, for example because
	// the client has it already. Get may then leave it on the disk, and Object.Open fail.
	IsUnwanted func(Info) bool
	// Length is the number of bytes to read, or 0 for all that follow the first.
	Length int64
	// Version is the version ID to read, or empty for the current version.
	Version string
}

// UploadInfo describes a multipart upload in progress.
type UploadInfo struct {
	Key       Key
	ID        UploadID
	Initiated time.Time
	Algo      string    // checksum algorithm of the parts, or empty for none
	Type      string    // checksum type: FULL_OBJECT or COMPOSITE
	Class     string    // storage class of the resulting object
	Encrypted bool      // the upload uses SSE-C, so every part requires the key
	Lock      LockState // lock of the resulting object; zero for the bucket's default
	Request   string    // see UploadOptions
}

// UploadsPage is a page of the uploads in progress, ordered by key, then age, with common prefixes in
// ascending order.
type UploadsPage struct {
	Uploads    []UploadInfo
	Prefixes   []string
	Truncated  bool
	NextKey    string // last key or common prefix of the page; set when Truncated
	NextUpload string // ID of the last upload, in hexadecimal; empty if the page ends with a common prefix
}

// CompleteOptions holds the arguments of CompleteUpload: the parts, in ascending order, and the function that
// combines their checksums.
type CompleteOptions struct {
	Parts []PartRef
	Size  int64 // object size declared by the client, or -1 if not declared
	// Combine computes the object's ETag and checksums from its parts. An error aborts the completion.
	Combine func(UploadInfo, []PartInfo) (BodyDigests, error)
	// SSEC is the SSE-C key of an encrypted upload. Without it the upload still completes, but the part
	// checksums cannot be decrypted and the object has no checksum.
	SSEC *ssec.Key
	// Condition must hold for the current object. If it does not, the upload stays open.
	Condition Condition
}

// CopySource describes the source of Copy or CopyPart.
//
// Check is called with the source's metadata before anything is written. An error aborts the copy, and the
// copy's headers are read only after Check returns.
//
// Start and End select the half-open byte range for CopyPart; a zero End means the end of the object.
//
// Sums, if not nil, computes the copy's checksums from the source and its parts; an error aborts the copy. It
// is not called by CopyPart or when Body is set.
//
// Body, if not nil, wraps the source content so that it is streamed and its checksums are recomputed. It is
// required for CopyPart and whenever the source or destination is encrypted. SSEC is the SSE-C key of the
// source.
type CopySource struct {
	Bucket     bucket.BucketID
	Key        Key
	Version    string // version ID; empty for the current version
	Check      func(Info) error
	Sums       func(Info, []PartInfo) ([]Checksum, error)
	Start, End int64
	Body       func(io.Reader) Body
	SSEC       *ssec.Key
}

// Errors returned by Store, for use with errors.Is.
var (
	ErrDeclaredSize   = errors.New("the object does not have the declared size")
	ErrPartOrder      = errors.New("parts are not in ascending order")
	ErrPartTooSmall   = errors.New("part too small")
	ErrTooLarge       = errors.New("entity too large")
	ErrInvalidRange   = errors.New("range not satisfiable")
	ErrUploadConflict = errors.New("the upload was already completed with different parts")
	ErrTooSlow        = errors.New("the request took too long")
	ErrBadKey         = errors.New("invalid object key")
	ErrBadToken       = errors.New("malformed continuation token")
)

package object

import "granary/core/store/object/model"

// The values below are stored in rows, so package model defines and documents them. They are repeated here so that
// a client of Store needs only this package.
type (
	// Key is an object's key.
	Key = model.Key
	// VersionID is the internal ID of one version of an object.
	VersionID = model.VersionID
	// UploadID identifies a multipart upload.
	UploadID = model.UploadID
	// Header is a header stored with an object.
	Header = model.Header
	// Checksum is an S3 additional checksum of an object or part.
	Checksum = model.Checksum
	// LockState is the retention and legal hold of a version.
	LockState = model.LockState
	// Cause identifies the kind of request that produced a state of an object.
	Cause = model.Cause
	// Info is the metadata of an existing object or version.
	Info = model.Info
	// ListEntry describes one object in a listing.
	ListEntry = model.ListEntry
	// PartInfo describes an uploaded part.
	PartInfo = model.PartInfo
	// PartRef identifies an uploaded part in a CompleteUpload request.
	PartRef = model.PartRef
)

// Limits and special values of package model.
const (
	KeyMax        = model.KeyMax
	PartMax       = model.PartMax
	PartSizeMin   = model.PartSizeMin
	InlineMax     = model.InlineMax
	NullVersion   = model.NullVersion
	HeaderACL     = model.HeaderACL
	HeaderClass   = model.HeaderClass
	HeaderTagging = model.HeaderTagging
	CauseForm     = model.CauseForm
)

// Errors of package model that Store returns, for use with errors.Is.
var (
	ErrNoSuchKey     = model.ErrNoSuchKey
	ErrNoSuchVersion = model.ErrNoSuchVersion
	ErrNoSuchUpload  = model.ErrNoSuchUpload
	ErrInvalidPart   = model.ErrInvalidPart
	ErrDeleteMarker  = model.ErrDeleteMarker
	ErrBadVersion    = model.ErrBadVersion
	ErrLocked        = model.ErrLocked
	ErrEncrypted     = model.ErrEncrypted
	ErrNotEncrypted  = model.ErrNotEncrypted
	ErrWrongKey      = model.ErrWrongKey
	ErrUploadKey     = model.ErrUploadKey
)

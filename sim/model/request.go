package model

import (
	"slices"
	"time"
)

// Kind is the type of a request. Where the S3, K2V or admin API has an operation for it, its value is that name.
type Kind string

// Requests for a bucket and its settings.
const (
	CreateBucket  Kind = "CreateBucket"
	DeleteBucket  Kind = "DeleteBucket"
	PutVersioning Kind = "PutBucketVersioning"
	GetVersioning Kind = "GetBucketVersioning"
	PutObjectLock Kind = "PutObjectLockConfiguration"
	GetObjectLock Kind = "GetObjectLockConfiguration"
	PutLifecycle  Kind = "PutBucketLifecycleConfiguration" // without rules, it is DeleteBucketLifecycle
	GetLifecycle  Kind = "GetBucketLifecycleConfiguration"
)

// Requests for one key. A listing or a DeleteObjects counts as one request for each key.
const (
	PutObject      Kind = "PutObject"
	GetObject      Kind = "GetObject"
	DeleteObject   Kind = "DeleteObject"
	CopyObject     Kind = "CopyObject"
	MoveObject     Kind = "MoveObject"       // CopyObject with the directive MOVE
	PutTagging     Kind = "PutObjectTagging" // without tags, it is DeleteObjectTagging
	GetTagging     Kind = "GetObjectTagging"
	PutRetention   Kind = "PutObjectRetention"
	PutLegalHold   Kind = "PutObjectLegalHold"
	ListObjects    Kind = "ListObjectsV2"
	ListVersions   Kind = "ListObjectVersions"
	CreateUpload   Kind = "CreateMultipartUpload"
	UploadPart     Kind = "UploadPart"
	UploadPartCopy Kind = "UploadPartCopy"
	CompleteUpload Kind = "CompleteMultipartUpload"
	AbortUpload    Kind = "AbortMultipartUpload"
	ListParts      Kind = "ListParts"
)

// Steps returns the greatest number of atomic steps in a request.
func (k Kind) Steps() int {
	switch k {
	case CopyObject, UploadPartCopy: // read the source; write the target
		return 2
	case PutTagging, PutRetention, PutLegalHold: // find the version; change it
		return 2
	case MoveObject: // read the source; write the target; delete the source; with a trash, delete its version
		return 4
	case RestoreFromTrash: // delete the markers above the version, or else read it; write a copy; delete the version
		return 3
	case EmptyTrash: // delete the noncurrent versions; delete a marker that hides nothing
		return 2
	case AbortUpload: // find the upload; end it
		return 2
	case CompleteUpload: // read the parts; write the object; end the upload
		return 3
	}
	return 1
}

// Request is a request of a client. Each kind uses only some of the fields.
type Request struct {
	Kind   Kind
	Bucket string
	Key    string
	// VersionID selects a version of Key or, in a copy, of Source. Empty means the current one.
	VersionID string
	Source    string // the key that a copy or a move reads, in the same bucket

	Content     Content // of the new object or part
	IfMatch     string  // an ETag
	IfNoneMatch bool    // If-None-Match: *, or a restore that must not replace a file
	Tags        string  // as in the header x-amz-tagging; a copy without tags keeps those of its source
	Lock        Lock
	Bypass      bool // x-amz-bypass-governance-retention
	Form        bool // a PutObject is sent as a PostObject

	Upload string // the upload ID
	Part   int    // the part number
	Parts  []Part // those that a completion names

	Settings Settings // only the setting that the request changes
	Access   Access

	Value string // the data that is written to an item
	Token string // a causality token, unless it is sent as IfMatch
}

// Response is the part of a response that the model determines.
type Response struct {
	Error    string    // the error code, or empty after a success
	Version  Version   // the fields that the response to this kind of request shows
	Versions []Version // of a listing, the newest first
	Latest   string    // the version ID that a listing marks as the latest
	Parts    []Part
	Settings Settings // only the setting that was requested
	Config   Config   // without the guests, if the response shows it

	Values []string // the data of an item's values, sorted
	Token  string   // is opaque, and not compared
	Index  []IndexEntry
}

// Equal reports whether two responses are the same.
func (r *Response) Equal(o *Response) bool {
	return r.Error == o.Error && r.Version == o.Version && slices.Equal(r.Versions, o.Versions) &&
		r.Latest == o.Latest && slices.Equal(r.Parts, o.Parts) && r.Settings.Equal(o.Settings) &&
		slices.Equal(r.Values, o.Values) && slices.Equal(r.Index, o.Index)
}

// Error codes.
const (
	AccessDenied       = "AccessDenied"
	BucketExists       = "BucketAlreadyOwnedByYou"
	BucketNotEmpty     = "BucketNotEmpty"
	BucketTaken        = "BucketAlreadyExists"
	Conflict           = "ConditionalRequestConflict"
	EntityTooSmall     = "EntityTooSmall"
	InvalidArgument    = "InvalidArgument"
	InvalidBucketState = "InvalidBucketState"
	InvalidPart        = "InvalidPart"
	InvalidRequest     = "InvalidRequest"
	MethodNotAllowed   = "MethodNotAllowed"
	NoSuchBucket       = "NoSuchBucket"
	NoSuchKey          = "NoSuchKey"
	NoSuchUpload       = "NoSuchUpload"
	NoSuchVersion      = "NoSuchVersion"
	PreconditionFailed = "PreconditionFailed"
)

// Env supplies what a step cannot derive from the state or the request. Times count from the start of a run.
type Env struct {
	Now     time.Duration // is compared with retention dates
	Created time.Duration // the creation time of a new version or upload
	NewID   string        // the ID of a new version or upload
	// MarkerID is the ID of the delete marker that a move leaves at its source.
	MarkerID string
	// RestoresByCopy makes RestoreFromTrash treat a deleted file like a replaced one, as it does below many markers.
	RestoresByCopy bool
	// PartSizeMin, if not 0, replaces the constant of that name.
	PartSizeMin int
}

// Progress is what a request remembers between two of its steps. The zero value precedes the first.
type Progress struct {
	Step    int     // the number of steps that have been executed
	Read    Version // what the first step has read
	Written Version // what the second step has written
}

// Step executes the next step of r. It returns the response after the last step, and nil before.
func (b Bucket) Step(r *Request, p Progress, env Env) (Bucket, Progress, *Response) {
	x := execution{Bucket: b, r: r, p: p, env: env}
	response := x.step()
	x.p.Step++
	return x.Bucket, x.p, response
}

// Apply executes all steps of r without interruption.
func (b Bucket) Apply(r *Request, env Env) (Bucket, *Response) {
	var p Progress
	var response *Response
	for response == nil {
		b, p, response = b.Step(r, p, env)
	}
	return b, response
}

// execution is one step in progress. Its methods replace the slices of the bucket, and never modify them.
type execution struct {
	Bucket
	r   *Request
	p   Progress
	env Env
}

func fail(code string) *Response { return &Response{Error: code} }

func (x *execution) step() *Response {
	if x.r.Kind == CreateBucket {
		return x.createBucket()
	}
	if !x.Exists {
		return fail(NoSuchBucket)
	}
	if x.Trash && x.r.isAgainstTrash() {
		return fail(AccessDenied)
	}

	switch x.r.Kind {
	case DeleteBucket:
		return x.deleteBucket()
	case PutVersioning, PutObjectLock, PutLifecycle:
		return x.putSetting()
	case GetVersioning, GetObjectLock, GetLifecycle:
		return x.getSetting()
	case PutObject:
		return x.putObject()
	case GetObject:
		return x.getObject()
	case GetTagging:
		return x.getTagging()
	case DeleteObject:
		return x.deleteObject()
	case CopyObject:
		return x.copyObject()
	case MoveObject:
		return x.moveObject()
	case PutTagging, PutRetention, PutLegalHold:
		return x.changeVersion()
	case ListObjects:
		return x.listObject()
	case ListVersions:
		return x.listVersions()
	case CreateUpload:
		return x.createUpload()
	case UploadPart, UploadPartCopy:
		return x.uploadPart()
	case CompleteUpload:
		return x.completeUpload()
	case AbortUpload:
		return x.abortUpload()
	case ListParts:
		return x.listParts()
	case SetTrash:
		return x.setTrash()
	case RestoreFromTrash:
		return x.restoreFromTrash()
	case EmptyTrash:
		return x.emptyTrash()
	case SetNotification:
		return &Response{}
	}
	panic("model: unknown kind of request: " + x.r.Kind)
}

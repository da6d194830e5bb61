package backend

import (
	"context"
	"io"

	"granary/core/s3/ssec"
	"granary/core/s3/tagging"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

// Objects provides the object operations behind the S3 API. Errors are those of packages object and quorum. A
// failed write has not taken effect and never will, unless the error is quorum.ErrUnknown or a context error.
type Objects interface {
	// WithOptions returns the same objects at another consistency level, or for an offline read.
	WithOptions(table.ReadOptions) Objects

	// Put stores an object once body has returned io.EOF and its Sums have succeeded. size is -1 if unknown.
	Put(ctx context.Context, b *bucket.Bucket, k object.Key, headers []object.Header, size int64,
		body object.Body, opts object.WriteOptions) (object.Info, error)
	// PutAtFreeKey is like Put, but stores the object under the first of the keys at which none exists.
	PutAtFreeKey(ctx context.Context, b *bucket.Bucket, keys []object.Key, headers []object.Header, size int64,
		body object.Body, opts object.WriteOptions) (object.Info, error)
	// CheckCondition rejects a write early, before its content is read, if its condition does not hold.
	CheckCondition(ctx context.Context, b bucket.BucketID, k object.Key, c object.Condition) error
	// Get opens an object for reading. The caller must close it.
	Get(ctx context.Context, b bucket.BucketID, k object.Key, o object.GetOptions) (Object, error)
	// Head returns the metadata of an object, or of the given version if version is not empty.
	Head(ctx context.Context, b bucket.BucketID, k object.Key, version string) (object.Info, error)
	// Remove deletes objects and versions. Deleting a missing object is not an error.
	Remove(ctx context.Context, b *bucket.Bucket, all []object.RemoveRequest) []object.RemoveResult
	// SetRetention changes the retention of a version, and SetLegalHold its legal hold. An empty version
	// means the current version.
	SetRetention(ctx context.Context, b bucket.BucketID, k object.Key, version string, l object.LockState,
		bypass bool) error
	SetLegalHold(ctx context.Context, b bucket.BucketID, k object.Key, version string, on bool) error
	// SetTags replaces the tags of an object, or of the given version if version is not empty. tags is
	// encoded like object.HeaderTagging; an empty string removes all tags. It returns the ID of the version.
	SetTags(ctx context.Context, b *bucket.Bucket, k object.Key, version, tags string) (string, error)
	// SetPublicRead sets the canned ACL of an object, or of the given version if version is not empty, to
	// public-read or private.
	SetPublicRead(ctx context.Context, b *bucket.Bucket, k object.Key, version string, public bool) error

	// Lister returns the listings, at the same consistency level.
	Lister() object.Lister
	// Copier returns the copies and moves, at the same consistency level.
	Copier() Copier
	// Uploads returns the multipart uploads, at the same consistency level.
	Uploads() Uploads
}

// Copier copies and moves objects. object.Copier implements it. Errors are as for Objects.
type Copier interface {
	// Copy copies the source object to the given key. If headers is not nil, it replaces the source's
	// headers.
	Copy(ctx context.Context, b *bucket.Bucket, k object.Key, src object.CopySource,
		headers *[]object.Header, opts object.WriteOptions) (object.Info, error)
	// Move copies an object to bucket b, and deletes the source unless it has changed meanwhile.
	Move(ctx context.Context, b *bucket.Bucket, m object.MoveRequest) (object.Info, error)
}

// Uploads provides the operations on multipart uploads. object.Uploads implements it. Errors are as for Objects.
type Uploads interface {
	// CreateUpload starts a multipart upload. algo and typ are its checksum algorithm and type, or "" for
	// none. key is the SSE-C key, or nil.
	CreateUpload(ctx context.Context, b bucket.BucketID, k object.Key, headers []object.Header,
		algo, typ string, key *ssec.Key, opts object.UploadOptions) (object.UploadID, error)
	// HeadUpload returns the parameters of an upload that is in progress or was recently completed.
	HeadUpload(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID) (object.UploadInfo, error)
	// PutPart stores part n of an upload, replacing any earlier part with that number.
	PutPart(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID, n int, size int64,
		body object.Body, opts object.PartOptions) (object.PartInfo, error)
	// CopyPart is like PutPart, but copies the data from an existing object.
	CopyPart(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID, n int,
		src object.CopySource, opts object.PartOptions) (object.PartInfo, error)
	// CompleteUpload assembles the object from its parts. Repeating the call with the same parts returns the
	// same object.
	CompleteUpload(ctx context.Context, b *bucket.Bucket, k object.Key, u object.UploadID,
		o object.CompleteOptions) (object.Info, error)
	// AbortUpload cancels a multipart upload and discards its parts.
	AbortUpload(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID) error
	// ListParts returns up to max parts with numbers above after, in order, and whether there are more.
	ListParts(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID,
		after, max int) (parts []object.PartInfo, truncated bool, up object.UploadInfo, err error)
	// ListUploads returns one page of the multipart uploads in progress, ordered by key and then age.
	// The markers come from the previous page, and are empty for the first page.
	ListUploads(ctx context.Context, b bucket.BucketID, prefix, delimiter, keyMarker, uploadMarker string,
		max int) (object.UploadsPage, error)
}

// Object is an object opened for reading.
type Object interface {
	// Info returns the object's metadata.
	Info() object.Info
	// Parts lists the object's parts in order, without ETags and times. An object that was not uploaded in
	// parts has a single part numbered 1.
	Parts() []object.PartInfo
	// Open returns a reader for n bytes at offset off, once the first block has been read. The caller must
	// close it. An error or early EOF from the reader means that the remaining data is unavailable.
	Open(ctx context.Context, off, n int64) (io.ReadCloser, error)
	// Close releases the object.
	Close()
}

// Quotas checks writes against bucket and access key quotas. *quota.Enforcer implements it.
type Quotas interface {
	// Admit rejects a write that would exceed a quota, or reserves its size until done is called.
	Admit(ctx context.Context, w quota.WriteRequest) (done func(), err error)
}

// TagsOf returns the tags of an object.
func TagsOf(info *object.Info) tagging.Set {
	tags, _ := tagging.Parse(object.TaggingOf(info.Headers)) // stored tags are always well-formed
	return tags
}

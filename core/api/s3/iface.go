package s3

import (
	"context"
	"io"
	"time"

	"granary/core/api/sts"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/ssec"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/identity"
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
	// List returns one page of an object listing.
	List(ctx context.Context, b bucket.BucketID, q object.ListQuery) (object.ListPage, error)
	// SetTags replaces the tags of an object, or of the given version if version is not empty. tags is
	// encoded like object.HeaderTagging; an empty string removes all tags. It returns the ID of the version.
	SetTags(ctx context.Context, b *bucket.Bucket, k object.Key, version, tags string) (string, error)
	// SetPublicRead sets the canned ACL of an object, or of the given version if version is not empty, to
	// public-read or private.
	SetPublicRead(ctx context.Context, b *bucket.Bucket, k object.Key, version string, public bool) error
	// ListVersions returns one page of a version listing.
	ListVersions(ctx context.Context, b bucket.BucketID, q object.VersionsQuery) (object.VersionsPage, error)
	// Copy copies the source object to the given key. If headers is not nil, it replaces the source's
	// headers.
	Copy(ctx context.Context, b *bucket.Bucket, k object.Key, src object.CopySource,
		headers *[]object.Header, opts object.WriteOptions) (object.Info, error)
	// Move copies an object to bucket b, and deletes the source unless it has changed meanwhile.
	Move(ctx context.Context, b *bucket.Bucket, m object.MoveRequest) (object.Info, error)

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

// Authorizer provides the lookups that authorize a request. *bucket.Store and *bucket.OfflineRead implement it.
type Authorizer interface {
	// ByName looks up a bucket by name.
	ByName(ctx context.Context, name string) (bucket.Bucket, error)
	// ByNameLocal looks up a bucket in this node's local state only. It is used for anonymous requests.
	ByNameLocal(ctx context.Context, name string) (bucket.Bucket, error)
	// CORS returns a bucket's CORS rules for a request that has not been authenticated.
	CORS(ctx context.Context, name string) (cors.Rules, error)
	// RunRevocable calls f with a context that is cancelled if the request's access is revoked.
	RunRevocable(ctx context.Context, u bucket.RequestAuthorization, f func(context.Context) error) error
}

// Buckets provides the bucket and access key operations behind the S3 API. Errors are those of package
// bucket.
type Buckets interface {
	Authorizer
	// Create creates a bucket and grants its owner all permissions.
	Create(ctx context.Context, name string, owner identity.KeyID) (bucket.Bucket, error)
	// Delete removes an empty bucket.
	Delete(ctx context.Context, b bucket.Bucket) error
	// SetCORS replaces a bucket's CORS rules; an empty list removes them.
	SetCORS(ctx context.Context, b bucket.Bucket, rules cors.Rules) error
	// SetWebsite configures static website hosting for a bucket; nil disables it.
	SetWebsite(ctx context.Context, b bucket.Bucket, site *website.Config) error
	// SetTags replaces a bucket's tags; an empty set removes them.
	SetTags(ctx context.Context, b bucket.Bucket, tags tagging.Set) error
	// SetLifecycle replaces a bucket's lifecycle rules; an empty list removes them.
	SetLifecycle(ctx context.Context, b bucket.Bucket, rules lifecycle.Rules) error
	// SetNotificationRules replaces a bucket's notification configuration; an empty list removes it.
	SetNotificationRules(ctx context.Context, b bucket.Bucket, rules []bucket.NotificationRule) error
	// WebhookFor looks up a shared webhook on behalf of a bucket.
	WebhookFor(ctx context.Context, bucket, name string) (bucket.Webhook, error)
	// SetVersioning enables or suspends versioning for a bucket.
	SetVersioning(ctx context.Context, b bucket.Bucket, v bucket.Versioning) error
	// SetObjectLock enables object lock for a bucket and replaces its default retention.
	SetObjectLock(ctx context.Context, b bucket.Bucket, l bucket.ObjectLock) error
	// CheckRetention denies a retention that ends later than the bucket's or the cluster's maximum allows.
	CheckRetention(b *bucket.Bucket, until time.Time) error
	// SetPolicy replaces a bucket's policy; nil removes it.
	SetPolicy(ctx context.Context, b bucket.Bucket, p *policy.Policy) error
	// SetPublicAccessBlock replaces a bucket's public access block; nil removes it.
	SetPublicAccessBlock(ctx context.Context, b bucket.Bucket, block *policy.PublicAccessBlock) error
	// RecordUnlistedKey records that a bucket's import source has an object that its listings omit.
	RecordUnlistedKey(ctx context.Context, b bucket.BucketID, key string) error
	// SetOwnership replaces a bucket's ownership controls, which enable or disable ACLs.
	SetOwnership(ctx context.Context, b bucket.Bucket, o bucket.Ownership) error
	// SetPublicRead sets a bucket's canned ACL to public-read or private.
	SetPublicRead(ctx context.Context, b bucket.Bucket, public bool) error
	// SetEncryption replaces a bucket's encryption configuration.
	SetEncryption(ctx context.Context, b bucket.Bucket, e bucket.Encryption) error
	// SetMFADeleteDisabled records that a bucket's versioning configuration explicitly disables MFA delete.
	SetMFADeleteDisabled(ctx context.Context, b bucket.Bucket) error
	// ConfirmExists looks up a bucket's name again after a write failed with bucket.ErrWriteLocked. It returns nil if
	// the name still refers to the same bucket.
	ConfirmExists(ctx context.Context, b bucket.Bucket) error
	// BucketsVisibleTo returns a page of the buckets that a caller can see, ordered by name.
	BucketsVisibleTo(ctx context.Context, who *identity.Caller, p bucket.Page) ([]bucket.Bucket, error)
	// CountBuckets returns the number of buckets in a set.
	CountBuckets(bucket.Set) (int, error)
}

// Keys looks up the senders of requests, and issues their sessions. *identity.Store implements it.
type Keys interface {
	// RefreshCaller resolves the caller of a running request again.
	RefreshCaller(ctx context.Context, who *identity.Caller) (*identity.Caller, error)
	sts.Store
}

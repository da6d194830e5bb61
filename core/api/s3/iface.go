package s3

import (
	"context"
	"io"
	"time"

	"granary/core/api/signer"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/ssec"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// Objects has the operations on objects. Errors are of the kinds of packages object and quorum. A failed
// write has not happened and will not, unless its error is quorum.ErrUnknown or the end of ctx.
type Objects interface {
	// Put stores an object after body has ended with io.EOF and its Sums are correct. Size is -1 when
	// unknown.
	Put(ctx context.Context, b *bucket.Bucket, k object.Key, headers []object.Header, size int64,
		body object.Body, opts object.WriteOptions) (object.Info, error)
	// CheckCondition rejects a write early, before its content is read, if its condition does not hold.
	CheckCondition(ctx context.Context, b bucket.BucketID, k object.Key, c object.Condition) error
	// Get finds an object for reading. The caller closes it.
	Get(ctx context.Context, b bucket.BucketID, k object.Key, o object.GetOptions) (Object, error)
	// Head describes an object, or a version of it if version is not empty.
	Head(ctx context.Context, b bucket.BucketID, k object.Key, version string) (object.Info, error)
	// Remove deletes objects and versions; a missing one is no error.
	Remove(ctx context.Context, b *bucket.Bucket, all []object.Removal) []object.Removed
	// SetRetention changes until when a version is retained, and SetHold its legal hold; of the object as it
	// is if version is empty.
	SetRetention(ctx context.Context, b bucket.BucketID, k object.Key, version string, l object.Lock,
		bypass bool) error
	SetHold(ctx context.Context, b bucket.BucketID, k object.Key, version string, on bool) error
	// List returns a page of a listing.
	List(ctx context.Context, b bucket.BucketID, q object.ListQuery) (object.Page, error)
	// SetTags replaces the tags of an object, or of one of its versions if version is not empty. They have
	// the form of object.HeaderTagging; empty removes them.
	SetTags(ctx context.Context, b *bucket.Bucket, k object.Key, version, tags string) error
	// ListVersions returns a page of a listing of versions.
	ListVersions(ctx context.Context, b bucket.BucketID, q object.VersionsQuery) (object.VersionsPage, error)
	// Copy stores the source under another key. Headers replace those of the source unless nil.
	Copy(ctx context.Context, b *bucket.Bucket, k object.Key, src object.CopySource,
		headers *[]object.Header, opts object.WriteOptions) (object.Info, error)

	// CreateUpload begins a multipart upload. Algo and typ are those of its checksums, "" for none; key is
	// the customer's, nil for none.
	CreateUpload(ctx context.Context, b bucket.BucketID, k object.Key, headers []object.Header,
		algo, typ string, key *ssec.Key, lock object.Lock) (object.UploadID, error)
	// PutPart stores part n, in place of an earlier part n.
	PutPart(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID, n int, size int64,
		body object.Body) (object.PartInfo, error)
	// CopyPart is PutPart from an object.
	CopyPart(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID, n int,
		src object.CopySource) (object.PartInfo, error)
	// Complete creates the object from its parts. A repetition with the same parts returns the same object.
	Complete(ctx context.Context, b *bucket.Bucket, k object.Key, u object.UploadID,
		o object.CompleteOptions) (object.Info, error)
	// Abort ends an upload and drops its parts.
	Abort(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID) error
	// ListParts returns up to max parts with numbers above after, in order, and whether there are more.
	ListParts(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID,
		after, max int) (parts []object.PartInfo, truncated bool, up object.UploadInfo, err error)
	// ListUploads returns a page of the uploads in progress, ordered by key, then upload id. The markers are
	// those of the page before, empty for the first page.
	ListUploads(ctx context.Context, b bucket.BucketID, prefix, delimiter, keyMarker, uploadMarker string,
		max int) (object.UploadsPage, error)
}

// Object is an object opened for reading.
type Object interface {
	// Info describes the object.
	Info() object.Info
	// Parts describes its parts in order, without ETags and times. A plain object is its part 1.
	Parts() []object.PartInfo
	// Open returns a reader of n bytes from off, after their first block was read. The caller closes it. An
	// error, or an end before n bytes, means that the rest cannot be read.
	Open(ctx context.Context, off, n int64) (io.ReadCloser, error)
	// Close ends the use of the object.
	Close()
}

// Quotas refuses what a quota does not allow; *quota.Keeper implements it.
type Quotas interface {
	// Admit refuses a write, or counts it until done is called.
	Admit(ctx context.Context, w quota.Write) (done func(), err error)
}

// Buckets has the operations on buckets and access keys. Errors are of the kinds of package bucket.
type Buckets interface {
	// ByName finds a bucket.
	ByName(ctx context.Context, name string) (bucket.Bucket, error)
	// Local finds a bucket in this node's rows alone, for a request without a signature.
	Local(ctx context.Context, name string) (bucket.Bucket, error)
	// Create creates a bucket whose owner gets all permissions.
	Create(ctx context.Context, name string, owner bucket.KeyID) (bucket.Bucket, error)
	// Delete removes an empty bucket.
	Delete(ctx context.Context, b bucket.Bucket) error
	// CORS returns a bucket's CORS rules, for a request that has proved no identity.
	CORS(ctx context.Context, name string) (cors.Rules, error)
	// SetCORS replaces them; none removes them.
	SetCORS(ctx context.Context, b bucket.Bucket, rules cors.Rules) error
	// SetSite configures a bucket as a web site; nil: it is none.
	SetSite(ctx context.Context, b bucket.Bucket, site *website.Site) error
	// SetTags replaces a bucket's tags; none removes them.
	SetTags(ctx context.Context, b bucket.Bucket, tags tagging.Set) error
	// SetLifecycle replaces the rules by which a bucket's objects expire; none removes them.
	SetLifecycle(ctx context.Context, b bucket.Bucket, rules lifecycle.Rules) error
	// SetVersioning enables or suspends the versions of a bucket.
	SetVersioning(ctx context.Context, b bucket.Bucket, v bucket.Versioning) error
	// SetObjectLock enables the object lock of a bucket, and replaces its default retention.
	SetObjectLock(ctx context.Context, b bucket.Bucket, l bucket.ObjectLock) error
	// CheckRetention denies a retention that ends later than the bucket's or the cluster's maximum allows.
	CheckRetention(b *bucket.Bucket, until time.Time) error
	// SetPolicy replaces a bucket's policy; nil removes it.
	SetPolicy(ctx context.Context, b bucket.Bucket, p *policy.Policy) error
	// SetBlock replaces a bucket's public access block; nil removes it.
	SetBlock(ctx context.Context, b bucket.Bucket, block *policy.PublicAccessBlock) error
	// Again resolves a bucket's name once more after a write was refused with bucket.ErrClosed: nil if it is
	// still this bucket.
	Again(ctx context.Context, b bucket.Bucket) error
	// Visible returns the buckets in which a key has a grant, ordered by name.
	Visible(ctx context.Context, k bucket.KeyID) ([]bucket.Bucket, error)
	// Run calls f, whose context ends when the request is no longer allowed.
	Run(ctx context.Context, u bucket.Use, f func(context.Context) error) error
	signer.Keys
}

package buckets

import (
	"context"
	"net/http"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/lib/limit"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object/changefeed"
)

// Store provides the operations on buckets. *bucket.Store implements it, and the errors are those of its package.
type Store interface {
	// Create creates a bucket and grants its owner all permissions.
	Create(ctx context.Context, name string, owner identity.KeyID) (bucket.Bucket, error)
	// CreateWithObjectLock is like Create, but atomically enables versioning and object lock too.
	CreateWithObjectLock(ctx context.Context, name string, owner identity.KeyID) (bucket.Bucket, error)
	// Delete removes an empty bucket.
	Delete(ctx context.Context, b bucket.Bucket) error
	// SetCORS replaces a bucket's CORS rules; an empty list removes them.
	SetCORS(ctx context.Context, b bucket.Bucket, rules cors.Rules) error
	// SetWebsite configures static website hosting for a bucket; nil disables it.
	SetWebsite(ctx context.Context, b bucket.Bucket, site *website.Config) error
	// EditSettings calls edit with a bucket's current settings, which no other change alters until it returns.
	EditSettings(ctx context.Context, name string, edit func(context.Context, bucket.Bucket) error) error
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
	// SetPolicy replaces a bucket's policy; nil removes it.
	SetPolicy(ctx context.Context, b bucket.Bucket, p *policy.Policy) error
	// SetPublicAccessBlock replaces a bucket's public access block; nil removes it.
	SetPublicAccessBlock(ctx context.Context, b bucket.Bucket, block *policy.PublicAccessBlock) error
	// SetOwnership replaces a bucket's ownership controls, which enable or disable ACLs.
	SetOwnership(ctx context.Context, b bucket.Bucket, o bucket.Ownership) error
	// SetPublicRead sets a bucket's canned ACL to public-read or private.
	SetPublicRead(ctx context.Context, b bucket.Bucket, public bool) error
	// SetEncryption replaces a bucket's encryption configuration.
	SetEncryption(ctx context.Context, b bucket.Bucket, e bucket.Encryption) error
	// SetMFADeleteDisabled records that a bucket's versioning configuration explicitly disables MFA delete.
	SetMFADeleteDisabled(ctx context.Context, b bucket.Bucket) error
	// BucketsVisibleTo returns a page of the buckets that a caller can see, ordered by name.
	BucketsVisibleTo(ctx context.Context, who *identity.Caller, p bucket.Page) ([]bucket.Bucket, error)
	// CountBuckets returns the number of buckets in a set.
	CountBuckets(bucket.Set) (int, error)
}

// Handlers serves the operations on buckets and their configuration.
type Handlers struct {
	Buckets Store
	Region  string
	// Changes has the backlogs of replication.
	Changes *changefeed.Feed
	// AnyRegion lets every region in a request stand for Region.
	AnyRegion bool
	// WebsiteURL is the URL of a bucket's static website, with BUCKET in place of its name, or empty.
	WebsiteURL string
	// Encrypted reports whether all storage nodes encrypt data at rest.
	Encrypted func() bool
	// BucketsMax is the maximum number of buckets that an access key may own; 0 means no limit.
	BucketsMax int
	// Creating counts each access key's CreateBucket requests in flight. Its capacity must be unlimited.
	Creating *limit.Semaphore
}

// Routes returns the routes of the package's operations.
func (h *Handlers) Routes() []access.Route {
	routes := []access.Route{
		access.NewRoute(operation.ListBuckets, h.listBuckets),
		access.NewEmptyRoute(operation.CreateBucket, http.StatusOK, h.createBucket),
		access.NewEmptyRoute(operation.HeadBucket, http.StatusOK, h.headBucket),
		access.NewEmptyRoute(operation.DeleteBucket, http.StatusNoContent, h.deleteBucket),
		access.NewRoute(operation.GetBucketLocation, h.getBucketLocation),

		access.NewRoute(operation.GetBucketCors, getCORS),
		access.NewEmptyRoute(operation.PutBucketCors, http.StatusOK, h.putCORS),
		newResetRoute(operation.DeleteBucketCors, h.Buckets.SetCORS, nil),

		access.NewRoute(operation.GetBucketWebsite, h.getWebsite),
		access.NewEmptyRoute(operation.PutBucketWebsite, http.StatusOK, h.putWebsite),
		newResetRoute(operation.DeleteBucketWebsite, h.Buckets.SetWebsite, nil),

		access.NewRoute(operation.GetBucketPolicy, getPolicy),
		access.NewEmptyRoute(operation.PutBucketPolicy, http.StatusNoContent, h.putPolicy),
		newResetRoute(operation.DeleteBucketPolicy, h.Buckets.SetPolicy, nil),
		access.NewRoute(operation.GetBucketPolicyStatus, getPolicyStatus),

		access.NewRoute(operation.GetPublicAccessBlock, getPublicAccessBlock),
		access.NewEmptyRoute(operation.PutPublicAccessBlock, http.StatusOK, h.putPublicAccessBlock),
		newResetRoute(operation.DeletePublicAccessBlock, h.Buckets.SetPublicAccessBlock, nil),

		access.NewRoute(operation.GetBucketTagging, getBucketTags),
		access.NewEmptyRoute(operation.PutBucketTagging, http.StatusNoContent, h.putBucketTags),
		access.NewEmptyRoute(operation.DeleteBucketTagging, http.StatusNoContent, h.deleteBucketTags),

		access.NewRoute(operation.GetBucketLifecycle, getLifecycle),
		access.NewEmptyRoute(operation.PutBucketLifecycle, http.StatusOK, h.putLifecycle),
		newResetRoute(operation.DeleteBucketLifecycle, h.Buckets.SetLifecycle, nil),

		access.NewRoute(operation.GetBucketVersioning, getVersioning),
		access.NewEmptyRoute(operation.PutBucketVersioning, http.StatusOK, h.putVersioning),

		access.NewRoute(operation.GetObjectLock, getObjectLock),
		access.NewEmptyRoute(operation.PutObjectLock, http.StatusOK, h.putObjectLock),

		access.NewRoute(operation.GetBucketEncryption, h.getEncryption),
		access.NewEmptyRoute(operation.PutBucketEncryption, http.StatusOK, h.putEncryption),
		newResetRoute(operation.DeleteBucketEncryption, h.Buckets.SetEncryption, bucket.Encryption{}),

		access.NewRoute(operation.GetBucketNotification, getNotification),
		access.NewEmptyRoute(operation.PutBucketNotification, http.StatusOK, h.putNotification),

		access.NewRoute(operation.GetBucketOwnership, getOwnership),
		access.NewEmptyRoute(operation.PutBucketOwnership, http.StatusOK, h.putOwnership),
		// As in S3, this enables ACLs.
		newResetRoute(operation.DeleteBucketOwnership, h.Buckets.SetOwnership, bucket.NoOwnershipControls),
	}

	for _, op := range operation.Implemented() {
		if op.Fixed != nil {
			routes = append(routes, access.NewRoute(op, serveFixedSetting))
		}
	}
	return routes
}

// newResetRoute returns the route of an operation that deletes a setting, by passing unset to its setter.
func newResetRoute[T any](op *operation.Operation, set func(context.Context, bucket.Bucket, T) error,
	unset T) access.Route {
	reset := func(_ *response.Writer, r *request.Request, a *access.Authorization) error {
		return set(r.Context, a.Bucket, unset)
	}
	return access.NewEmptyRoute(op, http.StatusNoContent, reset)
}

package bucketapi

import (
	"context"
	"time"

	"granary/core/api/admin/peer"
	"granary/core/internal/service/notification"
	"granary/core/internal/service/quota"
	"granary/core/internal/store/object/expiry"
	"granary/core/rt"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/service/replication"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
)

// Handler serves the operations on buckets. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	Env     rt.Env
	Buckets Buckets
	Keys    KeyStore
	// Usage reports bucket usage. If nil, responses omit usage.
	Usage UsageSource
	// Previews counts the effect of lifecycle rules. If nil, previews are empty.
	Previews LifecyclePreviewer
	// Lifecycle applies lifecycle rules on demand. If nil, such requests fail.
	Lifecycle LifecycleRunner
	// CodeEnabled reports whether the newest layout has an erasure code. If nil, it has none.
	CodeEnabled func() bool
	// Webhooks reports on event notification delivery. It may be nil.
	Webhooks WebhookStatusSource
	// Replicator configures and reports on bucket replication. It is nil if the node does not replicate
	// buckets.
	Replicator Replicator
	// Peers reaches the admin API of all members.
	Peers  *peer.Client
	Access AccessKeys
}

// Buckets holds the methods of *bucket.Store that this package uses.
type Buckets interface {
	// LocalBuckets lists the buckets, ordered by name.
	LocalBuckets() ([]bucket.Bucket, error)
	// Search lists the buckets that match a query.
	Search(bucket.SearchQuery) ([]bucket.Bucket, error)
	// ByName looks up a bucket by name.
	ByName(context.Context, string) (bucket.Bucket, error)
	// ByNameFromQuorum looks up a bucket, including every change that completed before the call.
	ByNameFromQuorum(context.Context, string) (bucket.Bucket, error)
	// EditSettings calls edit with the current bucket, and keeps other changes of its settings waiting meanwhile.
	EditSettings(ctx context.Context, name string, edit func(context.Context, bucket.Bucket) error) error
	// SetVersioning enables or suspends versioning.
	SetVersioning(context.Context, bucket.Bucket, bucket.Versioning) error
	// SetTrash enables or disables the trash of a place.
	SetTrash(ctx context.Context, b bucket.Bucket, enabled bool) (bucket.Bucket, error)
	// SetObjectLock enables object lock on a versioned bucket, and replaces its default retention.
	SetObjectLock(context.Context, bucket.Bucket, bucket.ObjectLock) error
	// CheckRetention rejects a retention that ends later than the bucket's or the cluster's maximum allows.
	CheckRetention(b *bucket.Bucket, until time.Time) error
	// SetLifecycle replaces a bucket's lifecycle rules; an empty list removes them.
	SetLifecycle(context.Context, bucket.Bucket, lifecycle.Rules) error
	// SetTags replaces a bucket's tags.
	SetTags(context.Context, bucket.Bucket, tagging.Set) error
	// SetEncryption replaces a bucket's encryption configuration.
	SetEncryption(context.Context, bucket.Bucket, bucket.Encryption) error
	// SetPublicAccessBlock replaces a bucket's public access block; nil removes it.
	SetPublicAccessBlock(context.Context, bucket.Bucket, *policy.PublicAccessBlock) error
	// SetPublicRead sets a bucket's canned ACL to public-read or private.
	SetPublicRead(ctx context.Context, b bucket.Bucket, public bool) error
	// SetNotificationRules replaces the rules of a bucket that name shared webhooks.
	SetNotificationRules(context.Context, bucket.Bucket, []bucket.NotificationRule) error
	// WebhookFor looks up a shared webhook on behalf of a bucket.
	WebhookFor(ctx context.Context, bucket, name string) (bucket.Webhook, error)
	// Create creates a bucket and grants its owner all permissions.
	Create(context.Context, string, identity.KeyID) (bucket.Bucket, error)
	// Delete removes an empty bucket.
	Delete(context.Context, bucket.Bucket) error
	// SetCORS replaces a bucket's CORS rules; an empty list removes them.
	SetCORS(context.Context, bucket.Bucket, cors.Rules) error
	// SetPolicy replaces a bucket's policy; nil removes it.
	SetPolicy(context.Context, bucket.Bucket, *policy.Policy) error
	// SetStorageClass sets a bucket's default storage class.
	SetStorageClass(context.Context, bucket.Bucket, string) error
	// SetOfflineReads replaces a bucket's setting for offline reads.
	SetOfflineReads(context.Context, bucket.Bucket, bucket.OfflineReads) error
	// SetOwnership replaces a bucket's ownership controls, which enable or disable ACLs.
	SetOwnership(context.Context, bucket.Bucket, bucket.Ownership) error
	// SetConsistency sets the default consistency level for requests to a bucket.
	SetConsistency(context.Context, bucket.Bucket, table.Consistency) error
	// SetQuota changes a bucket's quota and returns the new quota.
	SetQuota(context.Context, bucket.Bucket, func(*bucket.Quota)) (bucket.Quota, error)
	// SetPrivateWebhook adds or changes a private webhook of a bucket, and returns it with its secret.
	SetPrivateWebhook(ctx context.Context, b bucket.Bucket, n bucket.NotificationRule, newSecret bool) (
		bucket.NotificationRule, error)
	// RemoveNotifications removes one webhook from a bucket, or all if destination is empty.
	RemoveNotifications(ctx context.Context, b bucket.Bucket, destination string) error
	// Webhooks lists the shared webhooks, SetWebhook creates or changes one, and DeleteWebhook deletes one.
	Webhooks() ([]bucket.Webhook, error)
	SetWebhook(ctx context.Context, w bucket.Webhook, newSecret bool) (bucket.Webhook, error)
	DeleteWebhook(ctx context.Context, name string) error
	// SetImportSource sets the import source from which a bucket reads missing objects; nil disables read-through.
	SetImportSource(context.Context, bucket.Bucket, *bucket.ImportSource) error
	// UnlistedKeys returns the keys that read-through has found in a source whose listings omit them.
	UnlistedKeys(context.Context, bucket.BucketID) ([]string, error)
	// SetWebsite configures static website hosting for a bucket; nil disables it.
	SetWebsite(context.Context, bucket.Bucket, *website.Config) error
	// SetMaxRetention sets the maximum retention of a bucket, in days; 0 removes it.
	SetMaxRetention(ctx context.Context, b bucket.Bucket, days int) error
	// ChangeGrant modifies an access key's grant on a bucket.
	ChangeGrant(ctx context.Context, name string, key identity.KeyID, change func(*bucket.Grant)) (bucket.Bucket, error)
}

// KeyStore holds the methods of *identity.Store that this package uses.
type KeyStore interface {
	// KeyName returns the name of an access key, or "" if it is unknown.
	KeyName(identity.KeyID) string
	// Key looks up an access key by ID.
	Key(context.Context, identity.KeyID) (identity.Key, error)
}

// UsageSource reports the object and byte counts of buckets. *quota.Enforcer implements it.
type UsageSource interface {
	// Usage returns the object and byte counts of a bucket.
	Usage(context.Context, bucket.BucketID) (quota.Usage, error)
}

// LifecyclePreviewer counts the effect of lifecycle rules. *expiry.Expirer implements it.
type LifecyclePreviewer interface {
	// PreviewExpiration counts the data that a bucket's lifecycle rules would delete, in one page of the
	// bucket.
	PreviewExpiration(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (expiry.Stats, error)
}

// WebhookStatusSource reports on the delivery of event notifications. *notification.Worker implements it.
type WebhookStatusSource interface {
	// Status returns the backlog and last error of the webhook that consumes a feed of a bucket.
	Status(context.Context, bucket.BucketID, bucket.ChangeConsumers) (notification.DeliveryStatus, error)
}

// Replicator replicates buckets to other S3 stores. *replication.Worker implements it.
type Replicator interface {
	// SetDestination sets a bucket's replication target; nil disables replication.
	SetDestination(context.Context, bucket.Bucket, *bucket.ReplicationTarget) error
	// Status returns a bucket's replication backlog and errors.
	Status(context.Context, bucket.BucketID) (replication.Status, error)
}

// AccessKeys finds and uses access keys. *accessapi.Handler implements it.
type AccessKeys interface {
	ChooseOwner(ctx context.Context, bucketName, key string) (identity.KeyID, error)
	ResolveKeyID(text string) (identity.KeyID, error)
}

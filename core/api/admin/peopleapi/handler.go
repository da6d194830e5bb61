package peopleapi

import (
	"context"
	"time"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/route"
	"granary/core/internal/lib/oidc"
	"granary/core/internal/service/quota"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// Handler serves the operations on people. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Handler struct {
	Env     rt.Env
	Buckets Buckets
	Keys    KeyStore
	// Directory holds users, groups and roles. If nil, their operations fail.
	Directory Directory
	// Places holds their places and quotas. It must be set if Directory is.
	Places PlaceStore
	// ProcessInfo returns the configuration and disk state of the process that hosts the node.
	ProcessInfo func(context.Context) nodeinfo.Process
	// Accounts stores the users, providers and share links, and OIDC talks to the providers. Either both or
	// neither must be nil.
	Accounts *identity.Store
	OIDC     *oidc.Client
	// Usage reports bucket usage. If nil, responses omit usage.
	Usage UsageSource
	// Objects is the cluster's object store. If nil, lifecycle previews are empty and objects count as private.
	Objects ObjectReader
	// Console holds the origins at which browsers reach the node. An empty URL means that no console is
	// served.
	Console nodeinfo.ConsoleOrigins
	// AllowHTTPPasswords accepts passwords and invitations from other machines without TLS.
	AllowHTTPPasswords bool
	// Auth verifies the bearer tokens of requests.
	Auth *route.Authenticator
	// Sessions holds the console sessions that came from this node's sign-in links.
	Sessions *route.Sessions
	Limits   Limits
	Access   AccessKeys
}

// Buckets holds the methods of *bucket.Store that this package uses.
type Buckets interface {
	// LocalBuckets lists the buckets, ordered by name.
	LocalBuckets() ([]bucket.Bucket, error)
	// ByName looks up a bucket by name.
	ByName(context.Context, string) (bucket.Bucket, error)
	// MaxLinkSeconds returns the maximum lifetime of share links, and SetMaxLinkSeconds replaces it.
	MaxLinkSeconds() (int64, error)
	SetMaxLinkSeconds(ctx context.Context, seconds int64) error
	// BucketsVisibleTo returns a page of the buckets that a caller can see, ordered by name.
	BucketsVisibleTo(context.Context, *identity.Caller, bucket.Page) ([]bucket.Bucket, error)
	// AwaitLease blocks until this node has seen all bucket and key changes older than a few seconds.
	AwaitLease(context.Context) error
}

// KeyStore holds the methods of *identity.Store that this package uses.
type KeyStore interface {
	// KeyName returns the name of an access key, or "" if it is unknown.
	KeyName(identity.KeyID) string
	// Key looks up an access key by ID.
	Key(context.Context, identity.KeyID) (identity.Key, error)
	// DeleteKey revokes an access key, and removes its grants.
	DeleteKey(context.Context, identity.KeyID) error
}

// UsageSource reports the object and byte counts of buckets. *quota.Enforcer implements it.
type UsageSource interface {
	// Usage returns the object and byte counts of a bucket.
	Usage(context.Context, bucket.BucketID) (quota.Usage, error)
}

// ObjectReader reads the metadata of objects. *object.Store implements it.
type ObjectReader interface {
	// List returns one page of an object listing.
	List(ctx context.Context, b bucket.BucketID, q object.ListQuery) (object.ListPage, error)
}

// AccessKeys finds and uses access keys. *accessapi.Handler implements it.
type AccessKeys interface {
	DescribeKey(k identity.Key) accessapi.Key
	DescribeKeyWithSecret(k identity.Key) accessapi.Key
	ExpiryAfter(seconds int64) (time.Time, error)
	PresignWith(r route.Request, q accessapi.PresignQuery, credentials func(time.Time) (auth.Signer, error)) (
		out accessapi.PresignedRequest, err error)
	ResolveKeyID(text string) (identity.KeyID, error)
}

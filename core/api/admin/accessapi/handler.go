package accessapi

import (
	"context"
	"time"

	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// Handler serves the operations on access keys, admin tokens and console sessions. Its fields must not change
// once it is in use. It is safe for concurrent use.
type Handler struct {
	Env     rt.Env
	Buckets Buckets
	Keys    KeyStore
	// ProcessInfo returns the configuration and disk state of the process that hosts the node.
	ProcessInfo func(context.Context) nodeinfo.Process
	// Objects is the cluster's object store. If nil, lifecycle previews are empty and objects count as private.
	Objects ObjectReader
	// S3 serves the S3 requests of operators. If nil, such requests fail.
	S3 OperatorEndpoint
	// Audit receives the entries of raw operations. It may be nil.
	Audit audit.Sink
	// Console holds the origins at which browsers reach the node. An empty URL means that no console is
	// served.
	Console nodeinfo.ConsoleOrigins
	// MailKey is the access key of the mail server, which cannot be deleted while it owns buckets.
	MailKey identity.KeyID
	// Auth verifies the bearer tokens of requests.
	Auth *route.Authenticator
	// Sessions holds the console sessions that came from this node's sign-in links.
	Sessions *route.Sessions
}

// Buckets holds the methods of *bucket.Store that this package uses.
type Buckets interface {
	// CountBuckets returns the number of buckets in a set.
	CountBuckets(bucket.Set) (int, error)
	// Search lists the buckets that match a query.
	Search(bucket.SearchQuery) ([]bucket.Bucket, error)
	// ByName looks up a bucket by name.
	ByName(context.Context, string) (bucket.Bucket, error)
	// SetKeyQuota replaces the quota of an access key, in bytes.
	SetKeyQuota(context.Context, identity.KeyID, int64) (identity.Key, error)
}

// KeyStore holds the methods of *identity.Store that this package uses.
type KeyStore interface {
	// KeyName returns the name of an access key, or "" if it is unknown.
	KeyName(identity.KeyID) string
	// Keys lists the access keys, ordered by ID.
	Keys() ([]identity.Key, error)
	// Key looks up an access key by ID.
	Key(context.Context, identity.KeyID) (identity.Key, error)
	// CallerFor returns the caller that a row would be, narrowed by a session policy unless that is empty.
	CallerFor(ctx context.Context, id identity.KeyID, sessionPolicy string) (*identity.Caller, error)
	// PutKey stores an access key as given. A key without an ID gets a random ID and secret.
	PutKey(context.Context, identity.Key) (identity.Key, error)
	// UpdateIdentity changes some settings of an access key, and keeps concurrent changes of the others.
	UpdateIdentity(ctx context.Context, id identity.KeyID, change func(*identity.Key) error) (identity.Key, error)
	// RotateKey gives an access key a new secret. The previous secret stays valid for the overlap.
	RotateKey(ctx context.Context, id identity.KeyID, overlap time.Duration) (identity.Key, error)
	// DeleteKey revokes an access key, and removes its grants.
	DeleteKey(context.Context, identity.KeyID) error
	// Tokens lists the admin tokens.
	Tokens() ([]identity.AdminToken, error)
	// CreateToken creates an admin token and returns it with its secret.
	CreateToken(context.Context, identity.AdminToken) (identity.AdminToken, string, error)
	// DeleteToken revokes an admin token.
	DeleteToken(ctx context.Context, name string) error
}

// ObjectReader reads the metadata of objects. *object.Store implements it.
type ObjectReader interface {
	// Head returns the metadata of an object, or of the given version if version is not empty.
	Head(ctx context.Context, b bucket.BucketID, k object.Key, version string) (object.Info, error)
}

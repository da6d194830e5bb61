package admin

import (
	"context"
	"net/http"
	"time"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/mailapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/api/audit"
	"granary/core/api/tracing"
	"granary/core/internal/cluster/nat"
	"granary/core/internal/lib/oidc"
	"granary/core/internal/lib/password"
	"granary/core/internal/service/merge"
	"granary/core/internal/service/trash"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/service/alert"
	"granary/core/service/health"
	"granary/core/service/loss"
	"granary/core/service/restart"
	"granary/core/service/verify"
	"granary/core/store/identity"
)

// Config holds the dependencies of a Handler. Env, Cluster, Buckets, Keys and ProcessInfo are required.
type Config struct {
	Env     rt.Env // its wall clock determines when keys and tokens expire
	Cluster Cluster
	Buckets Buckets
	Keys    KeyStore
	// Directory holds users, groups and roles. If nil, their operations fail.
	Directory peopleapi.Directory
	// Places holds their places and quotas. It must be set if Directory is.
	Places peopleapi.PlaceStore
	// ProcessInfo returns the configuration and disk state of the process that hosts the node.
	ProcessInfo func(context.Context) nodeinfo.Process
	// Ready returns nil if S3 requests are being served, and otherwise the reason. If nil, the node is always
	// ready.
	Ready func() error
	// Accounts stores the users, providers and share links, and OIDC talks to the providers. Either both or neither
	// must be nil.
	Accounts *identity.Store
	OIDC     *oidc.Client
	// Blocks is the node's block store. If nil, there are no blocks to scrub.
	Blocks BlockMaintainer
	// Rows is the node's metadata tables. If nil, the API cannot scrub rows or reclaim space.
	Rows TableMaintainer
	// Usage reports bucket usage. If nil, responses omit usage.
	Usage UsageSource
	// Objects is the cluster's object store. If nil, lifecycle previews are empty and objects count as private.
	Objects ObjectReader
	// Versions holds the versions in the trash of places. If nil, the operations on a trash fail.
	Versions trash.Objects
	// Previews counts the effect of lifecycle rules. If nil, previews are empty.
	Previews bucketapi.LifecyclePreviewer
	// Lifecycle applies lifecycle rules on demand. If nil, such requests fail.
	Lifecycle bucketapi.LifecycleRunner
	// CodeEnabled reports whether the newest layout has an erasure code. If nil, it has none.
	CodeEnabled func() bool
	// S3 serves the S3 requests of operators. If nil, such requests fail.
	S3 accessapi.OperatorEndpoint
	// Webhooks reports on event notification delivery. It may be nil.
	Webhooks WebhookStatusSource
	// Replicator configures and reports on bucket replication. It is nil if the node does not replicate
	// buckets.
	Replicator Replicator
	// Health surveys the space usage of the nodes, and Verifier reads and compares replicas. Either both or
	// neither must be nil.
	Health   *health.Monitor
	Verifier *verify.Verifier
	// Losses lists and discards lost data. It may be nil.
	Losses *loss.Inventory
	// Alerts stores the alert destinations and reports on deliveries to them. It may be nil.
	Alerts *alert.Worker
	// Permits coordinates rolling restarts. If nil, no stop permits are issued and no node can be restarted.
	Permits *restart.Coordinator
	// Merger merges the replicas of a rolled-back cluster. It may be nil.
	Merger *merge.Merger
	// Passwords counts failed attempts. It may be nil.
	Passwords *password.Hasher
	// GarbageBytes returns the size of overwritten and deleted objects that still occupy space. If nil, the
	// size is 0.
	GarbageBytes func() int64
	// CheckPort asks a member to dial this node back. If nil, a join reports no port check.
	CheckPort func(ctx context.Context, by rt.NodeID) (nat.PortCheck, error)
	// OnJoin, if not nil, is called after the node has created or joined a cluster.
	OnJoin func() error
	// TakeSnapshot takes a metadata snapshot, which continues if ctx ends first. It is nil if snapshots are disabled.
	TakeSnapshot func(ctx context.Context) (name string, err error)
	// Jobs is the registry of the node's background jobs. It may be nil.
	Jobs *job.Registry
	// Peers reaches the admin API of the other members. If nil, they are reported as offline.
	Peers *peer.Endpoint
	// Audit, if not nil, receives an entry for every request except health probes and metrics.
	Audit audit.Sink
	// Recent holds the recent requests of all endpoints. If nil, an empty record is used.
	Recent *audit.RecentRequests
	// Tracer serves the live trace of client requests. It may be nil.
	Tracer *tracing.Tracer
	// Console holds the origins at which browsers reach the node. An empty URL means that no console is
	// served.
	Console nodeinfo.ConsoleOrigins
	// AllowHTTPPasswords accepts passwords and invitations from other machines without TLS.
	AllowHTTPPasswords bool
	// Mail gives access to the mail server's buckets. If nil, such requests fail.
	Mail mailapi.MailGateway
	// MailKey is the access key of the mail server, which cannot be deleted while it owns buckets.
	MailKey identity.KeyID
	// ObjectLockDelay is how long a token must wait for a protected operation while any bucket has object
	// lock. Zero means [lockapi.DefaultObjectLockDelay].
	ObjectLockDelay time.Duration
	// Metrics returns the handler of /metrics, with or without the series that name a bucket. If nil, that path
	// returns 404.
	Metrics func(withBuckets bool) http.Handler
	// OpenAPI is the document served at /v1/openapi.json. If empty, that path returns 404.
	OpenAPI string
}

// Buckets provides the operations on buckets. *bucket.Store implements it.
type Buckets interface {
	accessapi.Buckets
	lockapi.Buckets
	bucketapi.Buckets
	statusapi.Buckets
	peopleapi.Buckets
	repairapi.Buckets
	backupapi.Buckets
}

// KeyStore provides the operations on access keys and admin tokens. *identity.Store implements it.
type KeyStore interface {
	accessapi.KeyStore
	bucketapi.KeyStore
	statusapi.KeyStore
	peopleapi.KeyStore
	route.TokenStore
}

// ObjectReader reads the metadata of objects. *object.Store implements it.
type ObjectReader interface {
	accessapi.ObjectReader
	peopleapi.ObjectReader
}

// Cluster provides the membership and layout operations of the API. *membership.Cluster implements it.
type Cluster interface {
	lockapi.Cluster
	layoutapi.Cluster
	statusapi.Cluster
	clusterapi.Cluster
	repairapi.Cluster
	monitorapi.Cluster
}

// UsageSource reports the object and byte counts of buckets. *quota.Enforcer implements it.
type UsageSource interface {
	bucketapi.UsageSource
	statusapi.UsageSource
	peopleapi.UsageSource
}

// WebhookStatusSource reports on the delivery of event notifications. *notification.Worker implements it.
type WebhookStatusSource interface {
	bucketapi.WebhookStatusSource
	statusapi.WebhookStatusSource
}

// Replicator replicates buckets to other S3 stores. *replication.Worker implements it.
type Replicator interface {
	bucketapi.Replicator
	statusapi.Replicator
}

// BlockMaintainer scrubs a node's block store, and lists and marks its lost blocks. *repair.Service implements
// it.
type BlockMaintainer interface {
	statusapi.BlockMaintainer
	repairapi.BlockMaintainer
}

// TableMaintainer starts scrubs and garbage collection of a node's metadata tables. *table.Tables implements
// it.
type TableMaintainer interface {
	statusapi.TableMaintainer
	repairapi.TableMaintainer
}

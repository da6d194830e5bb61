package admin

import (
	"context"
	"net/http"
	"time"

	"granary/core/api/audit"
	"granary/core/api/tracing"
	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/cluster/nat"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/oidc"
	"granary/core/rt"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/service/alert"
	"granary/core/service/assignment"
	"granary/core/service/health"
	"granary/core/service/loss"
	"granary/core/service/merge"
	"granary/core/service/notification"
	"granary/core/service/quota"
	"granary/core/service/replication"
	"granary/core/service/restart"
	"granary/core/service/verify"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/core/store/table"
)

// Per-request limits.
const (
	// BodyMax is the maximum size of a request body, in bytes.
	BodyMax = 1 << 20
	// requestTimeout limits the time spent on one operation.
	requestTimeout = 30 * time.Second
)

// Cluster provides the membership and layout operations of the API. *membership.Cluster implements it.
type Cluster interface {
	// Status describes the cluster as this node sees it.
	Status() membership.Status
	// Bootstrap creates a new cluster with this node as its first member.
	Bootstrap(context.Context, layout.Params, layout.Role) error
	// JoinWith makes this node a member of the cluster that issued the token.
	JoinWith(context.Context, membership.JoinToken, layout.Role) error
	// NewJoinToken issues a join token for one new node.
	NewJoinToken(context.Context) (membership.JoinToken, error)
	// StageRole stages a new or changed role for the next layout.
	StageRole(context.Context, layout.Role) error
	// StageParams changes the parameters of the next layout.
	StageParams(context.Context, func(*layout.Params)) error
	// StageRoleRemoval removes a node's role in the next layout.
	StageRoleRemoval(context.Context, rt.NodeID) error
	// StageRevert stages the roles and parameters of an earlier layout version; 0 means the live version.
	StageRevert(context.Context, uint64) error
	// LayoutHistory returns the most recent layout versions, oldest first.
	LayoutHistory() []migration.PastVersion
	// SyncWithVoters refreshes this node's view of the cluster from a majority of the storage nodes.
	SyncWithVoters(context.Context) error
	// ApplyVersion makes a version the live layout, provided that it derives from the current live and staged
	// layouts.
	ApplyVersion(context.Context, *layout.Version) error
	// FinishUpgrade raises the cluster's feature level to the level of this binary, and returns the new
	// level.
	FinishUpgrade(context.Context) (membership.FeatureLevel, error)
	// MarkNodeLost marks a node as permanently lost, along with any data that only this node held.
	MarkNodeLost(context.Context, rt.NodeID) error
	// ConnectAt connects to a member at a new address, and returns the address that the member advertises.
	ConnectAt(ctx context.Context, member rt.NodeID, addr string) (advertised string, err error)
	// RemoveEmptyMember permanently removes a node from the cluster.
	RemoveEmptyMember(context.Context, rt.NodeID) error
	// RemoveNow permanently removes a node that still stores data and may still be running, such as a stolen
	// machine.
	RemoveNow(context.Context, rt.NodeID) (membership.RemovalResult, error)
	// ConfirmDate confirms that the clocks are right if they show the given day, and returns the current time.
	ConfirmDate(ctx context.Context, day time.Time) (time.Time, error)
	// RetentionTime returns the value that the compliance clock, which times object lock retention
	// independently of wall clocks, has reached on a majority of the nodes.
	RetentionTime() time.Duration
	// RetentionEnd converts a date to a value of the compliance clock (see RetentionTime) that the clock
	// cannot reach before that date.
	RetentionEnd(time.Time) (time.Duration, error)
}

// Buckets provides the operations on buckets. *bucket.Store implements it.
type Buckets interface {
	// LocalBuckets lists the buckets, ordered by name.
	LocalBuckets() ([]bucket.Bucket, error)
	// CountBuckets returns the number of buckets in a set.
	CountBuckets(bucket.Set) (int, error)
	// Search lists the buckets that match a query.
	Search(bucket.SearchQuery) ([]bucket.Bucket, error)
	// ByName looks up a bucket by name.
	ByName(context.Context, string) (bucket.Bucket, error)
	// ByNameFromQuorum looks up a bucket, including every change that completed before the call.
	ByNameFromQuorum(context.Context, string) (bucket.Bucket, error)
	// SetVersioning enables or suspends versioning.
	SetVersioning(context.Context, bucket.Bucket, bucket.Versioning) error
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
	// ClusterMaxRetention returns the maximum retention of all buckets, in days.
	ClusterMaxRetention() (int, error)
	// SetClusterMaxRetention sets the maximum retention of all buckets, in days.
	SetClusterMaxRetention(ctx context.Context, days int) error
	// DelayedRequests lists the unexpired admin requests that are delayed by object lock.
	DelayedRequests() ([]bucket.DelayedRequest, error)
	// PutDelayedRequest stores a delayed request on all nodes.
	PutDelayedRequest(context.Context, bucket.DelayedRequest) error
	// ClaimDelayedRequest reserves a delayed request for exclusive use until release is called.
	ClaimDelayedRequest(context.Context, bucket.DelayedRequest) (release func(), err error)
	// DeleteDelayedRequest removes a delayed request.
	DeleteDelayedRequest(ctx context.Context, id string) error
	// SetKeyQuota replaces the quota of an access key, in bytes.
	SetKeyQuota(context.Context, identity.KeyID, int64) (identity.Key, error)
	// ChangeGrant modifies an access key's grant on a bucket.
	ChangeGrant(ctx context.Context, name string, key identity.KeyID, change func(*bucket.Grant)) (bucket.Bucket, error)
	// BackupConfig returns all access keys and buckets, for a backup.
	BackupConfig(context.Context) ([]bucket.BackupEntry, error)
	// RestoreEntry restores an access key or bucket from a backup, and returns the bucket's former replication
	// target.
	RestoreEntry(context.Context, bucket.BackupEntry) (*bucket.ReplicationTarget, error)
	// MaxLinkSeconds returns the maximum lifetime of share links, and SetMaxLinkSeconds replaces it.
	MaxLinkSeconds() (int64, error)
	SetMaxLinkSeconds(ctx context.Context, seconds int64) error
	// BucketsVisibleTo returns a page of the buckets that a caller can see, ordered by name.
	BucketsVisibleTo(context.Context, *identity.Caller, bucket.Page) ([]bucket.Bucket, error)
	// AwaitLease blocks until this node has seen all bucket and key changes older than a few seconds.
	AwaitLease(context.Context) error
}

// KeyStore provides the operations on access keys and admin tokens. *identity.Store implements it.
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
	// RotateKey gives an access key a new secret. The previous secret stays valid for the overlap.
	RotateKey(ctx context.Context, id identity.KeyID, overlap time.Duration) (identity.Key, error)
	// DeleteKey revokes an access key, and removes its grants.
	DeleteKey(context.Context, identity.KeyID) error
	// Tokens lists the admin tokens.
	Tokens() ([]identity.AdminToken, error)
	// Token looks up an admin token by its secret in this node's local state.
	Token(secret string) (identity.AdminToken, error)
	// CreateToken creates an admin token and returns it with its secret.
	CreateToken(context.Context, identity.AdminToken) (identity.AdminToken, string, error)
	// DeleteToken revokes an admin token.
	DeleteToken(ctx context.Context, name string) error
}

// UsageSource reports the object and byte counts of buckets. *quota.Enforcer implements it.
type UsageSource interface {
	// Usage returns the object and byte counts of a bucket.
	Usage(context.Context, bucket.BucketID) (quota.Usage, error)
}

// BlockMaintainer scrubs a node's block store, and lists and marks its lost blocks. *repair.Service implements
// it.
type BlockMaintainer interface {
	// StartScrub starts a scrub now, unless one is running.
	StartScrub()
	// ScrubStatus returns the current or latest scrub pass, and the last completed pass that read block
	// contents.
	ScrubStatus() (now, last repair.ScrubPass)
	// CorruptDisks lists the disks that have returned corrupt blocks since their last clean scrub.
	CorruptDisks() []repair.CorruptDisk
	// TrimBacklog describes the full copies that wait to be replaced with fragments.
	TrimBacklog() local.TrimBacklog
	// CountUnavailable counts the referenced blocks that no reachable replica holds and that are not marked
	// lost.
	CountUnavailable() (int64, error)
	// ListLost lists the unavailable blocks and the blocks marked lost, starting after the given hash.
	ListLost(after block.Hash) ([]repair.LostBlock, error)
	// MarkLost marks blocks as lost if no node holds them.
	MarkLost(context.Context, []block.Hash) ([]error, error)
}

// TableMaintainer starts scrubs and garbage collection of a node's metadata tables. *table.Tables implements
// it.
type TableMaintainer interface {
	// StartScrub starts reading all rows to detect corrupt ones.
	StartScrub()
	// CorruptRows returns the number of corrupt rows that the latest scrub or a later request found.
	CorruptRows() (int64, error)
	// CountLostRows returns a lower bound of the number of rows that no replica can repair.
	CountLostRows() int
	// UnsupportedRowError describes the first row with an unknown format since the node started, or is nil.
	UnsupportedRowError() error
	// ExpediteClusterGC makes all nodes reclaim the space of overwritten and deleted data within minutes.
	ExpediteClusterGC(context.Context) error
}

// ObjectReader reads the metadata of objects. *object.Store implements it.
type ObjectReader interface {
	// Head returns the metadata of an object, or of the given version if version is not empty.
	Head(ctx context.Context, b bucket.BucketID, k object.Key, version string) (object.Info, error)
	// List returns one page of an object listing.
	List(ctx context.Context, b bucket.BucketID, q object.ListQuery) (object.ListPage, error)
	// PreviewExpiration counts the data that a bucket's lifecycle rules would delete, in one page of the
	// bucket.
	PreviewExpiration(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (object.ExpirationStats, error)
}

// WebhookStatusSource reports on the delivery of event notifications. *notification.Worker implements it.
type WebhookStatusSource interface {
	// Status returns the backlog and last error of the webhook that consumes a feed of a bucket.
	Status(context.Context, bucket.BucketID, bucket.ChangeConsumers) (notification.DeliveryStatus, error)
	// Lags returns the webhooks to which the deliveries of the given nodes are behind.
	Lags(context.Context, []rt.NodeID) []assignment.Lag
}

// Replicator replicates buckets to other S3 stores. *replication.Worker implements it.
type Replicator interface {
	// SetDestination sets a bucket's replication target; nil disables replication.
	SetDestination(context.Context, bucket.Bucket, *bucket.ReplicationTarget) error
	// Status returns a bucket's replication backlog and errors.
	Status(context.Context, bucket.BucketID) (replication.Status, error)
	// Lags returns the buckets whose replication on the given nodes is behind or has stopped.
	Lags(context.Context, []rt.NodeID) []assignment.Lag
}

// Config holds the dependencies of a Handler. Env, Cluster, Buckets, Keys and ProcessInfo are required.
type Config struct {
	Env     rt.Env // its wall clock determines when keys and tokens expire
	Cluster Cluster
	Buckets Buckets
	Keys    KeyStore
	// Directory holds users, groups and roles. If nil, their operations fail.
	Directory Directory
	// Places holds their places and quotas. It must be set if Directory is.
	Places PlaceStore
	// ProcessInfo returns the configuration and disk state of the process that hosts the node.
	ProcessInfo func(context.Context) ProcessInfo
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
	// Lifecycle applies lifecycle rules on demand. If nil, such requests fail.
	Lifecycle LifecycleRunner
	// CodeEnabled reports whether the newest layout has an erasure code. If nil, it has none.
	CodeEnabled func() bool
	// S3 serves the S3 requests of operators. If nil, such requests fail.
	S3 OperatorEndpoint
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
	Peers *Peers
	// Audit, if not nil, receives an entry for every request except health probes and metrics.
	Audit audit.Sink
	// Recent holds the recent requests of all endpoints. If nil, an empty record is used.
	Recent *audit.RecentRequests
	// Tracer serves the live trace of client requests. It may be nil.
	Tracer *tracing.Tracer
	// Console holds the origins at which browsers reach the node. An empty URL means that no console is
	// served.
	Console ConsoleOrigins
	// AllowHTTPPasswords accepts passwords and invitations from other machines without TLS.
	AllowHTTPPasswords bool
	// Mail gives access to the mail server's buckets. If nil, such requests fail.
	Mail MailGateway
	// MailKey is the access key of the mail server, which cannot be deleted while it owns buckets.
	MailKey identity.KeyID
	// ObjectLockDelay is how long a token must wait for a protected operation while any bucket has object
	// lock. Zero means DefaultObjectLockDelay.
	ObjectLockDelay time.Duration
	// Metrics returns the handler of /metrics, with or without the series that name a bucket. If nil, that path
	// returns 404.
	Metrics func(withBuckets bool) http.Handler
	// OpenAPI is the document served at /v1/openapi.json. If empty, that path returns 404.
	OpenAPI string
}

// ProcessInfo describes the process that hosts a node: its version, listeners, settings and disks.
type ProcessInfo struct {
	Version string
	// Dev is set for a store created with --dev: a single node for evaluation that is never part of a
	// cluster.
	Dev    bool
	Name   string
	Uptime time.Duration

	S3Listen string // bound address, host:port
	S3TLS    bool
	// S3Plain is set if clients on other machines may connect without TLS.
	S3Plain   bool
	K2VListen string // bound address, with the same TLS settings as S3; empty if disabled
	K2VPlain  bool
	Web       string // website URL, with BUCKET in place of the bucket name; empty if disabled
	Mail      MailConfig
	S3Region  string
	S3Domains []string

	// Certificates lists the TLS certificates from files, and those from ACME whose renewal has not succeeded.
	Certificates []Certificate

	PeersListen    string
	PeersAdvertise string

	MetadataFsync bool
	BlocksFsync   bool
	Encrypted     bool  // whether the node encrypts data at rest
	MetadataBytes int64 // size of the metadata store
	SnapshotBytes int64 // size of the metadata snapshots
	DiskTotal     int64
	DiskFree      int64
	DiskError     string // why the free space is unknown
	MetadataFull  string // why the metadata store rejects small objects and K2V items; empty if it accepts them
	// SnapshotsStarved is set if the newest metadata snapshot was deleted or skipped for lack of space.
	SnapshotsStarved bool
	// Warnings describes other problems with the node's files.
	Warnings health.Warnings

	// MetadataFaults is the number of faults that the node's last check of its metadata store found.
	MetadataFaults int64

	// Disks lists the data disks if there are several, and is empty for a single disk.
	Disks []Disk
	// DiskFaults lists the faults of the data directory and of the data disks.
	DiskFaults []DiskFault
	// NoWritableDisk is set if every data disk is offline or read-only.
	NoWritableDisk bool

	// Zone and Capacity are the defaults used when the node creates or joins a cluster.
	Zone     string
	Capacity uint64
}

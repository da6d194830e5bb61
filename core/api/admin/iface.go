package admin

import (
	"context"
	"net/http"
	"slices"
	"time"

	"granary/core/api/audit"
	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/s3/cors"
	"granary/core/s3/policy"
	"granary/core/s3/website"
	"granary/core/service/health"
	"granary/core/service/notification"
	"granary/core/service/quota"
	"granary/core/service/replication"
	"granary/core/service/restart"
	"granary/core/service/verify"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

// Limits of one request.
const (
	// BodyMax bounds the body, in bytes.
	BodyMax = 1 << 20
	// requestTimeout bounds the work.
	requestTimeout = 30 * time.Second
)

// Cluster has the operations on the cluster; *membership.Cluster implements it.
type Cluster interface {
	// Status describes the cluster as this node sees it.
	Status() membership.Status
	// Found makes this node the first of a new cluster.
	Found(context.Context, layout.Params, layout.Role) error
	// JoinWith makes this node a member of the cluster that issued the token.
	JoinWith(context.Context, membership.Token, layout.Role) error
	// NewToken issues a join token for one new node.
	NewToken(context.Context) (membership.Token, error)
	// Stage adds a role, or its change, to the next layout.
	Stage(context.Context, layout.Role) error
	// StageParams changes the parameters of the next layout.
	StageParams(context.Context, func(*layout.Params)) error
	// Retire removes a node's role in the next layout.
	Retire(context.Context, rt.NodeID) error
	// Revert stages the roles and parameters of an earlier version; 0 is the live one.
	Revert(context.Context, uint64) error
	// History returns the newest versions of the layout, oldest first.
	History() []migration.PastVersion
	// Sync updates this node's view of the cluster from most storage nodes.
	Sync(context.Context) error
	// Adopt makes a version the live layout, if it follows from the live and staged one.
	Adopt(context.Context, *layout.Version) error
	// FinishUpgrade raises the feature level of the cluster to that of this program, and returns it.
	FinishUpgrade(context.Context) (membership.FeatureLevel, error)
	// Require refuses what needs a higher feature level than the cluster has.
	Require(membership.FeatureLevel) error
	// AcceptLoss marks a member lost for good, with all that only it held.
	AcceptLoss(context.Context, rt.NodeID) error
	// Remove removes a member for good.
	Remove(context.Context, rt.NodeID) error
	// RemoveNow removes a member for good that stores data and may still run: a stolen one.
	RemoveNow(context.Context, rt.NodeID) (membership.Removal, error)
	// RetentionTime returns the reading of the compliance clock that a majority of the nodes has reached.
	RetentionTime() time.Duration
	// RetentionEnd returns the reading that the compliance clock cannot reach before a date.
	RetentionEnd(time.Time) (time.Duration, error)
}

// Buckets has the operations on buckets and access keys; *bucket.Store implements it.
type Buckets interface {
	// All lists the buckets, ordered by name.
	All() ([]bucket.Bucket, error)
	// Search lists some of them.
	Search(bucket.Search) ([]bucket.Bucket, error)
	// ByName finds a bucket.
	ByName(context.Context, string) (bucket.Bucket, error)
	// Create creates a bucket whose owner gets all permissions.
	Create(context.Context, string, bucket.KeyID) (bucket.Bucket, error)
	// Delete removes an empty bucket.
	Delete(context.Context, bucket.Bucket) error
	// SetCORS replaces a bucket's CORS rules; none removes them.
	SetCORS(context.Context, bucket.Bucket, cors.Rules) error
	// SetPolicy replaces a bucket's policy; nil removes it.
	SetPolicy(context.Context, bucket.Bucket, *policy.Policy) error
	// SetConsistency sets the default consistency of requests.
	SetConsistency(context.Context, bucket.Bucket, table.Consistency) error
	// SetQuota changes a bucket's quota, and returns it.
	SetQuota(context.Context, bucket.Bucket, func(*bucket.Quota)) (bucket.Quota, error)
	// SetNotification changes which webhook is told of a bucket's changes, and returns it.
	SetNotification(ctx context.Context, b bucket.Bucket,
		change func(now *bucket.Notification) *bucket.Notification) (*bucket.Notification, error)
	// SetSource says from where a bucket reads the objects that it lacks; nil: from nowhere.
	SetSource(context.Context, bucket.Bucket, *bucket.Source) error
	// SetSite configures a bucket as a web site; nil: it is none.
	SetSite(context.Context, bucket.Bucket, *website.Site) error
	// SetMaxRetention sets the maximum retention of a bucket, in days; 0 removes it.
	SetMaxRetention(ctx context.Context, b bucket.Bucket, days int) error
	// ClusterMaxRetention returns the maximum retention of all buckets, in days.
	ClusterMaxRetention() (int, error)
	// SetClusterMaxRetention replaces it.
	SetClusterMaxRetention(ctx context.Context, days int) error
	// DelayedRequests lists the requests that object lock delays, without expired ones.
	DelayedRequests() ([]bucket.DelayedRequest, error)
	// PutDelayedRequest stores one at all nodes.
	PutDelayedRequest(context.Context, bucket.DelayedRequest) error
	// ClaimDelayedRequest excludes other uses of one until release is called.
	ClaimDelayedRequest(context.Context, bucket.DelayedRequest) (release func(), err error)
	// DeleteDelayedRequest removes one.
	DeleteDelayedRequest(ctx context.Context, id string) error
	// SetKeyQuota replaces the quota of an access key, in bytes.
	SetKeyQuota(context.Context, bucket.KeyID, int64) (bucket.Key, error)
	// Change changes the grant of a key in a bucket.
	Change(ctx context.Context, name string, key bucket.KeyID, change func(*bucket.Grant)) (bucket.Bucket,
		error)
	// Keys lists the access keys, ordered by id.
	Keys() ([]bucket.Key, error)
	// Key finds an access key.
	Key(context.Context, bucket.KeyID) (bucket.Key, error)
	// PutKey writes an access key as given; one without an id gets a random id and secret.
	PutKey(context.Context, bucket.Key) (bucket.Key, error)
	// RotateKey gives an access key a new secret, and lets the former one be valid for a while.
	RotateKey(ctx context.Context, id bucket.KeyID, overlap time.Duration) (bucket.Key, error)
	// DeleteKey revokes an access key, and removes its grants.
	DeleteKey(context.Context, bucket.KeyID) error
	// Save returns all access keys and buckets, for a backup.
	Save(context.Context) ([]bucket.Saved, error)
	// Load brings one of them back, and returns where it was copied to.
	Load(context.Context, bucket.Saved) (*bucket.CopyTo, error)
	// Fresh returns when this node knows all changes that are older than some seconds.
	Fresh(context.Context) error
	// Tokens lists the tokens of this API.
	Tokens() ([]bucket.Token, error)
	// Token finds the token of a secret, as this node knows it.
	Token(secret string) (bucket.Token, error)
	// CreateToken creates a token, and returns it with its secret.
	CreateToken(context.Context, bucket.Token) (bucket.Token, string, error)
	// DeleteToken revokes a token.
	DeleteToken(ctx context.Context, name string) error
}

// Usages knows how full buckets are; *quota.Keeper implements it.
type Usages interface {
	// Usage returns how full a bucket is.
	Usage(context.Context, bucket.BucketID) (quota.Usage, error)
}

// Blocks has the operations on a node's blocks; *block.Store implements it.
type Blocks interface {
	// StartScrub starts a scrub now, unless one is running.
	StartScrub()
	// Scrubs returns the current or latest pass, and the last finished one that read content.
	Scrubs() (now, last block.ScrubPass)
	// Unavailable counts needed blocks that no reachable replica holds and that are not marked lost.
	Unavailable() (int64, error)
	// Lost lists these and the blocks marked lost, after a hash.
	Lost(after block.Hash) ([]block.LostBlock, error)
	// MarkLost marks blocks lost that no member holds.
	MarkLost(context.Context, []block.Hash) ([]error, error)
}

// Rows has the operations on a node's rows; *table.Tables implements it.
type Rows interface {
	// StartScrub starts to read all rows now, to find unreadable ones.
	StartScrub()
	// CollectNow has all nodes free the space of replaced and deleted data within minutes.
	CollectNow(context.Context) error
}

// Objects has the operations on objects; *object.Store implements it.
type Objects interface {
	// Expiring counts what the lifecycle rules of a bucket would delete, of a part of it.
	Expiring(ctx context.Context, b *bucket.Bucket, now time.Time, from []byte) (object.Expired, error)
}

// Webhooks tells webhooks of changes; *notification.Worker implements it.
type Webhooks interface {
	// State returns how it goes with the webhook of a bucket.
	State(context.Context, bucket.BucketID) (notification.State, error)
}

// Copies copies buckets to other stores; *replication.Worker implements it.
type Copies interface {
	// Set says where a bucket is copied to; nil: nowhere.
	Set(context.Context, bucket.Bucket, *bucket.CopyTo) error
	// State tells what of a bucket is not there yet.
	State(context.Context, bucket.BucketID) (replication.State, error)
}

// Config has the parts of a Handler. Env, Cluster, Buckets and Facts must be set.
type Config struct {
	Env     rt.Env // its wall clock decides when keys and tokens end
	Cluster Cluster
	Buckets Buckets
	// Facts returns what the process knows of itself.
	Facts func(context.Context) Facts
	// Ready returns why S3 requests are refused, nil if they are served. Nil: always ready.
	Ready func() error
	// Blocks are the node's blocks. Nil: none to scrub.
	Blocks Blocks
	// Rows are the node's rows. Nil: they are neither scrubbed nor collected.
	Rows Rows
	// Usage knows how full buckets are. Nil: nothing does.
	Usage Usages
	// Objects are those of the cluster. Nil: none expire.
	Objects Objects
	// Webhooks tells webhooks of changes. Nil: nothing does.
	Webhooks Webhooks
	// Copies copies buckets to other stores. Nil: nothing does.
	Copies Copies
	// Health asks how full the nodes are, and Verifier reads and compares copies. Both or neither are nil.
	Health   *health.Monitor
	Verifier *verify.Verifier
	// Permits lets nodes stop one after the other. Nil: none are given, and no node is restarted.
	Permits *restart.Permits
	// Garbage returns the bytes of replaced and deleted objects that still take space. Nil: none do.
	Garbage func() int64
	// Joined runs when the node has become a member of a cluster. Nil: nothing does.
	Joined func() error
	// Jobs is the node's background work. Nil: there is none.
	Jobs *job.Registry
	// Audit takes an entry for each request but those for machines; nil: nobody does.
	Audit audit.Sink
	// Recent has the latest requests of all endpoints. Nil: there are none.
	Recent *audit.Recent
	// Console says where browsers reach the node. Without a URL no console is served.
	Console Console
	// Mail reaches the buckets of mail. Nil: nothing does.
	Mail MailGateway
	// ObjectLockDelay is how long a token waits for a protected operation while a bucket has object lock.
	// 0 stands for DefaultObjectLockDelay.
	ObjectLockDelay time.Duration
	// Metrics serves /metrics. Nil: 404.
	Metrics http.Handler
}

// Facts has the facts that only the process around a node knows.
type Facts struct {
	Version string
	// Dev is set for a store made by --dev: one node, for trying things out, never part of a cluster.
	Dev    bool
	Name   string
	Uptime time.Duration

	S3Listen string // the address as bound, host:port
	S3TLS    bool
	// S3Plain is set if clients on other machines may connect without TLS.
	S3Plain   bool
	K2VListen string // the address as bound, with the TLS of S3; empty: none
	K2VPlain  bool
	Web       string // the URL of a bucket's web site, with BUCKET for its name; empty: none are served
	Mail      Mail
	S3Region  string
	S3Domains []string

	PeersListen    string
	PeersAdvertise string

	MetadataFsync bool
	BlocksFsync   bool
	Encrypted     bool  // whether the node encrypts what it stores
	MetadataBytes int64 // of the metadata store
	SnapshotBytes int64 // of its snapshots
	DiskTotal     int64
	DiskFree      int64
	DiskError     string // why the free space is unknown
	Full          string // why the metadata store refuses small objects and items; empty if it does not

	// MetadataFaults is the number of faults that the node's last check of its metadata store found.
	MetadataFaults int64

	// Disks are several disks of the blocks; empty for a single one.
	Disks []Disk

	// Zone and Capacity are the defaults for a node that founds or joins a cluster.
	Zone     string
	Capacity uint64
}

// DiskState summarises the state of the disks for other nodes.
func (f Facts) DiskState() (s membership.DiskState) {
	if f.Full != "" || f.noSpace() {
		s |= membership.DisksFull
	}
	if f.DiskError != "" || slices.ContainsFunc(f.Disks, func(d Disk) bool { return d.Error != "" }) {
		s |= membership.DisksFailed
	}
	return s
}

// noSpace reports whether the disks have no room for blocks.
func (f Facts) noSpace() bool { return f.DiskError == "" && f.DiskTotal > 0 && f.DiskFree < 1<<20 }

package admin

import (
	"encoding/json"
	"time"

	"granary/core/layout/plan"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/service/health"
)

// Status is the answer of /v1/status.
type Status struct {
	Version string `json:"version"`
	Dev     bool   `json:"dev,omitempty"`
	// Survival is what may fail now; absent: this node is in no cluster.
	Survival *Survival `json:"survival,omitempty"`
	// Stop is whether this node may stop, if no other does; only with ?brief.
	Stop StopCheck `json:"stop,omitzero"`
	// Integrity is whether everything is intact, and Space how full it is; absent before the first layout.
	Integrity *Integrity    `json:"integrity,omitempty"`
	Space     *health.Space `json:"space,omitempty"`
	// Ready says whether S3 requests are served; Missing says why not.
	Ready   bool              `json:"ready"`
	Missing string            `json:"missing,omitempty"`
	Node    Self              `json:"node"`
	S3      S3                `json:"s3"`
	K2V     string            `json:"k2v,omitempty"`  // its URL; the region is that of S3
	Web     string            `json:"web,omitempty"`  // URL of a bucket's web site, with BUCKET for its name
	Mail    map[string]string `json:"mail,omitempty"` // as Mail.Listen
	Console Console           `json:"console,omitzero"`
	Storage Storage           `json:"storage"`
	// Stored is what all buckets hold; absent while S3 is not served, and with ?brief.
	Stored  *Stored `json:"stored,omitempty"`
	Cluster *Cloud  `json:"cluster,omitempty"` // absent: this node is in no cluster
	Nodes   []Node  `json:"nodes,omitempty"`
	// Warnings are about settings and states that may cost data or trust.
	Warnings []string `json:"warnings"`
}

// Survival is what may fail now, so that reads, writes, and changes of buckets and keys go on.
type Survival struct {
	// Loss is the greatest single loss after which all go on: "any site", "any node" or "nothing". Empty: the
	// node has just started, and does not know yet.
	Loss string `json:"loss"`
	// Text adds what would stop, or has stopped.
	Text string `json:"text"`
	// Buckets are those in which requests have stopped; absent if that is so in all or in none.
	Buckets []string `json:"buckets,omitempty"`
	// Stopped says that some requests have stopped already.
	Stopped bool `json:"stopped,omitempty"`
	// NeededZones, and NeededNodes by id, are those whose loss alone would stop more.
	NeededZones []string `json:"needed_zones,omitempty"`
	NeededNodes []string `json:"needed_nodes,omitempty"`
}

// StopCheck says whether nodes may stop now without a request failing for it.
type StopCheck struct {
	May   bool     `json:"may_stop"`
	Nodes []string `json:"nodes"` // by name
	// Stops is what would stop without them.
	Stops string `json:"stops,omitempty"`
	// Until is what must be so before they may stop. Empty: they never may with this layout.
	Until string `json:"until,omitempty"`
}

// Self is the node that answers.
type Self struct {
	ID            string  `json:"id"`
	Name          string  `json:"name,omitempty"`
	UptimeSeconds float64 `json:"uptime_seconds"`
	PeersListen   string  `json:"peers_listen,omitempty"`
	PeersAddress  string  `json:"peers_address,omitempty"`
}

// S3 is the endpoint for clients.
type S3 struct {
	Endpoint string   `json:"endpoint"` // as a URL
	Region   string   `json:"region"`
	Domains  []string `json:"domains,omitempty"`
}

// Storage is the space of the node's disks, in bytes.
type Storage struct {
	MetadataBytes int64 `json:"metadata_bytes"`
	SnapshotBytes int64 `json:"snapshot_bytes"`
	// GarbageBytes is the size of the replaced and deleted objects whose space is not free yet, of those
	// whose buckets this node has.
	GarbageBytes int64  `json:"garbage_bytes"`
	DiskTotal    int64  `json:"disk_total_bytes"`
	DiskFree     int64  `json:"disk_free_bytes"`
	Error        string `json:"error,omitempty"`
	Disks        []Disk `json:"disks,omitempty"` // if there are several
	Encrypted    bool   `json:"encrypted"`       // the disks show nothing of the data without a key
}

// Usage is how full a bucket is, in objects and bytes as clients see them.
type Usage struct {
	Objects     int64 `json:"objects"`
	Versions    int64 `json:"versions"`     // with delete markers; 0 in buckets without versions
	Bytes       int64 `json:"bytes"`        // with those of versions
	Uploads     int64 `json:"uploads"`      // multipart uploads in progress
	UploadBytes int64 `json:"upload_bytes"` // of their parts
	Items       int64 `json:"items"`        // of K2V
	ItemBytes   int64 `json:"item_bytes"`   // of their values
	// MetadataBytes is what quotas charge for the rows of all these.
	MetadataBytes int64 `json:"metadata_bytes"`
	// ChargedBytes is the sum of all bytes above, which counts against quotas.
	ChargedBytes int64 `json:"charged_bytes"`
}

// Stored is what all buckets hold.
type Stored struct {
	Buckets int `json:"buckets"`
	*Usage
	Error string `json:"error,omitempty"` // why the usage is not known
}

// Quota bounds what a bucket may hold. 0: nothing does.
type Quota struct {
	Bytes   int64 `json:"quota_bytes,omitempty"`
	Objects int64 `json:"quota_objects,omitempty"`
}

// Notification is a webhook that is told of a bucket's changes.
type Notification struct {
	URL    string   `json:"url,omitempty"`    // empty: nothing is
	Events []string `json:"events,omitempty"` // names, or beginnings of names with a * behind
	Prefix string   `json:"prefix,omitempty"`
	Suffix string   `json:"suffix,omitempty"`
	Secret string   `json:"secret,omitempty"` // only in the answer that sets it
	// State is only in the answer that asks for it.
	State *NotificationState `json:"state,omitempty"`
}

// NotificationState is how it goes with a webhook.
type NotificationState struct {
	Waiting int64     `json:"waiting"` // changes
	Oldest  time.Time `json:"oldest,omitzero"`
	// Dropped counts the changes that have waited too long.
	Dropped int64  `json:"dropped"`
	Error   string `json:"error,omitempty"` // of the last message
}

// NewNotification asks to tell a webhook of a bucket's changes.
type NewNotification struct {
	URL    string   `json:"url"`
	Events []string `json:"events,omitempty"` // empty: what creates or deletes objects
	Prefix string   `json:"prefix,omitempty"`
	Suffix string   `json:"suffix,omitempty"`
	// NewSecret replaces the secret. It stays otherwise, unless the address changes.
	NewSecret bool `json:"new_secret,omitempty"`
}

// NewQuota changes the bounds of a bucket. Absent ones stay; 0 removes one.
type NewQuota struct {
	Bytes   *int64 `json:"quota_bytes,omitempty"`
	Objects *int64 `json:"quota_objects,omitempty"`
}

// KeyQuota bounds the bytes of all buckets that a key owns; 0: nothing does.
type KeyQuota struct {
	Bytes int64 `json:"quota_bytes"`
}

// Disk is one of several disks of the blocks.
type Disk struct {
	ID    string `json:"id"`
	Path  string `json:"path"`
	Total int64  `json:"total_bytes"`
	Free  int64  `json:"free_bytes"`
	// Share is its weight among the disks, in bytes. 0: it is being emptied.
	Share int64  `json:"share_bytes"`
	Error string `json:"error,omitempty"` // why it is not in use
}

// Cloud is the cluster as a whole.
type Cloud struct {
	ID         string `json:"id"`
	Founder    string `json:"founder"`
	Replicas   int    `json:"replicas"`
	MinZones   int    `json:"min_zones"` // 0: as many as there are
	Partitions int    `json:"partitions"`
	Layout     uint64 `json:"layout_version"` // 0: none yet
	Usable     uint64 `json:"usable_bytes"`   // replicas not counted
	// Change is the progress of a migration; absent if there is none.
	Change *LayoutChange `json:"layout_change,omitempty"`
	// FeatureLevel says what nodes may store and send; granary upgrade finish raises it.
	FeatureLevel uint32 `json:"feature_level,omitempty"`
	// NodesMissing is how many nodes must join a store of one node until it makes three copies.
	NodesMissing *int `json:"nodes_missing,omitempty"`
	// KeyMissing says that it does not make them, since its data is encrypted and a new node has no key.
	KeyMissing bool `json:"key_missing,omitempty"`
}

// LayoutChange is the progress of the migration from one layout to the next.
type LayoutChange struct {
	From uint64 `json:"from"` // version
	To   uint64 `json:"to"`
	// Parts counts the partitions, and one more for the global tables. Readable counts those that the new
	// replicas serve. Retired counts those whose former replicas are not asked any more.
	Parts    int `json:"parts"`
	Readable int `json:"readable"`
	Retired  int `json:"retired"`
	// Syncing are the nodes, by name, that are still copying data. Carrying are those that have not
	// transferred their Paxos registers, and Closing those that have not fenced the former layout.
	Syncing  []string `json:"syncing"`
	Carrying []string `json:"carrying"`
	Closing  []string `json:"closing"`
}

// Node is a member.
type Node struct {
	ID         string `json:"id"`
	Name       string `json:"name,omitempty"`
	Address    string `json:"address,omitempty"`
	Zone       string `json:"zone,omitempty"`
	Capacity   uint64 `json:"capacity_bytes"` // 0: a gateway
	Partitions int    `json:"partitions"`
	Self       bool   `json:"self,omitempty"`
	Connected  bool   `json:"connected"`
	// Connecting says that the node that answers has just started, and is not connected with this one yet.
	Connecting bool    `json:"connecting,omitempty"`
	RTTMillis  float64 `json:"rtt_ms,omitempty"`
	Removed    bool    `json:"removed,omitempty"`
	// Syncing says that the node does not hold all data of its role yet. Lost says that it is marked lost.
	Syncing bool `json:"syncing,omitempty"`
	Lost    bool `json:"lost,omitempty"`
	// Starts counts its starts, as far as the node that answers knows.
	Starts uint64 `json:"starts,omitempty"`
	// Disks is the state of its disks: full, failed, or both.
	Disks string `json:"disks,omitempty"`
	// Version is that of granary, when the node was heard last; absent if it is unknown.
	Version string `json:"version,omitempty"`
	// Encrypted says that it encrypts what it stores.
	Encrypted bool `json:"encrypted,omitempty"`
}

// Removal says what became of the removal of a node that stored data.
type Removal struct {
	// Unheard are the members, by name, that were not told. They trust the node until they are back.
	Unheard []string `json:"unheard"`
	Layout  uint64   `json:"layout_version"`
	// Waits says why the layout does not yet give the node's data to others; empty if it does.
	Waits string `json:"waits,omitempty"`
}

// AcceptLoss asks to mark a node lost for good.
type AcceptLoss struct {
	// Yes confirms that data which only the node holds may be lost.
	Yes bool `json:"yes"`
}

// Bucket is a bucket with its grants and settings.
type Bucket struct {
	Name    string    `json:"name"`
	ID      string    `json:"id"`
	Owner   string    `json:"owner"`
	Created time.Time `json:"created"`
	Grants  []Grant   `json:"grants"`
	// Consistency is the default of requests: read-after-write, monotonic or eventual.
	Consistency string `json:"consistency"`
	CORS
	// Policy is the S3 bucket policy; empty for none.
	Policy json.RawMessage `json:"policy,omitempty"`
	// Public is set if the policy grants access to everybody.
	Public bool `json:"public,omitempty"`
	// Lifecycle are the rules by which objects expire.
	Lifecycle lifecycle.Rules `json:"lifecycle,omitempty"`
	// Block is the public access block.
	Block *policy.PublicAccessBlock `json:"public_access_block,omitempty"`
	Quota
	// ObjectLock is set if the bucket has object lock.
	ObjectLock bool `json:"object_lock,omitempty"`
	// MaxRetentionDays is the bucket's own maximum retention; absent if only the cluster's applies.
	MaxRetentionDays int `json:"max_retention_days,omitempty"`
	// CopyTo is where it is copied to.
	CopyTo *CopyTo `json:"copy_to,omitempty"`
	// ReadThrough is the source of an import, from which missing objects are read.
	ReadThrough *Source `json:"read_through,omitempty"`
	// Site is absent if the bucket is no web site.
	Site *Site `json:"site,omitempty"`
	// Usage is absent in lists, and if UsageError says why it is not known.
	Usage      *Usage `json:"usage,omitempty"`
	UsageError string `json:"usage_error,omitempty"`
}

// Policy sets a bucket's policy; an empty one removes it.
type Policy struct {
	Policy json.RawMessage `json:"policy,omitempty"`
}

// Access asks whether a request to a bucket would be allowed.
type Access struct {
	Key    string `json:"key,omitempty"` // empty: without a signature
	Action string `json:"action"`        // s3:GetObject
	Object string `json:"object,omitempty"`
	From   string `json:"from,omitempty"` // address
	TLS    bool   `json:"tls,omitempty"`
	Prefix string `json:"prefix,omitempty"` // of a listing
}

// Decision is whether a request is allowed, and by which rule.
type Decision struct {
	Allowed bool   `json:"allowed"`
	Rule    string `json:"rule"`
	// Warning says how a denied request can still succeed; empty if no such way is known.
	Warning string `json:"warning,omitempty"`
}

// Consistency is the default consistency of a bucket.
type Consistency struct {
	Level string `json:"level"`
}

// CORS has the CORS rules of a bucket, as the aws command line writes them.
type CORS struct {
	Rules cors.Rules `json:"CORSRules,omitempty"`
}

// Grant is the permissions of a key in a bucket; in allow and deny, those to add or remove.
type Grant struct {
	Key   string `json:"key"`
	Read  bool   `json:"read"`
	Write bool   `json:"write"`
	Owner bool   `json:"owner"`
}

// NewBucket asks to create a bucket.
type NewBucket struct {
	Name string `json:"name"`
	// Owner is the owner's key. Empty: the only existing key.
	Owner string `json:"owner,omitempty"`
}

// Key is an access key.
type Key struct {
	ID            string    `json:"id"`
	Secret        string    `json:"secret,omitempty"`
	Name          string    `json:"name,omitempty"`
	CreateBuckets bool      `json:"create_buckets"`
	Created       time.Time `json:"created"`
	Expires       time.Time `json:"expires,omitzero"` // absent: never
	// FormerSecretUntil is when the secret before the last rotation ends; absent: there is none.
	FormerSecretUntil time.Time `json:"former_secret_until,omitzero"`
	Buckets           []string  `json:"buckets,omitempty"` // those in which it has a grant
	// QuotaBytes bounds all buckets that it owns together; 0: nothing does.
	QuotaBytes int64 `json:"quota_bytes,omitempty"`
	// EnableObjectLock is the right to enable object lock in a bucket.
	EnableObjectLock bool `json:"enable_object_lock,omitempty"`
}

// Rotation asks for a new secret of an access key.
type Rotation struct {
	// OverlapSeconds is how long the present secret stays valid.
	OverlapSeconds int64 `json:"overlap_seconds"`
}

// NewKey asks to create an access key. ID and Secret are given only to import one.
type NewKey struct {
	ID            string `json:"id,omitempty"`
	Secret        string `json:"secret,omitempty"`
	Name          string `json:"name,omitempty"`
	CreateBuckets bool   `json:"create_buckets,omitempty"`
	ValidSeconds  int64  `json:"valid_seconds,omitempty"` // 0: for ever
	// EnableObjectLock is the right to enable object lock in a bucket.
	EnableObjectLock bool `json:"enable_object_lock,omitempty"`
}

// Params are the parameters of a layout.
type Params struct {
	Replicas int `json:"replicas"`
	MinZones int `json:"min_zones"` // 0: as many as there are
	// MinRegions is the least number of regions, which are the parts of zone names before a slash. 0: any.
	MinRegions int `json:"min_regions,omitempty"`
	Partitions int `json:"partitions"`
	// Tolerance is the share of capacity that may stay unused to move less data, in ten-thousandths.
	Tolerance int `json:"tolerance"`
}

// Layout is the live layout, with the staged changes.
type Layout struct {
	Version uint64   `json:"version"` // 0: none yet
	Params           // of the live version; before the first, the wanted ones
	Usable  uint64   `json:"usable_bytes"`
	Roles   []Role   `json:"roles"`  // of the live version
	Staged  []Change `json:"staged"` // changes of the next version
	// StagedParams are the parameters of the next version, if they differ.
	StagedParams *Params `json:"staged_params,omitempty"`
	Missing      string  `json:"missing,omitempty"`
}

// Role is the role of a node in a layout.
type Role struct {
	Node       string   `json:"node"`
	Name       string   `json:"name,omitempty"`
	Zone       string   `json:"zone"`
	Capacity   uint64   `json:"capacity_bytes"`
	Tags       []string `json:"tags,omitempty"`
	Partitions int      `json:"partitions"`
}

// Change is one staged change of a role.
type Change struct {
	Node string `json:"node"`
	Name string `json:"name,omitempty"`
	From *Role  `json:"from,omitempty"` // absent: it had none
	To   *Role  `json:"to,omitempty"`   // absent: it will have none
}

// Assign asks to stage a role.
type Assign struct {
	// Node is an id, a unique prefix of one with at least 4 characters, or a name.
	Node string   `json:"node"`
	Zone string   `json:"zone"`
	Tags []string `json:"tags,omitempty"`
	// Capacity is in bytes; 0 only for a gateway.
	Capacity uint64 `json:"capacity_bytes,omitempty"`
	Gateway  bool   `json:"gateway,omitempty"`
}

// NewParams are parameters to stage. Absent ones stay unchanged.
type NewParams struct {
	Replicas   *int `json:"replicas,omitempty"`
	MinZones   *int `json:"min_zones,omitempty"`
	MinRegions *int `json:"min_regions,omitempty"`
	Partitions *int `json:"partitions,omitempty"`
	Tolerance  *int `json:"tolerance,omitempty"` // ten-thousandths
}

// Retire asks to stage that a node has no role.
type Retire struct {
	// Node is as in Assign.
	Node string `json:"node"`
}

// Revert asks to stage the roles and parameters of an earlier version.
type Revert struct {
	// To is its number. 0: the live one, which discards what is staged.
	To uint64 `json:"to,omitempty"`
}

// Past is a version of the layout in its history.
type Past struct {
	Version uint64    `json:"version"`
	Hash    string    `json:"hash"`
	Made    time.Time `json:"made"`
	Live    bool      `json:"live"`
	Params
	Changes []Change `json:"changes"` // of roles since the previous version
	Usable  uint64   `json:"usable_bytes"`
	Moves   int      `json:"moves"` // moved replicas; all replicas in the first version
}

// Apply asks to make a layout version of what is staged.
type Apply struct {
	// Version is the expected number. 0: any.
	Version uint64 `json:"version,omitempty"`
	Confirmation
}

// Confirmation confirms warnings about a layout.
type Confirmation struct {
	Confirm []string `json:"confirm,omitempty"` // codes of notices
	Yes     bool     `json:"yes,omitempty"`     // all of them
}

// Plan is the next layout.
type Plan struct {
	plan.Report
	// Unchanged means that nothing is staged.
	Unchanged bool `json:"unchanged,omitempty"`
}

// Rebalance asks to place partitions again, more evenly.
type Rebalance struct {
	// Budget bounds the moved bytes, for a full cluster.
	Budget uint64 `json:"budget_bytes"`
	// DryRun asks only for the report.
	DryRun bool `json:"dry_run,omitempty"`
	Apply
}

// Rebalanced is the answer of rebalance.
type Rebalanced struct {
	Applied              // Unchanged: there was nothing to gain
	Report  *plan.Report `json:"report"`
}

// Buy asks for the cheapest capacity that reaches a usable size.
type Buy struct {
	Target uint64 `json:"target_bytes"`
	// Prices are per terabyte of capacity, by zone. Zones without a price sell none.
	Prices map[string]float64 `json:"prices"`
	// NodeMax bounds the capacity of an enlarged node. 0: no bound.
	NodeMax uint64 `json:"node_max_bytes,omitempty"`
	// NewNodes bounds the nodes to add, by zone. A zone may be new.
	NewNodes map[string]int `json:"new_nodes,omitempty"`
	// Unit is the smallest capacity for sale. 0: a gigabyte.
	Unit uint64 `json:"unit_bytes,omitempty"`
	// Staged starts from what is staged, instead of what is live.
	Staged bool `json:"staged,omitempty"`
}

// Explained explains the live layout, or before the first the wanted one.
type Explained struct {
	Text string `json:"text"`
	plan.Report
}

// Simulate asks for the layout after some changes.
type Simulate struct {
	// Staged starts from what is staged, instead of what is live.
	Staged bool       `json:"staged,omitempty"`
	Remove []string   `json:"remove,omitempty"` // nodes as in Assign
	Add    []Imagined `json:"add,omitempty"`
	Resize []Resized  `json:"resize,omitempty"`
	NewParams
	// Bandwidth is that of each node, in bytes per second. 0: unknown.
	Bandwidth uint64 `json:"bandwidth,omitempty"`
}

// Imagined is a node to add in a simulation.
type Imagined struct {
	Name     string `json:"name"`
	Zone     string `json:"zone"`
	Capacity uint64 `json:"capacity_bytes"` // 0: a gateway
}

// Resized is a node with another capacity in a simulation.
type Resized struct {
	Node     string `json:"node"` // as in Assign
	Capacity uint64 `json:"capacity_bytes"`
}

// Simulation is a simulated layout. Another simulation may follow it.
type Simulation struct {
	Usable        uint64 `json:"usable"`         // bytes, replicas not counted
	Bound         uint64 `json:"bound"`          // upper bound for any table in bytes, rounded down
	PartitionSize uint64 `json:"partition_size"` // bytes
	// Limiting are the nodes, or the zones, whose capacity limits Usable.
	Limiting []string `json:"limiting"`
	// Prices are the gain of Bound by one more byte on a node, by the node's name.
	Prices map[string]float64 `json:"prices"`
	// Moves counts replicas that were on other nodes before; 0 without a former layout.
	Moves   int    `json:"moves"`
	Version uint64 `json:"version"`
	// Split is how often the partitions were doubled since the table was computed.
	Split uint8 `json:"split,omitempty"`
	Params
	Nodes []Described `json:"nodes"`
	// Table has the names of the nodes of each partition.
	Table  [][]string   `json:"table"`
	Report *plan.Report `json:"report,omitempty"`
}

// Described is a node of a Simulation.
type Described struct {
	Name       string `json:"name"`
	Zone       string `json:"zone"`
	Capacity   uint64 `json:"capacity"` // bytes
	Partitions int    `json:"partitions"`
}

// Applied is the answer of apply.
type Applied struct {
	Version uint64 `json:"version"`
	// Unchanged means that nothing was staged, and Version was live before.
	Unchanged bool `json:"unchanged,omitempty"`
}

// Token is a token of this API.
type Token struct {
	Name    string    `json:"name"`
	Scope   string    `json:"scope"` // one of Scopes
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires,omitzero"` // absent: never
	Secret  string    `json:"secret,omitempty"` // only in the answer that creates it
}

// NewToken asks to create a token.
type NewToken struct {
	Name         string `json:"name"`
	Scope        string `json:"scope"`
	ValidSeconds int64  `json:"valid_seconds,omitempty"` // 0: for ever
}

// JoinToken is a token with which one more node can join.
type JoinToken struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
	Address string    `json:"address"` // address that the new node must be able to reach
}

// Init asks to found a cluster.
type Init struct {
	Params // zero: the usual ones
	Offer
}

// Join asks to join a cluster.
type Join struct {
	Token string `json:"token"`
	Offer
}

// Offer is the role that a node offers to its cluster.
type Offer struct {
	// Zone is the node's place. Empty: the configured one.
	Zone string `json:"zone,omitempty"`
	// Capacity is in bytes. 0: the configured one, or what the disk has.
	Capacity uint64 `json:"capacity_bytes,omitempty"`
	// Gateway: the node stores nothing.
	Gateway bool `json:"gateway,omitempty"`
}

// Done is the empty answer.
type Done struct{}

// Error is the answer of a failed request.
type Error struct {
	Status  int    `json:"-"`
	Code    string `json:"code"`
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"`
	// Notices are the objections to a layout.
	Notices []plan.Notice `json:"notices,omitempty"`
}

// Error returns message and hint.
func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Message
	}
	return e.Message + "\n" + e.Hint
}

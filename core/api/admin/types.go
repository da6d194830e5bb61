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

// StatusQuery selects the content of a Status.
type StatusQuery struct {
	// Brief omits the total usage, which requires a request to the replicas of every bucket, and adds the stop
	// check.
	Brief bool `query:"brief" json:"-"`
}

// Status is the response of GET /v1/status: the state of the responding node and its cluster.
type Status struct {
	Version string `json:"version"`
	Dev     bool   `json:"dev,omitempty"`
	Health  Health `json:"health,omitzero"`
	// FaultTolerance reports the failures that the cluster can survive. It is absent if the node is not in a
	// cluster.
	FaultTolerance *FaultTolerance `json:"survival,omitempty"`
	// Stop reports whether this node can stop safely, assuming that no other node stops. It is set only with
	// ?brief.
	Stop StopCheck `json:"stop,omitzero"`
	// Integrity reports the health of the replicas, and Space the disk usage. Both are absent before the
	// first layout.
	Integrity *Integrity           `json:"integrity,omitempty"`
	Space     *health.ClusterSpace `json:"space,omitempty"`
	// Backlog reports the block copies that are still being forwarded between zones. It is absent if there are
	// none.
	Backlog *CopyBacklog `json:"copy_backlog,omitempty"`
	// Coding describes the erasure code and the trim backlog. It is absent if the layout has no code.
	Coding *health.CodingStatus `json:"erasure_coding,omitempty"`
	// Ready is set if S3 requests are being served. Otherwise NotReadyReason explains why not.
	Ready          bool              `json:"ready"`
	NotReadyReason string            `json:"missing,omitempty"`
	Node           LocalNode         `json:"node"`
	S3             S3Endpoint        `json:"s3"`
	K2V            string            `json:"k2v,omitempty"`  // K2V endpoint URL; the region is the same as for S3
	Web            string            `json:"web,omitempty"`  // website URL, with BUCKET in place of the bucket name
	Mail           map[string]string `json:"mail,omitempty"` // listen addresses, as in MailConfig.Listen
	Console        ConsoleOrigins    `json:"console,omitzero"`
	Storage        DiskUsage         `json:"storage"`
	Uplink         Uplink            `json:"uplink,omitzero"`
	// Stored is the total usage of all buckets. It is absent while S3 is not served, and with ?brief.
	Stored  *TotalUsage    `json:"stored,omitempty"`
	Cluster *ClusterStatus `json:"cluster,omitempty"` // absent if this node is not in a cluster
	Nodes   []Node         `json:"nodes,omitempty"`
	// PortCheck is set only in the response to a join.
	PortCheck *PortCheck `json:"port_check,omitempty"`
	// Warnings describes settings and states that put data or its confidentiality at risk.
	Warnings health.Warnings `json:"warnings"`
}

// CopyBacklog describes the copies beyond the write quorum that are still being forwarded between zones.
type CopyBacklog struct {
	Blocks int64 `json:"blocks"`
	Bytes  int64 `json:"bytes"`
	// SecondsLeft is the estimated time until all copies have arrived, rounded up. It is absent if unknown.
	SecondsLeft int64 `json:"seconds_left,omitempty"`
}

// FaultTolerance describes the failures that the cluster can currently survive while still serving reads,
// writes, and changes to buckets and keys.
type FaultTolerance struct {
	// Survives is the largest single failure that leaves all requests working: any zone, any node or nothing
	// (see package outage for the values). It is empty if the node has just started and cannot determine it
	// yet.
	Survives string `json:"loss"`
	// Text is Survives followed by a description of the requests that would fail, or are failing.
	Text string `json:"text"`
	// Buckets lists the buckets with failing requests. It is absent if all buckets or none are affected.
	Buckets []string `json:"buckets,omitempty"`
	// Stopped is set if some requests are already failing.
	Stopped bool `json:"stopped,omitempty"`
	// NeededZones and NeededNodes (by ID) list the single points of failure: losing any one of them would
	// make more requests fail.
	NeededZones []string `json:"needed_zones,omitempty"`
	NeededNodes []string `json:"needed_nodes,omitempty"`
}

// StopCheck reports whether nodes can be stopped now without causing requests to fail.
type StopCheck struct {
	MayStop bool     `json:"may_stop"`
	Nodes   []string `json:"nodes"` // node names
	// Impact describes the requests that would fail without the nodes.
	Impact string `json:"stops,omitempty"`
	// Until is the condition to wait for before stopping the nodes. It is empty if they can never stop safely
	// with this layout.
	Until string `json:"until,omitempty"`
	// Remedy is set instead of Until if the obstacle is not the layout, but the lack of another open port.
	Remedy string `json:"remedy,omitempty"`
}

// LocalNode describes the responding node.
type LocalNode struct {
	ID            string  `json:"id"`
	Name          string  `json:"name,omitempty"`
	UptimeSeconds float64 `json:"uptime_seconds"`
	PeersListen   string  `json:"peers_listen,omitempty"`
	PeersAddress  string  `json:"peers_address,omitempty"`
}

// S3Endpoint describes the node's S3 endpoint.
type S3Endpoint struct {
	Endpoint string   `json:"endpoint"` // endpoint URL
	Region   string   `json:"region"`
	Domains  []string `json:"domains,omitempty"`
}

// DiskUsage is the disk usage of the responding node, in bytes.
type DiskUsage struct {
	MetadataBytes int64 `json:"metadata_bytes"`
	SnapshotBytes int64 `json:"snapshot_bytes"`
	// GarbageBytes is the size of the overwritten and deleted objects that have not been reclaimed yet, in
	// the buckets that this node stores.
	GarbageBytes int64  `json:"garbage_bytes"`
	DiskTotal    int64  `json:"disk_total_bytes"`
	DiskFree     int64  `json:"disk_free_bytes"`
	Error        string `json:"error,omitempty"`
	Disks        []Disk `json:"disks,omitempty"` // set only if there are several disks
	Encrypted    bool   `json:"encrypted"`       // whether data is encrypted at rest
}

// Usage is the logical usage of a bucket: objects and bytes as clients see them.
type Usage struct {
	Objects     int64 `json:"objects"`
	Versions    int64 `json:"versions"`     // includes delete markers; 0 in unversioned buckets
	Bytes       int64 `json:"bytes"`        // includes all versions
	Uploads     int64 `json:"uploads"`      // multipart uploads in progress
	UploadBytes int64 `json:"upload_bytes"` // size of the uploaded parts
	Items       int64 `json:"items"`        // number of K2V items
	ItemBytes   int64 `json:"item_bytes"`   // size of the K2V values
	// MetadataBytes is the amount that quotas charge for the metadata rows of objects, uploads and items.
	MetadataBytes int64 `json:"metadata_bytes"`
	// ChargedBytes is the sum of the byte counts above. Quotas apply to this value.
	ChargedBytes int64 `json:"charged_bytes"`
}

// TotalUsage is the combined usage of all buckets.
type TotalUsage struct {
	Buckets int `json:"buckets"`
	*Usage
	Error string `json:"error,omitempty"` // why the usage is unknown
}

// Quota limits the bytes and objects in a bucket. 0 means no limit.
type Quota struct {
	Bytes   int64 `json:"quota_bytes,omitempty"`
	Objects int64 `json:"quota_objects,omitempty"`
}

// SetQuotaRequest is a request to change a bucket's quota. Absent limits stay unchanged, and 0 removes a limit.
type SetQuotaRequest struct {
	Bytes   *int64 `json:"quota_bytes,omitempty"`
	Objects *int64 `json:"quota_objects,omitempty"`
}

// SetKeyQuotaRequest limits the total bytes of all buckets that an access key owns. 0 means no limit.
type SetKeyQuotaRequest struct {
	Bytes int64 `json:"quota_bytes"`
}

// Disk describes one data disk of a node that has several.
type Disk struct {
	ID    string `json:"id"`
	Path  string `json:"path"`
	Total int64  `json:"total_bytes"`
	Free  int64  `json:"free_bytes"`
	// Share is the disk's placement weight, in bytes. 0 means that the disk is being drained.
	Share int64  `json:"share_bytes"`
	Error string `json:"error,omitempty"` // why the disk is offline
}

// ClusterStatus describes the cluster's identity, live layout and feature level.
type ClusterStatus struct {
	ID         string `json:"id"`
	Founder    string `json:"founder"`
	Replicas   int    `json:"replicas"`
	MinZones   int    `json:"min_zones"` // 0 means as many zones as exist
	Partitions int    `json:"partitions"`
	Layout     uint64 `json:"layout_version"` // 0 before the first layout
	Usable     uint64 `json:"usable_bytes"`   // capacity after replication
	// Migration is the progress of the current layout migration. It is absent if there is none.
	Migration *MigrationProgress `json:"layout_change,omitempty"`
	// FeatureLevel determines the formats that nodes may store and send. granary upgrade finish raises it.
	FeatureLevel uint32 `json:"feature_level,omitempty"`
	// NodesMissing is the number of nodes that must still join a single-node store before it switches to
	// three replicas.
	NodesMissing *int `json:"nodes_missing,omitempty"`
	// KeyMissing is set if the switch to three replicas is blocked because the data is encrypted and a new
	// node has no encryption key.
	KeyMissing bool `json:"key_missing,omitempty"`
}

// MigrationProgress is the progress of a migration from one layout version to the next.
type MigrationProgress struct {
	From uint64 `json:"from"` // layout version
	To   uint64 `json:"to"`
	// Parts is the number of partitions, plus one for the global tables. Readable counts the parts that the
	// new replicas serve, and Retired the parts that no longer use their former replicas.
	Parts    int `json:"parts"`
	Readable int `json:"readable"`
	Retired  int `json:"retired"`
	// Syncing names the nodes that are still copying data, Carrying the nodes that have not yet transferred
	// their Paxos registers, and Closing the nodes that have not yet fenced the previous layout.
	Syncing  []string `json:"syncing"`
	Carrying []string `json:"carrying"`
	Closing  []string `json:"closing"`
}

// Node describes a cluster member as seen by the responding node.
type Node struct {
	ID         string `json:"id"`
	Name       string `json:"name,omitempty"`
	Address    string `json:"address,omitempty"`
	Zone       string `json:"zone,omitempty"`
	Capacity   uint64 `json:"capacity_bytes"` // 0 for a gateway
	Partitions int    `json:"partitions"`
	Self       bool   `json:"self,omitempty"`
	Connected  bool   `json:"connected"`
	// Connecting is set if the responding node has just started and has not connected to this node yet.
	Connecting bool    `json:"connecting,omitempty"`
	RTTMillis  float64 `json:"rtt_ms,omitempty"`
	Removed    bool    `json:"removed,omitempty"`
	// LastContact is when the responding node was last connected to a node that is now offline. It is absent if
	// that has not happened since the responding node started.
	LastContact time.Time `json:"last_contact,omitzero"`
	// NoOpenPort is set if some member cannot dial the node, and has it call back instead.
	NoOpenPort bool `json:"no_open_port,omitempty"`
	// Relay names the member through which the responding node reaches the node. It is absent if there is none.
	Relay string `json:"relay,omitempty"`
	// Link is the measured traffic from the responding node.
	Link Link `json:"link,omitzero"`
	// Syncing is set if the node does not yet hold all the data assigned to it. Lost is set if the node is
	// marked lost.
	Syncing bool `json:"syncing,omitempty"`
	Lost    bool `json:"lost,omitempty"`
	// Starts is the number of times that the node has started, as last seen by the responding node.
	Starts uint64 `json:"starts,omitempty"`
	// Disks is the state of the node's disks: full, failed, both, or empty if they are healthy.
	Disks string `json:"disks,omitempty"`
	// Version is the granary version that the node last reported. It is absent if unknown.
	Version string `json:"version,omitempty"`
	// Encrypted is set if the node encrypts data at rest.
	Encrypted bool `json:"encrypted,omitempty"`
}

// RemovalResult is the outcome of the immediate removal of a node that stored data.
type RemovalResult struct {
	// NotNotified names the nodes that could not be informed. They keep trusting the removed node until they
	// are back online.
	NotNotified []string `json:"unheard"`
	Layout      uint64   `json:"layout_version"`
	// DelayReason explains why the layout has not yet reassigned the node's data. It is empty if it has.
	DelayReason string `json:"waits,omitempty"`
}

// AcceptLossRequest is a request to mark a node as permanently lost.
type AcceptLossRequest struct {
	// Yes confirms that data held only by this node may be lost.
	Yes bool `json:"yes"`
}

// Bucket is a bucket with its grants and settings.
type Bucket struct {
	Name    string    `json:"name"`
	ID      string    `json:"id"`
	Owner   string    `json:"owner"`
	Created time.Time `json:"created"`
	Grants  []Grant   `json:"grants"`
	// OwnerName is the name of the owning access key. It is absent if the key has none, or was deleted.
	OwnerName string `json:"owner_name,omitempty"`
	// PrefixGrants holds the permissions on key prefixes, which are stored in the policy.
	PrefixGrants []Grant `json:"prefix_grants,omitempty"`
	// Versioning is off, enabled or suspended.
	Versioning string `json:"versioning"`
	// Consistency is the default consistency level of requests: read-after-write, monotonic or eventual.
	Consistency string `json:"consistency"`
	// StorageClass is the class of new objects whose request names none, or STANDARD.
	StorageClass string `json:"storage_class"`
	// ErasureCoding is set if the layout has an erasure code, which applies to all classes but STANDARD.
	ErasureCoding bool `json:"erasure_coding,omitempty"`
	// OfflineReads is absent unless nodes that are cut off may serve the bucket.
	OfflineReads OfflineReads `json:"offline_reads,omitzero"`
	CORS
	// Policy is the S3 bucket policy; empty for none.
	Policy json.RawMessage `json:"policy,omitempty"`
	// Public is set if the policy grants access to everybody.
	Public bool `json:"public,omitempty"`
	// PublicPrefixes lists the prefixes that were made public through this API. Statements that were written by
	// hand count only for Public.
	PublicPrefixes []PublicPrefix `json:"public_prefixes,omitempty"`
	// ACLs is set if the bucket has ACLs enabled, so that objects with the ACL public-read can be public.
	ACLs bool `json:"acls,omitempty"`
	// PublicList is set if the bucket's own ACL is public-read, and lets everybody list it.
	PublicList bool `json:"public_list,omitempty"`
	// Lifecycle holds the bucket's lifecycle expiration rules.
	Lifecycle lifecycle.Rules `json:"lifecycle,omitempty"`
	// PublicAccessBlock is the bucket's S3 Block Public Access configuration.
	PublicAccessBlock *policy.PublicAccessBlock `json:"public_access_block,omitempty"`
	Quota
	// ObjectLock is set if the bucket has object lock.
	ObjectLock bool `json:"object_lock,omitempty"`
	// DefaultRetention applies to new versions that are written without a retention. It is absent if there is none.
	DefaultRetention Retention `json:"default_retention,omitzero"`
	// MaxRetentionDays is the bucket's own maximum retention; absent if only the cluster's applies.
	MaxRetentionDays int `json:"max_retention_days,omitempty"`
	// Replication is the bucket's replication target. It is absent if replication is disabled.
	Replication *ReplicationTarget `json:"replication,omitempty"`
	// ReadThrough is the source of an import, from which missing objects are read.
	ReadThrough *ImportSource `json:"read_through,omitempty"`
	// Website is absent unless static website hosting is enabled.
	Website *Website `json:"website,omitempty"`
	// Notifications lists the bucket's webhooks. Private ones appear without their URL, which may be a secret.
	Notifications []NotificationDestination `json:"notifications,omitempty"`
	Tags          map[string]string         `json:"tags,omitempty"`
	// BlockSSEC is set if uploads with customer-provided keys are rejected.
	BlockSSEC bool `json:"block_ssec,omitempty"`
	// Usage is absent in bucket lists, and when it is unknown. In the latter case UsageError gives the
	// reason.
	Usage      *Usage `json:"usage,omitempty"`
	UsageError string `json:"usage_error,omitempty"`
}

// SetPolicyRequest is a request to set a bucket policy. An empty policy removes the current one.
type SetPolicyRequest struct {
	Policy json.RawMessage `json:"policy,omitempty"`
}

// SetACLsRequest is a request to enable or disable the ACLs of a bucket and its objects.
type SetACLsRequest struct {
	Enabled bool `json:"enabled"`
	// PublicList sets the bucket's own ACL to public-read or private. If it is absent, the ACL is kept.
	PublicList *bool `json:"public_list,omitempty"`
}

// AccessQuery describes a hypothetical S3 request to evaluate against a bucket's grants, policy and ACLs.
type AccessQuery struct {
	Key    string `json:"key,omitempty"` // also user/NAME or role/NAME; empty for an anonymous request
	Action string `json:"action"`        // for example s3:GetObject
	Object string `json:"object,omitempty"`
	From   string `json:"from,omitempty"` // client IP address
	TLS    bool   `json:"tls,omitempty"`
	Prefix string `json:"prefix,omitempty"` // prefix parameter of a listing
	// SessionPolicy is the JSON text of the policy of temporary credentials.
	SessionPolicy string `json:"session_policy,omitempty"`
}

// AccessDecision reports whether a request is allowed, and which rule decided it.
type AccessDecision struct {
	Allowed bool   `json:"allowed"`
	Rule    string `json:"rule"`
	// Warning describes how a denied request could still succeed. It is empty if no such way is known.
	Warning string `json:"warning,omitempty"`
}

// SetConsistencyRequest is a request to set the default consistency level of a bucket.
type SetConsistencyRequest struct {
	Level string `json:"level"` // read-after-write, monotonic or eventual
}

// CORS holds a bucket's CORS rules, in the JSON format of the AWS CLI.
type CORS struct {
	Rules cors.Rules `json:"CORSRules,omitempty"`
}

// Grant holds the permissions of an access key on a bucket. In allow and deny requests, it holds the
// permissions to add or revoke.
type Grant struct {
	Key   string `json:"key"` // access key ID; a request may give its name instead
	Read  bool   `json:"read"`
	Write bool   `json:"write"`
	Owner bool   `json:"owner"`
	// Prefix limits the read and write permissions to the keys that start with it.
	Prefix string `json:"prefix,omitempty"`
	// KeyName is the name of the access key. It is set only in responses.
	KeyName string `json:"key_name,omitempty"`
}

// CreateBucketRequest is a request to create a bucket.
type CreateBucketRequest struct {
	Name string `json:"name"`
	// Owner is the ID or name of the owning access key. It may be empty if exactly one key exists.
	Owner string `json:"owner,omitempty"`
}

// Key is an access key.
type Key struct {
	ID            string    `json:"id"`
	Secret        string    `json:"secret,omitempty"`
	Name          string    `json:"name,omitempty"`
	CreateBuckets bool      `json:"create_buckets"`
	Created       time.Time `json:"created"`
	Expires       time.Time `json:"expires,omitzero"` // absent if it never expires
	// FormerSecretUntil is when the secret replaced by the last rotation expires. It is absent if no previous
	// secret is valid.
	FormerSecretUntil time.Time `json:"former_secret_until,omitzero"`
	Buckets           []string  `json:"buckets,omitempty"` // buckets on which the key has a grant
	// QuotaBytes limits the total size of the buckets that the key owns. 0 means no limit.
	QuotaBytes int64 `json:"quota_bytes,omitempty"`
	// EnableObjectLock allows the key to enable object lock on a bucket.
	EnableObjectLock bool `json:"enable_object_lock,omitempty"`
	// SetDates allows the key to set the modification dates of new objects.
	SetDates bool `json:"set_dates,omitempty"`
	// User is the name of the user that the key acts as.
	User string `json:"user,omitempty"`
	// Limit is the JSON text of a policy that narrows the user's rights for this key.
	Limit    string `json:"limit,omitempty"`
	Disabled bool   `json:"disabled,omitempty"`
}

// RotateKeyRequest is a request to replace the secret of an access key.
type RotateKeyRequest struct {
	// OverlapSeconds is how long the current secret stays valid.
	OverlapSeconds int64 `json:"overlap_seconds"`
}

// CreateKeyRequest is a request to create or import an access key. ID and Secret are set only for an import.
type CreateKeyRequest struct {
	ID            string `json:"id,omitempty"`
	Secret        string `json:"secret,omitempty"`
	Name          string `json:"name,omitempty"`
	CreateBuckets bool   `json:"create_buckets,omitempty"`
	ValidSeconds  int64  `json:"valid_seconds,omitempty"` // 0 means no expiry
	// EnableObjectLock allows the key to enable object lock on a bucket.
	EnableObjectLock bool `json:"enable_object_lock,omitempty"`
	// SetDates allows the key to set the modification dates of new objects.
	SetDates bool `json:"set_dates,omitempty"`
	// User is the name of a user that the key acts as. Such a key has no permissions of its own.
	User string `json:"user,omitempty"`
	// Limit is the JSON text of a policy that narrows the user's rights for this key.
	Limit string `json:"limit,omitempty"`
	// Disabled creates the key in the disabled state.
	Disabled bool `json:"disabled,omitempty"`
}

// Params are the parameters of a layout.
type Params struct {
	Replicas int `json:"replicas"`
	MinZones int `json:"min_zones"` // 0 means as many zones as exist
	// MinRegions is the minimum number of regions, where a region is the part of a zone name before the
	// slash. 0 means no constraint.
	MinRegions int `json:"min_regions,omitempty"`
	Partitions int `json:"partitions"`
	// Tolerance is the fraction of capacity that may stay unused in order to move less data, in
	// ten-thousandths.
	Tolerance int `json:"tolerance"`
	// Code is the erasure code, such as "2+1": the numbers of data and parity fragments, which add up to Replicas.
	// It is absent if there is none.
	Code string `json:"code,omitempty"`
}

// Layout is the live layout, with the staged changes.
type Layout struct {
	Version uint64       `json:"version"` // 0 before the first layout
	Params               // live parameters, or the requested ones before the first layout
	Usable  uint64       `json:"usable_bytes"`
	Roles   []Role       `json:"roles"`  // roles in the live version
	Staged  []RoleChange `json:"staged"` // role changes staged for the next version
	// UsableCoded is the usable capacity if all data is erasure-coded. It is absent without a code.
	UsableCoded uint64 `json:"usable_coded_bytes,omitempty"`
	// StagedParams are the parameters of the next version, if they differ.
	StagedParams *Params `json:"staged_params,omitempty"`
	Missing      string  `json:"missing,omitempty"`
	// Warnings lists the staged capacities that are far above the size of the node's disks.
	Warnings []plan.Notice `json:"warnings,omitempty"`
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

// RoleChange is a change to one node's role between two layout versions.
type RoleChange struct {
	Node string `json:"node"`
	Name string `json:"name,omitempty"`
	From *Role  `json:"from,omitempty"` // absent if the node had no role
	To   *Role  `json:"to,omitempty"`   // absent if the role is removed
}

// AssignRoleRequest is a request to stage a role for a node.
type AssignRoleRequest struct {
	// Node is a node ID, a unique ID prefix of at least 4 characters, or a node name.
	Node string   `json:"node"`
	Zone string   `json:"zone,omitempty"` // if empty, the node keeps its zone
	Tags []string `json:"tags,omitempty"`
	// Capacity is in bytes. It must be 0 for a gateway; otherwise 0 keeps the node's current capacity.
	Capacity uint64 `json:"capacity_bytes,omitempty"`
	Gateway  bool   `json:"gateway,omitempty"`
}

// StageParamsRequest is a request to stage layout parameters. Absent parameters stay unchanged.
type StageParamsRequest struct {
	Replicas   *int `json:"replicas,omitempty"`
	MinZones   *int `json:"min_zones,omitempty"`
	MinRegions *int `json:"min_regions,omitempty"`
	Partitions *int `json:"partitions,omitempty"`
	Tolerance  *int `json:"tolerance,omitempty"` // ten-thousandths
	// Code is an erasure code such as "2+1", which also sets the number of replicas, or "none" to remove the code.
	Code *string `json:"code,omitempty"`
}

// RetireRequest is a request to stage the removal of a node's role.
type RetireRequest struct {
	// Node identifies the node as in AssignRoleRequest.
	Node string `json:"node"`
}

// RevertRequest is a request to stage the roles and parameters of an earlier layout version.
type RevertRequest struct {
	// To is the version number. 0 means the live version, which discards all staged changes.
	To uint64 `json:"to,omitempty"`
}

// LayoutHistoryEntry describes one version in the layout history.
type LayoutHistoryEntry struct {
	Version uint64    `json:"version"`
	Hash    string    `json:"hash"`
	Made    time.Time `json:"made"`
	Live    bool      `json:"live"`
	Params
	Changes []RoleChange `json:"changes"` // role changes since the previous version
	Usable  uint64       `json:"usable_bytes"`
	Moves   int          `json:"moves"` // moved replicas; all replicas in the first version
}

// ApplyRequest is a request to apply the staged changes as a new layout version.
type ApplyRequest struct {
	// Version is the expected number of the new version. 0 accepts any.
	Version uint64 `json:"version,omitempty"`
	Confirmation
}

// Confirmation acknowledges the planner's warnings about a layout.
type Confirmation struct {
	Confirm []string `json:"confirm,omitempty"` // codes of the confirmed warnings
	Yes     bool     `json:"yes,omitempty"`     // confirms all warnings
}

// Plan is the planner's report on the next layout version.
type Plan struct {
	plan.Report
	// Unchanged is set if no changes are staged.
	Unchanged bool `json:"unchanged,omitempty"`
}

// RebalanceRequest is a request to redistribute partitions more evenly.
type RebalanceRequest struct {
	// Budget limits the bytes to move, counting every partition as filled to capacity.
	Budget uint64 `json:"budget_bytes"`
	// DryRun returns the report without applying the layout.
	DryRun bool `json:"dry_run,omitempty"`
	ApplyRequest
}

// RebalanceResult is the response to a RebalanceRequest.
type RebalanceResult struct {
	ApplyResult              // Unchanged means that no move would improve the layout
	Report      *plan.Report `json:"report"`
}

// PurchaseRequest asks for the cheapest additional capacity that reaches a target usable size.
type PurchaseRequest struct {
	Target uint64 `json:"target_bytes"`
	// Prices holds the price per terabyte of capacity in each zone. No capacity is bought in zones without a
	// price.
	Prices map[string]float64 `json:"prices"`
	// NodeMax limits the capacity of an enlarged node. 0 means no limit.
	NodeMax uint64 `json:"node_max_bytes,omitempty"`
	// NewNodes limits the number of nodes to add in each zone. It may name new zones.
	NewNodes map[string]int `json:"new_nodes,omitempty"`
	// Unit is the smallest capacity that can be bought. 0 means one gigabyte.
	Unit uint64 `json:"unit_bytes,omitempty"`
	// Staged starts from the staged layout instead of the live one.
	Staged bool `json:"staged,omitempty"`
}

// LayoutExplanation explains the live layout, or the staged one if no layout has been applied yet.
type LayoutExplanation struct {
	Text string `json:"text"`
	plan.Report
}

// SimulateRequest asks for the layout that would result from hypothetical changes.
type SimulateRequest struct {
	// Staged starts from the staged layout instead of the live one.
	Staged bool               `json:"staged,omitempty"`
	Remove []string           `json:"remove,omitempty"` // nodes, identified as in AssignRoleRequest
	Add    []HypotheticalNode `json:"add,omitempty"`
	Resize []ResizedNode      `json:"resize,omitempty"`
	StageParamsRequest
	// Bandwidth is the bandwidth of each node in bytes per second, or 0 if unknown.
	Bandwidth uint64 `json:"bandwidth,omitempty"`
}

// HypotheticalNode is a node to add in a layout simulation.
type HypotheticalNode struct {
	Name     string `json:"name"`
	Zone     string `json:"zone"`
	Capacity uint64 `json:"capacity_bytes"` // 0 for a gateway
}

// ResizedNode gives a node a different capacity in a layout simulation.
type ResizedNode struct {
	Node     string `json:"node"` // identified as in AssignRoleRequest
	Capacity uint64 `json:"capacity_bytes"`
}

// LayoutSimulation is the result of a layout simulation. It can be the starting point of another simulation.
type LayoutSimulation struct {
	Usable        uint64 `json:"usable"`         // capacity after replication, in bytes
	Bound         uint64 `json:"bound"`          // upper bound on Usable for any assignment, rounded down
	PartitionSize uint64 `json:"partition_size"` // bytes
	// Limiting names the nodes or zones that limit Usable.
	Limiting []string `json:"limiting"`
	// Prices maps each node name to its shadow price: the increase in Bound per additional byte on that node.
	Prices map[string]float64 `json:"prices"`
	// Moves counts the replicas that move to another node. It is 0 if there is no previous layout.
	Moves   int    `json:"moves"`
	Version uint64 `json:"version"`
	// Split is the number of times that the partition count was doubled since the partitions were assigned to
	// nodes.
	Split uint8 `json:"split,omitempty"`
	Params
	Nodes []SimulatedNode `json:"nodes"`
	// Table lists the node names of each partition's replicas.
	Table  [][]string   `json:"table"`
	Report *plan.Report `json:"report,omitempty"`
}

// SimulatedNode describes a node in a LayoutSimulation.
type SimulatedNode struct {
	Name       string `json:"name"`
	Zone       string `json:"zone"`
	Capacity   uint64 `json:"capacity"` // bytes
	Partitions int    `json:"partitions"`
}

// ApplyResult is the response to an ApplyRequest.
type ApplyResult struct {
	Version uint64 `json:"version"`
	// Unchanged is set if no changes were staged, so that Version was already live.
	Unchanged bool `json:"unchanged,omitempty"`
}

// Token is a bearer token for the admin API.
type Token struct {
	Name    string    `json:"name"`
	Scope   string    `json:"scope"` // metrics, read, keys or admin
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires,omitzero"` // absent if it never expires
	Secret  string    `json:"secret,omitempty"` // set only in the response that creates the token
}

// CreateTokenRequest is a request to create an admin token.
type CreateTokenRequest struct {
	Name         string `json:"name"`
	Scope        string `json:"scope"`                   // metrics, read, keys or admin
	ValidSeconds int64  `json:"valid_seconds,omitempty"` // 0 means no expiry
}

// JoinToken is a single-use token that lets a new node join the cluster.
type JoinToken struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
	Address string    `json:"address"` // address that the new node must be able to reach
}

// InitRequest is a request to create a new cluster on the responding node.
type InitRequest struct {
	Params // zero values select the defaults
	InitialRole
}

// JoinRequest is a request to make the responding node join an existing cluster.
type JoinRequest struct {
	Token string `json:"token"`
	InitialRole
}

// InitialRole is the role that a node proposes for itself when it creates or joins a cluster.
type InitialRole struct {
	// Zone is the node's failure domain. If empty, the configured zone is used.
	Zone string `json:"zone,omitempty"`
	// Capacity is in bytes. If 0, the configured capacity or the disk's size is used.
	Capacity uint64 `json:"capacity_bytes,omitempty"`
	// Gateway makes the node serve requests without storing data.
	Gateway bool `json:"gateway,omitempty"`
	// Confirm lists the codes of the confirmed warnings. A capacity far above the size of the node's disks needs
	// capacity_above_disks. A new cluster with an erasure code may need no_spare_fragment or
	// zone_loss_destroys_data.
	Confirm []string `json:"confirm,omitempty"`
}

// EmptyResponse is the response of operations that return no data.
type EmptyResponse struct{}

// Error is the response body of a failed request.
type Error struct {
	Status  int    `json:"-"`
	Code    string `json:"code"`           // stable identifier for programs, such as no_such_bucket
	Message string `json:"message"`        // description for people
	Hint    string `json:"hint,omitempty"` // remedy, if one is known
	// Notices holds the planner's reasons for rejecting a layout.
	Notices []plan.Notice `json:"notices,omitempty"`
}

// Error returns the message, followed by the hint on a new line.
func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Message
	}
	return e.Message + "\n" + e.Hint
}

package cli

import (
	"granary/prod/config"
)

// commandGrammar defines the commands and flags for kong. A topic tag starts a new section of granary --help.
type commandGrammar struct {
	globalFlags

	Server  serverCmd  `cmd:"" topic:"Getting started" help:"Run a node, or a development store with --dev."`
	Env     envCmd     `cmd:"" help:"Print the environment variables for an S3 client."`
	Init    initCmd    `cmd:"" help:"Create a cluster with this machine as its first node."`
	Join    joinCmd    `cmd:"" help:"Add this machine to an existing cluster."`
	Console consoleCmd `cmd:"" help:"Print a one-time sign-in link for the web console."`

	Bucket     bucketCmd     `cmd:"" topic:"Buckets and data" help:"Manage buckets, their permissions and settings."`
	Object     objectCmd     `cmd:"" help:"List, restore and undelete object versions."`
	ObjectLock objectLockCmd `cmd:"" help:"Manage object lock limits and delayed admin requests."`
	Website    websiteCmd    `cmd:"" help:"Host static websites."`
	Webhook    webhookCmd    `cmd:"" help:"Manage the webhooks that S3 clients can send events to."`
	Import     importCmd     `cmd:"" help:"Import buckets from another S3 store or a directory."`
	K2V        k2vCmd        `cmd:"" name:"k2v" help:"Read and write items in the K2V key-value store."`
	Mail       mailCmd       `cmd:"" help:"Manage mail users and their mailboxes."`

	Key      keyCmd            `cmd:"" topic:"Access control" help:"Manage S3 access keys."`
	User     userCmd           `cmd:"" help:"Manage users."`
	Group    groupCmd          `cmd:"" help:"Manage groups of users, roles and access keys."`
	Place    placeCmd          `cmd:"" help:"Give a user or group a bucket with a quota."`
	Role     roleCmd           `cmd:"" help:"Manage roles, which CI jobs and pods assume."`
	Policy   identityPolicyCmd `cmd:"" help:"Manage the policies of users, groups, roles and keys."`
	Trust    trustCmd          `cmd:"" help:"Choose who signs in, joins a group or assumes a role."`
	Provider providerCmd       `cmd:"" help:"Manage the OpenID providers for sign-in and roles."`
	Share    shareCmd          `cmd:"" help:"Share a folder by link, to read or to upload."`
	Token    adminTokenCmd     `cmd:"" help:"Manage admin API tokens."`
	Access   accessCmd         `cmd:"" help:"Explain why a request is allowed or denied."`
	Apply    applyManifestCmd  `cmd:"" help:"Apply keys, buckets and settings from a TOML file."`

	Node    nodeCmd    `cmd:"" topic:"Cluster" help:"Invite, list, restart and remove nodes."`
	Layout  layoutCmd  `cmd:"" help:"Plan and change the placement of data on nodes."`
	Upgrade upgradeCmd `cmd:"" help:"Finish a rolling upgrade."`
	Clock   clockCmd   `cmd:"" help:"Confirm the date after a clock jump or a long downtime."`
	Config  configCmd  `cmd:"" help:"Check and show the configuration."`

	Status         statusCmd         `cmd:"" topic:"Monitoring" help:"Show the health of this node and its cluster."`
	Alert          alertCmd          `cmd:"" help:"Send a message when a warning appears or clears."`
	Usage          spaceUsageCmd     `cmd:"" help:"Show space usage by zone, node, bucket and key."`
	Traffic        trafficCmd        `cmd:"" help:"Show this node's requests per minute for the last hour."`
	Trace          traceCmd          `cmd:"" help:"Show the cluster's requests live, and where they spend their time."`
	DeniedRequests deniedRequestsCmd `cmd:"" help:"List the latest requests that this node denied."`
	Job            jobCmd            `cmd:"" help:"List, pause and throttle background jobs."`

	Verify   verifyCmd       `cmd:"" topic:"Integrity and recovery" help:"Read objects and compare their replicas."`
	Scrub    scrubCmd        `cmd:"" help:"Find and repair corrupt data on this node."`
	Check    checkDataDirCmd `cmd:"" help:"Check a stopped node's data directory for corruption."`
	Block    blockCmd        `cmd:"" help:"List lost blocks and mark them as lost."`
	Disk     diskCmd         `cmd:"" help:"Replace a block disk, or repair its identity."`
	Lost     lostCmd         `cmd:"" help:"List data that is lost for good, and clean up after it."`
	GC       gcCmd           `cmd:"" help:"Free the space of overwritten and deleted data early."`
	Backup   backupCmd       `cmd:"" help:"Back up keys, bucket settings and the layout to a file."`
	Snapshot snapshotCmd     `cmd:"" help:"Take, list and restore snapshots of a node's metadata."`
	Salvage  salvageCmd      `cmd:"" help:"Write the objects on stopped nodes' disks as ordinary files."`

	Help     helpCmd          `cmd:"" topic:"Other" help:"Show help for a command."`
	Version  versionCmd       `cmd:"" help:"Print the version (also: granary --version)."`
	OpenAPI  openAPICmd       `cmd:"" name:"openapi" help:"Print the OpenAPI document of the admin API."`
	Complete shellCompleteCmd `cmd:"" hidden:"" help:"List shell completions."`
}

type bucketCmd struct {
	List        bucketListCmd        `cmd:"" help:"List buckets."`
	Create      bucketCreateCmd      `cmd:"" help:"Create a bucket."`
	Delete      bucketDeleteCmd      `cmd:"" help:"Delete an empty bucket."`
	Info        bucketInfoCmd        `cmd:"" help:"Show a bucket's settings, usage and permissions."`
	Allow       bucketAllowCmd       `cmd:"" help:"Grant an access key permissions on a bucket."`
	Deny        bucketDenyCmd        `cmd:"" help:"Revoke an access key's permissions on a bucket."`
	Public      bucketPublicCmd      `cmd:"" help:"Allow anonymous reads of a bucket or prefix."`
	Private     bucketPrivateCmd     `cmd:"" help:"Revoke public access to a bucket or prefix."`
	BlockPublic bucketBlockPublicCmd `cmd:"" help:"Show or set Block Public Access."`
	ACLs        bucketACLsCmd        `cmd:"" name:"acls" help:"Enable or disable public-read ACLs in a bucket."`
	Policy      bucketPolicyCmd      `cmd:"" help:"Show or set the bucket policy."`
	Consistency bucketConsistencyCmd `cmd:"" help:"Set a bucket's read consistency level."`
	Versioning  bucketVersioningCmd  `cmd:"" help:"Show, enable or suspend versioning."`
	Lock        bucketLockCmd        `cmd:"" help:"Show or enable object lock, and set the default retention."`
	Lifecycle   bucketLifecycleCmd   `cmd:"" help:"Show or change the rules that expire or transition objects."`
	Website     bucketWebsiteCmd     `cmd:"" help:"Show, enable or disable static website hosting."`
	Tags        bucketTagsCmd        `cmd:"" help:"Show, set or remove a bucket's tags."`
	Encryption  bucketEncryptionCmd  `cmd:"" help:"Show or set whether SSE-C uploads are accepted."`
	CORS        bucketCORSCmd        `cmd:"" name:"cors" help:"Show or set a bucket's CORS rules."`
	Quota       bucketQuotaCmd       `cmd:"" help:"Show or set a bucket's size and object quota."`
	Notify      bucketNotifyCmd      `cmd:"" help:"Show or configure event notifications."`
	Replicate   bucketReplicateCmd   `cmd:"" help:"Show or set up replication to another S3 store."`
	ReadThrough bucketReadThroughCmd `cmd:"" help:"Show or disable read-through to an import source."`

	StorageClass bucketClassCmd        `cmd:"" help:"Show or set the storage class of new objects."`
	OfflineReads bucketOfflineReadsCmd `cmd:"" help:"Show or set whether a node that is cut off serves reads."`
}

type objectCmd struct {
	History  objectHistoryCmd  `cmd:"" help:"List the versions of an object."`
	Restore  objectRestoreCmd  `cmd:"" help:"Restore objects to their state at a point in time."`
	Undelete objectUndeleteCmd `cmd:"" help:"Bring back deleted objects, or a deleted folder."`
}

type webhookCmd struct {
	List   webhookListCmd   `cmd:"" help:"List the shared webhooks and their ARNs."`
	Set    webhookSetCmd    `cmd:"" help:"Create or change a shared webhook, and print its ARN and secret."`
	Delete webhookDeleteCmd `cmd:"" help:"Delete a shared webhook."`
}

type websiteCmd struct {
	Publish websitePublishCmd `cmd:"" help:"Upload a directory and serve it as a static website."`
}

type keyCmd struct {
	List   keyListCmd   `cmd:"" help:"List access keys."`
	Create keyCreateCmd `cmd:"" help:"Create an access key and print its secret."`
	Import keyImportCmd `cmd:"" help:"Import an access key, reading its secret from standard input."`
	Rotate keyRotateCmd `cmd:"" help:"Replace an access key's secret, with an overlap period."`
	Delete keyDeleteCmd `cmd:"" help:"Revoke an access key and its permissions."`
	Info   keyInfoCmd   `cmd:"" help:"Show an access key and its buckets."`
	Quota  keyQuotaCmd  `cmd:"" help:"Limit the total size of the buckets that an access key owns."`
}

type adminTokenCmd struct {
	List   tokenListCmd   `cmd:"" help:"List admin API tokens."`
	Create tokenCreateCmd `cmd:"" help:"Create an admin API token and print it."`
	Delete tokenDeleteCmd `cmd:"" help:"Revoke an admin API token."`
}

type accessCmd struct {
	Explain     accessExplainCmd `cmd:"" help:"Show whether a request would be allowed, and by which rule."`
	EndSessions endSessionsCmd   `cmd:"" help:"Sign out all users and roles, and replace all share links."`
}

type nodeCmd struct {
	List       nodeListCmd       `cmd:"" help:"List the nodes of the cluster."`
	Invite     nodeInviteCmd     `cmd:"" help:"Issue a one-time join token for a new node."`
	Remove     nodeRemoveCmd     `cmd:"" help:"Permanently remove a node from the cluster."`
	OKToStop   nodeOKToStopCmd   `cmd:"" help:"Check whether a node or zone can be stopped safely."`
	Restart    nodeRestartCmd    `cmd:"" help:"Safely restart this node, or all nodes in turn."`
	Connect    nodeConnectCmd    `cmd:"" help:"Give this node the new address of another node."`
	Reset      nodeResetCmd      `cmd:"" help:"Give a stopped node empty metadata, and keep its blocks."`
	AcceptLoss nodeAcceptLossCmd `cmd:"" help:"Declare a node's data permanently lost."`

	MergeReplicas nodeMergeReplicasCmd `cmd:"" help:"Merge the replicas after most nodes were rolled back."`
	ConfirmMerge  nodeConfirmMergeCmd  `cmd:"" help:"Resume lifecycle rules and replication after a merge."`
}

type layoutCmd struct {
	Show         layoutShowCmd      `cmd:"" help:"Show node roles and staged changes."`
	Assign       layoutAssignCmd    `cmd:"" help:"Stage a node's role: zone, capacity and tags."`
	Remove       layoutRemoveCmd    `cmd:"" help:"Stage the removal of a node's role."`
	Params       layoutParamsCmd    `cmd:"" help:"Stage replicas, zones, partitions or tolerance."`
	Plan         layoutPlanCmd      `cmd:"" help:"Preview the effect of the staged changes."`
	Apply        layoutApplyCmd     `cmd:"" help:"Apply the staged changes as a new layout version."`
	Revert       layoutRevertCmd    `cmd:"" help:"Discard staged changes, or stage an earlier version."`
	History      layoutHistoryCmd   `cmd:"" help:"List layout versions and their changes."`
	Explain      layoutExplainCmd   `cmd:"" help:"Explain the limit on usable capacity or a node's share."`
	Simulate     layoutSimulateCmd  `cmd:"" help:"Compute a hypothetical layout without applying it."`
	CapacityPlan layoutCapacityCmd  `cmd:"" help:"Find the cheapest way to reach a usable capacity."`
	Rebalance    layoutRebalanceCmd `cmd:"" help:"Spread data more evenly, within a transfer budget."`
}

type upgradeCmd struct {
	Finish upgradeFinishCmd `cmd:"" help:"Enable new features once all nodes are upgraded (irreversible)."`
}

type clockCmd struct {
	Confirm clockConfirmCmd `cmd:"" help:"Confirm today's date, and expire the data that is due by it."`
}

type configCmd struct {
	Check   configCheckCmd           `cmd:"" help:"Validate the configuration and report all errors."`
	Show    configShowCmd            `cmd:"" help:"Show every setting with its value and origin."`
	Example configExampleCmd         `cmd:"" help:"Print an annotated example configuration file."`
	Keygen  generateEncryptionKeyCmd `cmd:"" help:"Generate a key for encryption at rest (encryption.key_file)."`
}

type jobCmd struct {
	List     jobListCmd     `cmd:"" help:"List this node's background jobs and their progress."`
	Pause    jobPauseCmd    `cmd:"" help:"Pause a job until it is resumed or the node restarts."`
	Resume   jobResumeCmd   `cmd:"" help:"Resume a paused job."`
	Throttle jobThrottleCmd `cmd:"" help:"Limit a job's throughput in bytes per second."`
}

type scrubCmd struct {
	Start  scrubStartCmd  `cmd:"" help:"Check every block and row on this node and repair corruption."`
	Status scrubStatusCmd `cmd:"" help:"Show scrub results for each disk."`
}

type snapshotCmd struct {
	Create  snapshotCreateCmd  `cmd:"" help:"Take a snapshot of this node's metadata now."`
	List    snapshotListCmd    `cmd:"" help:"List this node's metadata snapshots."`
	Restore snapshotRestoreCmd `cmd:"" help:"Restore a stopped node's metadata from a snapshot."`
	Release snapshotReleaseCmd `cmd:"" help:"Stop keeping old snapshots and unreferenced blocks for recovery."`
}

type diskCmd struct {
	Adopt diskAdoptCmd `cmd:"" help:"Make a configured directory a block disk of this stopped node."`
}

type lostCmd struct {
	List    lostListCmd    `cmd:"" help:"List all objects, K2V items and records that cannot be read."`
	Discard lostDiscardCmd `cmd:"" help:"Give up the rows of this node that no replica can read."`
}

type blockCmd struct {
	Lost     listLostBlocksCmd `cmd:"" help:"List blocks with no reachable replica, and their objects."`
	MarkLost blockMarkLostCmd  `cmd:"" help:"Mark blocks that no node holds as lost."`
}

// globalFlags are the flags that every command accepts.
type globalFlags struct {
	Data   string `short:"d" placeholder:"DIR" help:"Data directory (default: ./granary-data)."`
	Config string `short:"c" name:"config" placeholder:"FILE" help:"Configuration file (default: DIR/granary.toml)."`
	JSON   bool   `name:"json" help:"Print output as JSON."`
	Admin  string `placeholder:"URL" help:"Admin API URL; set the token in GRANARY_ADMIN_TOKEN."`
}

// configFlags are the flags that override configuration keys.
type configFlags struct {
	Name        *string  `placeholder:"NAME" help:"Display name of the node."`
	Zone        *string  `placeholder:"ZONE" help:"Failure domain of this node, such as a site or a rack."`
	Capacity    *string  `placeholder:"SIZE" help:"Storage capacity, such as 500G or 1.5T (default: disk size)."`
	Advertise   *string  `placeholder:"HOST[:PORT]" help:"Address at which other nodes reach this node."`
	PeersListen *string  `placeholder:"ADDR" help:"Listen address for traffic between nodes."`
	S3Listen    *string  `name:"s3-listen" placeholder:"ADDR" help:"S3 address (default: 127.0.0.1:3900)."`
	AllowHTTP   bool     `name:"allow-http" help:"Allow remote clients to connect without TLS."`
	AdminListen *string  `placeholder:"ADDR" help:"TCP listen address of the admin API (default: none)."`
	Region      *string  `placeholder:"REGION" help:"S3 region for request signatures (default: us-east-1)."`
	LogLevel    *string  `placeholder:"LEVEL" help:"Log level: debug, info, warn or error (default: info)."`
	Set         []string `sep:"none" placeholder:"KEY=VALUE" help:"Override any configuration key."`
}

// overrides returns a configuration setting for each flag that was set.
func (s configFlags) overrides() ([]config.FlagSetting, error) {
	var list []config.FlagSetting
	for _, f := range []struct {
		key, flag string
		value     *string
	}{
		{"node.name", "--name", s.Name}, {"node.zone", "--zone", s.Zone},
		{"node.capacity", "--capacity", s.Capacity},
		{"peers.advertise", "--advertise", s.Advertise}, {"peers.listen", "--peers-listen", s.PeersListen},
		{"s3.listen", "--s3-listen", s.S3Listen}, {"admin.listen", "--admin-listen", s.AdminListen},
		{"s3.region", "--region", s.Region}, {"log.level", "--log-level", s.LogLevel},
	} {
		if f.value != nil {
			list = append(list, config.FlagSetting{Key: f.key, Value: *f.value, Flag: f.flag})
		}
	}
	if s.AllowHTTP {
		list = append(list, config.FlagSetting{Key: "s3.allow_http", Value: "true", Flag: "--allow-http"})
	}
	sets, err := parseSetFlags(s.Set)
	return append(list, sets...), err
}

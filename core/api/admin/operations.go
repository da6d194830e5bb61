package admin

import (
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/contentapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/mailapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/api/admin/trashapi"
)

// This file is the description of the admin API. The router, the Go client and the OpenAPI document are all
// derived from it. In the document, the name of a variable is the operation's ID, its doc comment is the summary
// and description, and the comment of its group is the tag. The handler's signature gives the input and output,
// and its receiver selects the subject that serves the operation. ForMembers exposes an operation on the listener
// for members, which may face the Internet.

// Cluster: creating, joining, inspecting and upgrading a cluster.
var (
	// GetStatus returns the state of the responding node and its cluster, with warnings.
	GetStatus = route.JSON(route.ScopeRead, "GET /v1/status", (*statusapi.Handler).GetStatus)
	// AcknowledgeWarning accepts the present warnings of a kind that is about a deliberate choice. They become notes
	// on every node, until their cause changes.
	AcknowledgeWarning = route.Resource(route.ScopeAdmin, "PUT /v1/warnings/{kind}/acknowledgement",
		(*statusapi.Handler).AcknowledgeWarning)
	// UnacknowledgeWarning withdraws the acknowledgements of a kind of warning.
	UnacknowledgeWarning = route.Resource(route.ScopeAdmin, "DELETE /v1/warnings/{kind}/acknowledgement",
		(*statusapi.Handler).UnacknowledgeWarning)
	// GetUsage reports the space used by nodes, zones, buckets and access keys.
	GetUsage = route.JSON(route.ScopeRead, "GET /v1/usage", (*statusapi.Handler).GetUsage)
	// InitCluster creates a cluster with the responding node as its first member.
	InitCluster = route.JSON(route.ScopeAdmin, "POST /v1/init", (*clusterapi.Handler).InitCluster)
	// JoinCluster makes the responding node a member of the cluster that issued a join token.
	JoinCluster = route.JSON(route.ScopeAdmin, "POST /v1/join", (*clusterapi.Handler).JoinCluster)
	// ConfirmDate confirms the date after a jump of the clocks or a long downtime, so that expiration catches up.
	ConfirmDate = route.JSON(route.ScopeAdmin, "POST /v1/clock/confirm", (*clusterapi.Handler).ConfirmDate)
	// FinishUpgrade raises the feature level to the highest that all nodes support.
	FinishUpgrade = route.JSON(route.ScopeAdmin, "POST /v1/upgrade/finish", (*clusterapi.Handler).FinishUpgrade)
	// CreateBackup returns the cluster's configuration, including secrets.
	CreateBackup = route.JSON(route.ScopeAdmin, "GET /v1/backup", (*backupapi.Handler).CreateBackup)
	// RestoreBackupEntry restores one entry of a backup in a cluster that is being restored.
	RestoreBackupEntry = route.JSON(route.ScopeAdmin, "POST /v1/backup/restore",
		(*backupapi.Handler).RestoreBackupEntry)
	// FinishRestore opens a cluster that was created from a backup to its clients.
	FinishRestore = route.JSON(route.ScopeAdmin, "POST /v1/backup/finish", (*backupapi.Handler).FinishRestore)
	// InspectRestoreTarget reports the risks of restoring objects into a bucket.
	InspectRestoreTarget = route.JSON(route.ScopeAdmin, "POST /v1/backup/inspect",
		(*backupapi.Handler).InspectRestoreTarget)
	// RecreateBucket creates a deleted bucket from a backup, without granting access.
	RecreateBucket = route.JSON(route.ScopeAdmin, "POST /v1/backup/recreate", (*backupapi.Handler).RecreateBucket)
	// RecordBackupRun records the start or the result of a backup.
	RecordBackupRun = route.JSON(route.ScopeAdmin, "POST /v1/backup/runs", (*backupapi.Handler).RecordBackupRun)
	// ListBackupDestinations lists the last complete backup to each destination.
	ListBackupDestinations = route.JSON(route.ScopeRead, "GET /v1/backup/runs",
		(*backupapi.Handler).ListBackupDestinations)
	// ForgetBackupDestination ends the warnings about a retired destination.
	ForgetBackupDestination = route.JSON(route.ScopeAdmin, "POST /v1/backup/forget",
		(*backupapi.Handler).ForgetBackupDestination)
	// RecordBackupFindings raises or ends the warnings about the state of a backup.
	RecordBackupFindings = route.JSON(route.ScopeAdmin, "POST /v1/backup/findings",
		(*backupapi.Handler).RecordBackupFindings)
	// RecordBackupJob records the outcome of a scheduled backup job.
	RecordBackupJob = route.JSON(route.ScopeAdmin, "POST /v1/backup/jobs", (*backupapi.Handler).RecordBackupJob)
	// SetBackupReminder sets whether the status warns about a cluster without a backup.
	SetBackupReminder = route.JSON(route.ScopeAdmin, "PUT /v1/backup/reminder", (*backupapi.Handler).SetBackupReminder)
	// GetBackupSource identifies the storage of the cluster, which a backup should not share.
	GetBackupSource = route.JSON(route.ScopeAdmin, "GET /v1/backup/source", (*backupapi.Handler).GetBackupSource)
)

// Nodes: adding, stopping and removing the members of a cluster.
var (
	// ListNodes lists the members of the cluster.
	ListNodes = route.JSON(route.ScopeRead, "GET /v1/nodes", (*statusapi.Handler).ListNodes)
	// GetNode returns the member with a name, an ID or a prefix of one.
	GetNode = route.Resource(route.ScopeRead, "GET /v1/nodes/{node}", (*statusapi.Handler).GetNode)
	// ListDisks lists the disks of the responding node, with their free space and state.
	ListDisks = route.JSON(route.ScopeRead, "GET /v1/disks", (*statusapi.Handler).ListDisks)
	// InviteNode issues a single-use join token.
	InviteNode = route.JSON(route.ScopeAdmin, "POST /v1/nodes", (*clusterapi.Handler).InviteNode)
	// RemoveNode removes a node that stores no data.
	RemoveNode = route.Resource(route.ScopeAdmin, "DELETE /v1/nodes/{node}", (*clusterapi.Handler).RemoveNode)
	// ScheduleRemoval makes the cluster remove a node as soon as the others have its data. It also applies the staged
	// layout without that node, after any running migration. Staging a role for the node cancels the removal.
	ScheduleRemoval = route.Resource(route.ScopeAdmin, "POST /v1/nodes/{node}/schedule-removal",
		(*layoutapi.Handler).ScheduleRemoval)
	// ScheduleRole makes the cluster apply the staged layout, which changes a node's role, after any running migration.
	ScheduleRole = route.Resource(route.ScopeAdmin, "POST /v1/nodes/{node}/schedule-role",
		(*layoutapi.Handler).ScheduleRole)
	// PlanRemoval describes how the other nodes would take over the data of a node, or why they cannot.
	PlanRemoval = route.Resource(route.ScopeRead, "GET /v1/nodes/{node}/removal-plan", (*layoutapi.Handler).PlanRemoval)
	// PlanReplacement describes how a new machine would replace a node, or why it cannot.
	PlanReplacement = route.Resource(route.ScopeRead, "GET /v1/nodes/{node}/replacement-plan",
		(*layoutapi.Handler).PlanReplacement)
	// RemoveNodeNow removes a node immediately, and treats its replicas as lost.
	RemoveNodeNow = route.Resource(route.ScopeAdmin, "POST /v1/nodes/{node}/remove-now",
		(*clusterapi.Handler).RemoveNodeNow)
	// AcceptNodeLoss marks a node as permanently lost, which excludes it from quorums.
	AcceptNodeLoss = route.Resource(route.ScopeAdmin, "POST /v1/nodes/{node}/accept-loss",
		(*clusterapi.Handler).AcceptNodeLoss)
	// ConnectNode gives the responding node the new address of a member, for when all addresses have changed.
	// Over the local socket, it also accepts the full ID of a member that joined while this node was cut off.
	ConnectNode = route.Resource(route.ScopeAdmin, "POST /v1/nodes/{node}/connect", (*clusterapi.Handler).ConnectNode)
	// MergeReplicas merges the replicas of a cluster in which too many nodes were rolled back or emptied for any of
	// them to catch up.
	MergeReplicas = route.JSON(route.ScopeAdmin, "POST /v1/merge", (*clusterapi.Handler).MergeReplicas)
	// ConfirmMerge resumes lifecycle rules and bucket replication after a merge, a restore or a declared loss.
	ConfirmMerge = route.JSON(route.ScopeAdmin, "POST /v1/merge/confirm", (*clusterapi.Handler).ConfirmMerge)
	// RestartNode restarts a node if it can stop without failing requests.
	RestartNode = route.Resource(route.ScopeAdmin, "POST /v1/nodes/{node}/restart", (*clusterapi.Handler).RestartNode)
	// CheckRestart has a node check that it would start again. It validates the node's configuration with the
	// installed program, and changes nothing.
	CheckRestart = route.Resource(route.ScopeAdmin, "POST /v1/nodes/{node}/restart-check",
		(*clusterapi.Handler).CheckRestart)
	// CheckStop reports whether a node or a zone can stop without failing requests.
	CheckStop = route.JSON(route.ScopeRead, "GET /v1/ok-to-stop", (*clusterapi.Handler).CheckStop)
	// RequestStopPermit checks whether a node or a zone can stop, and if so keeps conflicting nodes from stopping.
	RequestStopPermit = route.JSON(route.ScopeAdmin, "POST /v1/stop-permits", (*clusterapi.Handler).CheckStop)
)

// Layout: staging, planning and applying the assignment of partitions to nodes.
var (
	// GetLayout returns the live layout and the staged changes.
	GetLayout = route.JSON(route.ScopeRead, "GET /v1/layout", (*layoutapi.Handler).GetLayout)
	// GetLayoutHistory lists the most recent layout versions, oldest first.
	GetLayoutHistory = route.JSON(route.ScopeRead, "GET /v1/layout/history", (*layoutapi.Handler).GetLayoutHistory)
	// StageRole stages a zone and a capacity for a node.
	StageRole = route.JSON(route.ScopeAdmin, "POST /v1/layout/assign", (*layoutapi.Handler).StageRole)
	// StageRoleRemoval stages the removal of a node's role.
	StageRoleRemoval = route.JSON(route.ScopeAdmin, "POST /v1/layout/remove", (*layoutapi.Handler).StageRoleRemoval)
	// StageParams stages layout parameters.
	StageParams = route.JSON(route.ScopeAdmin, "POST /v1/layout/params", (*layoutapi.Handler).StageParams)
	// StageRevert discards the staged changes, or stages a return to an earlier version.
	StageRevert = route.JSON(route.ScopeAdmin, "POST /v1/layout/revert", (*layoutapi.Handler).StageRevert)
	// PlanLayout returns the plan for the staged layout without applying it.
	PlanLayout = route.JSON(route.ScopeRead, "GET /v1/layout/plan", (*layoutapi.Handler).PlanLayout)
	// ApplyLayout applies the staged changes as a new layout version. If the plan has warnings that require
	// confirmation, the request must confirm each by its code.
	ApplyLayout = route.JSON(route.ScopeAdmin, "POST /v1/layout/apply", (*layoutapi.Handler).ApplyLayout)
	// RebalanceLayout distributes partitions more evenly, moving at most a given amount of data.
	RebalanceLayout = route.JSON(route.ScopeAdmin, "POST /v1/layout/rebalance", (*layoutapi.Handler).RebalanceLayout)
	// ExplainLayout explains what limits the usable capacity.
	ExplainLayout = route.JSON(route.ScopeRead, "GET /v1/layout/explain", (*layoutapi.Handler).ExplainLayout)
	// ExplainNodeShare explains a node's share of the data.
	ExplainNodeShare = route.Resource(route.ScopeRead, "GET /v1/layout/explain/{node}",
		(*layoutapi.Handler).ExplainLayout)
	// SimulateLayout returns the layout that hypothetical changes would produce, without staging them.
	SimulateLayout = route.JSON(route.ScopeRead, "POST /v1/layout/simulate", (*layoutapi.Handler).SimulateLayout)
	// PlanCapacity computes the cheapest additional capacity that reaches a target usable size.
	PlanCapacity = route.JSON(route.ScopeRead, "POST /v1/layout/capacity-plan", (*layoutapi.Handler).PlanCapacity)
)

// Buckets: creating buckets and changing their settings.
var (
	// ListBuckets lists all buckets, without their usage.
	ListBuckets = route.JSON(route.ScopeRead, "GET /v1/buckets", (*bucketapi.Handler).ListBuckets)
	// SearchBuckets returns one page of buckets with their usage.
	SearchBuckets = route.JSON(route.ScopeRead, "GET /v1/bucket-search", (*bucketapi.Handler).SearchBuckets)
	// CreateBucket creates a bucket.
	CreateBucket = route.JSON(route.ScopeKeys, "POST /v1/buckets", (*bucketapi.Handler).CreateBucket)
	// GetBucket returns a bucket's settings, grants and usage.
	GetBucket = route.Resource(route.ScopeRead, "GET /v1/buckets/{name}",
		bucketapi.WithBucket((*bucketapi.Handler).GetBucket))
	// DeleteBucket deletes an empty bucket.
	DeleteBucket = route.Resource(route.ScopeKeys, "DELETE /v1/buckets/{name}",
		bucketapi.WithBucket((*bucketapi.Handler).DeleteBucket))
	// PlanPurge returns what a purge of a bucket would delete. It changes nothing.
	PlanPurge = route.Resource(route.ScopeAdmin, "GET /v1/buckets/{name}/purge", (*contentapi.Handler).PlanPurge)
	// PurgeBucket permanently deletes one page of a bucket's unlocked contents, or the emptied bucket.
	PurgeBucket = route.Resource(route.ScopeAdmin, "POST /v1/buckets/{name}/purge", (*contentapi.Handler).PurgeBucket)
	// TransferBucket gives a bucket to another owner, and revokes the grant of the former one.
	TransferBucket = route.Resource(route.ScopeAdmin, "PUT /v1/buckets/{name}/owner",
		(*bucketapi.Handler).TransferBucket)
	// AddAlias gives a bucket a further name, for S3, K2V, websites and the paths of this API.
	AddAlias = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/aliases",
		bucketapi.WithBucket((*bucketapi.Handler).AddAlias))
	// RemoveAlias removes a further name of a bucket.
	RemoveAlias = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/aliases/remove",
		bucketapi.WithBucket((*bucketapi.Handler).RemoveAlias))
	// SetCORS replaces a bucket's CORS rules.
	SetCORS = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/cors", (*bucketapi.Handler).SetCORS)
	// PutCORSRule adds a CORS rule, or replaces the one with the same origins.
	PutCORSRule = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/cors/rules",
		(*bucketapi.Handler).PutCORSRule)
	// RemoveCORSOrigin removes an origin from a bucket's CORS rules.
	RemoveCORSOrigin = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/cors/remove",
		(*bucketapi.Handler).RemoveCORSOrigin)
	// SetVersioning enables or suspends a bucket's versioning.
	SetVersioning = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/versioning",
		(*bucketapi.Handler).SetVersioning)
	// PutLifecycleRule adds a lifecycle rule, or replaces the one with the same ID. The default ID is "expire",
	// followed by a space and the prefix if there is one.
	PutLifecycleRule = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/lifecycle/rules",
		(*bucketapi.Handler).PutLifecycleRule)
	// EditLifecycleRule adds or replaces a lifecycle rule, unless it has changed since the client read it.
	EditLifecycleRule = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/lifecycle/edit",
		(*bucketapi.Handler).EditLifecycleRule)
	// RemoveLifecycleRule removes one lifecycle rule.
	RemoveLifecycleRule = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/lifecycle/remove",
		(*bucketapi.Handler).RemoveLifecycleRule)
	// PreviewLifecycle counts the data that a bucket's lifecycle rules would delete or transition now.
	PreviewLifecycle = route.Resource(route.ScopeRead, "GET /v1/buckets/{name}/lifecycle/preview",
		(*bucketapi.Handler).PreviewLifecycle)
	// PreviewLifecycleRule counts the existing objects that PutLifecycleRule with the same input would cause to be
	// deleted. It changes nothing.
	PreviewLifecycleRule = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/lifecycle/preview",
		(*bucketapi.Handler).PreviewLifecycleRule)
	// RunLifecycle starts to apply a bucket's lifecycle rules now, and returns the node that does so.
	RunLifecycle = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/lifecycle/run",
		bucketapi.WithBucket((*bucketapi.Handler).RunLifecycle))
	// SetStorageClass sets the storage class of a bucket's new objects.
	SetStorageClass = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/storage-class",
		(*bucketapi.Handler).SetStorageClass)
	// SetConsistency sets a bucket's default consistency level.
	SetConsistency = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/consistency",
		(*bucketapi.Handler).SetConsistency)
	// SetOfflineReads sets whether nodes that are cut off from the cluster serve reads of a bucket.
	SetOfflineReads = route.Resource(route.ScopeAdmin, "PUT /v1/buckets/{name}/offline-reads",
		(*bucketapi.Handler).SetOfflineReads)
	// SetQuota changes a bucket's quota.
	SetQuota = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/quota",
		bucketapi.WithBucket((*bucketapi.Handler).SetQuota))
	// SetWebsite enables static website hosting for a bucket.
	SetWebsite = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/website", (*bucketapi.Handler).SetWebsite)
	// EditWebsite enables or changes website hosting, unless it has changed since the client read it.
	EditWebsite = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/website/edit",
		(*bucketapi.Handler).EditWebsite)
	// DisableWebsite deletes a bucket's website configuration. Public objects stay public.
	DisableWebsite = route.Resource(route.ScopeKeys, "DELETE /v1/buckets/{name}/website",
		(*bucketapi.Handler).DisableWebsite)
	// ChangeTags sets and removes tags of a bucket.
	ChangeTags = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/tags", (*bucketapi.Handler).ChangeTags)
	// SetEncryption sets whether a bucket rejects uploads with customer-provided keys.
	SetEncryption = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/encryption",
		(*bucketapi.Handler).SetEncryption)
)

// Access: grants, bucket policies, ACLs and presigned URLs.
var (
	// GrantPermissions grants an access key permissions on a bucket.
	GrantPermissions = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/allow",
		(*bucketapi.Handler).GrantPermissions)
	// RevokePermissions revokes permissions of an access key on a bucket.
	RevokePermissions = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/deny",
		(*bucketapi.Handler).RevokePermissions)
	// SetPolicy replaces or removes a bucket's policy.
	SetPolicy = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/policy", (*bucketapi.Handler).SetPolicy)
	// MakePublic lets everybody read the objects under a prefix. Other policy statements are kept.
	MakePublic = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/public", (*bucketapi.Handler).MakePublic)
	// MakePrivate revokes public access to a prefix, or all public access.
	MakePrivate = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/private", (*bucketapi.Handler).MakePrivate)
	// PreviewPrivate returns the public access that MakePrivate with the same input would leave.
	PreviewPrivate = route.Resource(route.ScopeRead, "GET /v1/buckets/{name}/private/preview",
		bucketapi.WithBucket((*bucketapi.Handler).PreviewPrivate))
	// SetPublicAccessBlock replaces a bucket's public access block. If no option is set, it removes the block.
	SetPublicAccessBlock = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/public-access-block",
		(*bucketapi.Handler).SetPublicAccessBlock)
	// SetACLs enables or disables the ACLs of a bucket and its objects.
	SetACLs = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/acls", (*bucketapi.Handler).SetACLs)
	// ExplainAccess reports whether an S3 request would be allowed, and which rule decides it.
	ExplainAccess = route.Resource(route.ScopeRead, "POST /v1/buckets/{name}/explain",
		(*accessapi.Handler).ExplainAccess)
	// PresignURL returns a presigned URL for an object or a listing.
	PresignURL = route.Resource(route.ScopeKeys, "GET /v1/buckets/{name}/presign", (*accessapi.Handler).PresignURL)
	// SendS3Request serves an unsigned S3 request with all permissions on all buckets. Object lock and the Deny
	// statements of policies still apply.
	SendS3Request = route.Raw[[]byte](route.ScopeKeys, "/v1/s3", route.MediaAny, (*accessapi.Handler).SendS3Request)
)

// Keys: the access keys of S3 and K2V clients.
var (
	// ListKeys lists all access keys, without their secrets.
	ListKeys = route.JSON(route.ScopeRead, "GET /v1/keys", (*accessapi.Handler).ListKeys)
	// CreateKey creates an access key, and returns it with its secret.
	CreateKey = route.JSON(route.ScopeKeys, "POST /v1/keys", (*accessapi.Handler).CreateKey)
	// ImportKey creates an access key with a given ID and secret.
	ImportKey = route.JSON(route.ScopeKeys, "POST /v1/keys/import", (*accessapi.Handler).ImportKey)
	// GetKey returns an access key without its secret.
	GetKey = route.Resource(route.ScopeRead, "GET /v1/keys/{id}", (*accessapi.Handler).GetKey)
	// GetKeySecret returns an access key with its secret.
	GetKeySecret = route.Resource(route.ScopeKeys, "GET /v1/keys/{id}/secret", (*accessapi.Handler).GetKeySecret)
	// RotateKey replaces the secret of an access key.
	RotateKey = route.Resource(route.ScopeKeys, "POST /v1/keys/{id}/rotate", (*accessapi.Handler).RotateKey)
	// SetKeyQuota limits the total size of the buckets that an access key owns.
	SetKeyQuota = route.Resource(route.ScopeKeys, "PUT /v1/keys/{id}/quota", (*accessapi.Handler).SetKeyQuota)
	// DeleteKey revokes an access key and removes its grants.
	DeleteKey = route.Resource(route.ScopeKeys, "DELETE /v1/keys/{id}", (*accessapi.Handler).DeleteKey)
)

// Identities: users, groups and roles, with their policies and trust rules.
var (
	// ListIdentities lists users, groups and roles.
	ListIdentities = route.JSON(route.ScopeRead, "GET /v1/identities", (*peopleapi.Handler).ListIdentities)
	// CreateIdentity creates a user, group or role.
	CreateIdentity = route.JSON(route.ScopeKeys, "POST /v1/identities", (*peopleapi.Handler).CreateIdentity)
	// GetIdentity returns a user, group, role or access key. The slash in an ID must be escaped as %2F.
	GetIdentity = route.Resource(route.ScopeRead, "GET /v1/identities/{id}", (*peopleapi.Handler).GetIdentity)
	// GetNameReuse reports whether an ID was used before, and what its next holder would inherit.
	GetNameReuse = route.Resource(route.ScopeRead, "GET /v1/identities/{id}/reuse", (*accessapi.Handler).GetNameReuse)
	// UpdateIdentity changes the policy, groups, trust rules or status of a user, group, role or access key.
	UpdateIdentity = route.Resource(route.ScopeKeys, "POST /v1/identities/{id}", (*peopleapi.Handler).UpdateIdentity)
	// DeleteIdentity deletes a user, group or role, with its access keys, share links and grants.
	DeleteIdentity = route.Resource(route.ScopeKeys, "DELETE /v1/identities/{id}", (*peopleapi.Handler).DeleteIdentity)
	// CreatePlace creates a private place for a user, or a shared one for a group. It is safe to repeat, and never
	// grants access to an existing bucket.
	CreatePlace = route.JSON(route.ScopeKeys, "POST /v1/places", (*peopleapi.Handler).CreatePlace)
	// GetDefaultQuota returns the quota of new users and places.
	GetDefaultQuota = route.JSON(route.ScopeRead, "GET /v1/default-quota", (*peopleapi.Handler).GetDefaultQuota)
	// SetDefaultQuota replaces the quota of new users and places. Existing ones keep theirs.
	SetDefaultQuota = route.JSON(route.ScopeKeys, "PUT /v1/default-quota", (*peopleapi.Handler).SetDefaultQuota)
	// SignOutIdentity ends the sessions of a user or role, or gives a share link a new URL. For a user, that
	// includes the temporary credentials that were obtained with its access keys. The keys, share links and admin
	// tokens that GetIdentity lists stay valid.
	SignOutIdentity = route.Resource(route.ScopeKeys, "POST /v1/identities/{id}/sign-out",
		(*peopleapi.Handler).SignOutIdentity)
)

// Object lock: the maximum retention, and the admin requests that object lock delays.
var (
	// GetObjectLockStatus returns the cluster's maximum retention and the delayed requests.
	GetObjectLockStatus = route.JSON(route.ScopeRead, "GET /v1/object-lock", (*lockapi.Handler).GetObjectLockStatus)
	// SetClusterMaxRetention sets the cluster's maximum retention.
	SetClusterMaxRetention = route.JSON(route.ScopeAdmin, "PUT /v1/object-lock",
		(*lockapi.Handler).SetClusterMaxRetention)
	// SetObjectLock enables versioning and object lock on a bucket, and replaces its default retention.
	SetObjectLock = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/object-lock",
		(*bucketapi.Handler).SetObjectLock)
	// SetMaxRetention sets a bucket's maximum retention.
	SetMaxRetention = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/max-retention",
		(*bucketapi.Handler).SetMaxRetention)
	// CancelDelayedRequest cancels a delayed request.
	CancelDelayedRequest = route.Resource(route.ScopeAdmin, "DELETE /v1/object-lock/requests/{id}",
		(*lockapi.Handler).CancelDelayedRequest)
)

// Alerts: the receivers of a message when a warning of the status appears or clears.
var (
	// ListAlertDestinations lists the alert destinations with their backlogs.
	ListAlertDestinations = route.JSON(route.ScopeRead, "GET /v1/alerts", (*monitorapi.Handler).ListAlertDestinations)
	// SetAlertDestination adds an alert destination, or changes its URL.
	SetAlertDestination = route.Resource(route.ScopeAdmin, "PUT /v1/alerts/{name}",
		(*monitorapi.Handler).SetAlertDestination)
	// RemoveAlertDestination removes an alert destination.
	RemoveAlertDestination = route.Resource(route.ScopeAdmin, "DELETE /v1/alerts/{name}",
		(*monitorapi.Handler).RemoveAlertDestination)
	// TestAlertDestination sends a test message from the responding node.
	TestAlertDestination = route.Resource(route.ScopeAdmin, "POST /v1/alerts/{name}/test",
		(*monitorapi.Handler).TestAlertDestination)
)

// Notifications: the webhooks that receive events of buckets.
var (
	// GetNotifications returns a bucket's webhooks with their delivery status.
	GetNotifications = route.Resource(route.ScopeKeys, "GET /v1/buckets/{name}/notifications",
		bucketapi.WithBucket((*bucketapi.Handler).GetNotifications))
	// SetNotification adds a private webhook to a bucket, or changes the one with the same URL.
	SetNotification = route.Resource(route.ScopeAdmin, "PUT /v1/buckets/{name}/notifications",
		bucketapi.WithBucket((*bucketapi.Handler).SetNotification))
	// SubscribeWebhook sends a bucket's events to a shared webhook.
	SubscribeWebhook = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/notifications/shared",
		(*bucketapi.Handler).SubscribeWebhook)
	// RemoveNotification removes one webhook from a bucket.
	RemoveNotification = route.Resource(route.ScopeAdmin, "POST /v1/buckets/{name}/notifications/remove",
		(*bucketapi.Handler).RemoveNotification)
	// DeleteNotifications removes all webhooks from a bucket.
	DeleteNotifications = route.Resource(route.ScopeAdmin, "DELETE /v1/buckets/{name}/notifications",
		(*bucketapi.Handler).DeleteNotifications)
	// ListWebhooks lists the shared webhooks.
	ListWebhooks = route.JSON(route.ScopeKeys, "GET /v1/webhooks", (*bucketapi.Handler).ListWebhooks)
	// SetWebhook creates or changes a shared webhook.
	SetWebhook = route.Resource(route.ScopeAdmin, "PUT /v1/webhooks/{name}", (*bucketapi.Handler).SetWebhook)
	// DeleteWebhook deletes a shared webhook.
	DeleteWebhook = route.Resource(route.ScopeAdmin, "DELETE /v1/webhooks/{name}", (*bucketapi.Handler).DeleteWebhook)
)

// Replication: replicating buckets to other S3 stores, and importing from them.
var (
	// GetReplication returns a bucket's replication target and backlog.
	GetReplication = route.Resource(route.ScopeRead, "GET /v1/buckets/{name}/replication",
		bucketapi.WithBucket((*bucketapi.Handler).GetReplication))
	// SetReplication sets a bucket's replication target.
	SetReplication = route.Resource(route.ScopeAdmin, "PUT /v1/buckets/{name}/replication",
		bucketapi.WithBucket((*bucketapi.Handler).SetReplication))
	// DisableReplication disables the replication of a bucket.
	DisableReplication = route.Resource(route.ScopeAdmin, "DELETE /v1/buckets/{name}/replication",
		bucketapi.WithBucket((*bucketapi.Handler).DisableReplication))
	// SetReadThrough sets the source from which a bucket reads objects that have not been imported yet.
	SetReadThrough = route.Resource(route.ScopeAdmin, "PUT /v1/buckets/{name}/read-through",
		bucketapi.WithBucket((*bucketapi.Handler).SetReadThrough))
	// DisableReadThrough ends the running imports of a bucket, and stops it from reading from their source.
	DisableReadThrough = route.Resource(route.ScopeAdmin, "DELETE /v1/buckets/{name}/read-through",
		(*bucketapi.Handler).DisableReadThrough)
	// ListUnlistedKeys lists the object keys that read-through has found although the source's listings omit them.
	ListUnlistedKeys = route.Resource(route.ScopeAdmin, "GET /v1/buckets/{name}/read-through/unlisted",
		bucketapi.WithBucket((*bucketapi.Handler).ListUnlistedKeys))
)

// Maintenance: verification, scrubs, lost blocks and background jobs.
var (
	// GetIntegrity returns the health of the replicas and the latest verification reports.
	GetIntegrity = route.JSON(route.ScopeRead, "GET /v1/verify", (*statusapi.Handler).GetIntegrity)
	// StartVerification starts reading and comparing the replicas, and returns the report so far.
	StartVerification = route.JSON(route.ScopeAdmin, "POST /v1/verify", (*repairapi.Handler).StartVerification)
	// CancelVerification cancels the verifications that the responding node is running.
	CancelVerification = route.JSON(route.ScopeAdmin, "DELETE /v1/verify", (*repairapi.Handler).CancelVerification)
	// GetScrubStatus returns the progress and results of the responding node's scrub.
	GetScrubStatus = route.JSON(route.ScopeRead, "GET /v1/scrub", (*repairapi.Handler).GetScrubStatus)
	// StartScrub starts a scrub of the responding node.
	StartScrub = route.JSON(route.ScopeAdmin, "POST /v1/scrub", (*repairapi.Handler).StartScrub)
	// ListLostBlocks returns one page of the blocks that no reachable replica holds.
	ListLostBlocks = route.JSON(route.ScopeRead, "GET /v1/blocks/lost", (*repairapi.Handler).ListLostBlocks)
	// MarkBlocksLost marks blocks that no node holds as lost.
	MarkBlocksLost = route.JSON(route.ScopeAdmin, "POST /v1/blocks/mark-lost", (*repairapi.Handler).MarkBlocksLost)
	// ListLostData returns one page of the objects, K2V items and records that cannot be read.
	ListLostData = route.JSON(route.ScopeRead, "GET /v1/lost", (*repairapi.Handler).ListLostData)
	// DiscardLostRows discards some of the responding node's lost rows. It is served only on the node's socket.
	DiscardLostRows = route.JSON(route.ScopeAdmin, "POST /v1/lost/discard", (*repairapi.Handler).DiscardLostRows)
	// DiscardLostVersion deletes a version whose content is on no node. It is served only on the node's socket.
	DiscardLostVersion = route.JSON(route.ScopeAdmin, "POST /v1/lost/discard-version",
		(*repairapi.Handler).DiscardLostVersion)
	// ExpediteGC reclaims the space of overwritten and deleted data within minutes.
	ExpediteGC = route.JSON(route.ScopeAdmin, "POST /v1/gc", (*repairapi.Handler).ExpediteGC)
	// CreateSnapshot takes a snapshot of the responding node's metadata.
	CreateSnapshot = route.JSON(route.ScopeAdmin, "POST /v1/snapshots", (*repairapi.Handler).CreateSnapshot)
	// ListJobs lists the background jobs of the responding node.
	ListJobs = route.JSON(route.ScopeRead, "GET /v1/jobs", (*monitorapi.Handler).ListJobs)
	// PauseJob pauses a background job.
	PauseJob = route.Resource(route.ScopeAdmin, "POST /v1/jobs/{name}/pause", (*monitorapi.Handler).PauseJob)
	// ResumeJob resumes a paused background job.
	ResumeJob = route.Resource(route.ScopeAdmin, "POST /v1/jobs/{name}/resume", (*monitorapi.Handler).ResumeJob)
	// ThrottleJob sets the rate limit of a background job.
	ThrottleJob = route.Resource(route.ScopeAdmin, "POST /v1/jobs/{name}/throttle", (*monitorapi.Handler).ThrottleJob)
)

// Tokens: admin tokens and console sessions.
var (
	// ListTokens lists the admin tokens, without their secrets.
	ListTokens = route.JSON(route.ScopeRead, "GET /v1/tokens", (*accessapi.Handler).ListTokens)
	// CreateToken creates an admin token, and returns it with its secret.
	CreateToken = route.JSON(route.ScopeAdmin, "POST /v1/tokens", (*accessapi.Handler).CreateToken)
	// DeleteToken revokes an admin token.
	DeleteToken = route.Resource(route.ScopeAdmin, "DELETE /v1/tokens/{name}", (*accessapi.Handler).DeleteToken)
	// CreateSignInLink creates a single-use link to the console. It is served only on the node's socket.
	CreateSignInLink = route.JSON(route.ScopeAdmin, "POST /v1/sign-in-links", (*accessapi.Handler).CreateSignInLink)
	// SignOutAll ends the sessions from the responding node's sign-in links. People who signed in with their
	// account stay signed in: see SignOutIdentity.
	SignOutAll = route.JSON(route.ScopeAdmin, "DELETE /v1/sessions", (*accessapi.Handler).SignOutAll)
	// SignIn exchanges the code of a sign-in link for a console session. The code is sent as the bearer token.
	SignIn = route.Raw[accessapi.Token](route.ScopeNone, "POST /v1/session", route.MediaJSON,
		(*accessapi.Handler).SignIn)
	// ParseSize reads a size as the commands do, for the forms of the console.
	ParseSize = route.JSON(route.ScopeNone, "GET /v1/size", (*accessapi.Handler).ParseSize).ForMembers()
	// GetSession returns the name and scope of the request's token or session.
	GetSession = route.JSON(route.ScopeRead, "GET /v1/session", (*accessapi.Handler).GetSession)
	// SignOut ends the request's console session. For a person, it equals EndMySession, which needs no scope.
	SignOut = route.JSON(route.ScopeRead, "DELETE /v1/session", (*peopleapi.Handler).SignOut)
)

// Providers: the OpenID providers that people sign in with, and whose tokens can assume roles.
var (
	// ListProviders lists the OpenID providers, without their client secrets.
	ListProviders = route.JSON(route.ScopeRead, "GET /v1/providers", (*peopleapi.Handler).ListProviders)
	// SetProvider adds an OpenID provider, or replaces the settings of the one with the same issuer.
	SetProvider = route.Resource(route.ScopeAdmin, "PUT /v1/providers/{name}", (*peopleapi.Handler).SetProvider)
	// RemoveProvider removes an OpenID provider, and ends the sessions that came from it.
	RemoveProvider = route.Resource(route.ScopeAdmin, "DELETE /v1/providers/{name}",
		(*peopleapi.Handler).RemoveProvider)
	// GetLoginOptions returns the name of the provider that people sign in with.
	GetLoginOptions = route.JSON(route.ScopeNone, "GET /v1/login", (*peopleapi.Handler).GetLoginOptions).ForMembers()
	// StartLogin returns the provider's URL at which a person signs in.
	StartLogin = route.JSON(route.ScopeNone, "POST /v1/login", (*peopleapi.Handler).StartLogin).ForMembers()
	// FinishLogin exchanges the provider's authorization code for a session of 12 hours.
	FinishLogin = route.JSON(route.ScopeNone, "POST /v1/login/finish", (*peopleapi.Handler).FinishLogin).ForMembers()
)

// Passwords: invitations and the built-in sign-in. Passwords and invitation tokens need HTTPS or loopback.
var (
	// InviteUser returns a link with which a person sets a user's password. It removes the previous password and
	// passkeys, and ends the user's sessions. If a group of the user has a scope, it requires the scope admin.
	InviteUser = route.Resource(route.ScopeKeys, "POST /v1/identities/{id}/invitation", (*peopleapi.Handler).InviteUser)
	// CheckInvitation returns the user of an invitation, without using it up.
	CheckInvitation = route.JSON(route.ScopeNone, "POST /v1/invitation/check",
		(*peopleapi.Handler).CheckInvitation).ForMembers()
	// AcceptInvitation sets the password, and returns a session. If a retry fails with invitation_used, sign in with
	// the password of the first attempt.
	AcceptInvitation = route.JSON(route.ScopeNone, "POST /v1/invitation/accept",
		(*peopleapi.Handler).AcceptInvitation).ForMembers()
	// LoginWithPassword exchanges a name and a password for a session.
	LoginWithPassword = route.JSON(route.ScopeNone, "POST /v1/login/password",
		(*peopleapi.Handler).LoginWithPassword).ForMembers()
	// ChangeMyPassword changes the person's password, which ends their sessions, and returns a new session.
	ChangeMyPassword = route.JSON(route.ScopeUser, "POST /v1/my/password",
		peopleapi.AsPerson((*peopleapi.Handler).ChangeMyPassword)).ForMembers()
)

// Passkeys: sign-in with WebAuthn. A challenge works once, at any node whose console has the same host name.
var (
	// StartPasskeyLogin returns a challenge for a passkey to sign.
	StartPasskeyLogin = route.JSON(route.ScopeNone, "POST /v1/login/passkey/start",
		(*peopleapi.Handler).StartPasskeyLogin).ForMembers()
	// FinishPasskeyLogin exchanges a signed challenge for a session.
	FinishPasskeyLogin = route.JSON(route.ScopeNone, "POST /v1/login/passkey",
		(*peopleapi.Handler).FinishPasskeyLogin).ForMembers()
	// ListMyPasskeys lists the person's passkeys, oldest first.
	ListMyPasskeys = route.JSON(route.ScopeUser, "GET /v1/my/passkeys",
		peopleapi.AsPerson((*peopleapi.Handler).ListMyPasskeys)).ForMembers()
	// StartMyPasskey verifies the person's password, and returns a challenge with which this session can add a passkey.
	StartMyPasskey = route.JSON(route.ScopeUser, "POST /v1/my/passkeys/start",
		peopleapi.AsPerson((*peopleapi.Handler).StartMyPasskey)).ForMembers()
	// AddMyPasskey stores the passkey that a device has created.
	AddMyPasskey = route.JSON(route.ScopeUser, "POST /v1/my/passkeys",
		peopleapi.AsPerson((*peopleapi.Handler).AddMyPasskey)).ForMembers()
	// RemoveMyPasskey removes one of the person's passkeys. That ends the sessions that began
	// with it.
	RemoveMyPasskey = route.Resource(route.ScopeUser, "DELETE /v1/my/passkeys/{id}",
		peopleapi.AsPerson((*peopleapi.Handler).RemoveMyPasskey)).ForMembers()
)

// Sharing: links that let anybody read a file or a folder, or upload to a folder.
var (
	// ListShareLinks lists all share links, without their URLs.
	ListShareLinks = route.JSON(route.ScopeRead, "GET /v1/share-links", (*peopleapi.Handler).ListShareLinks)
	// CreateShareLink creates a share link, and returns it with its URL.
	CreateShareLink = route.JSON(route.ScopeKeys, "POST /v1/share-links", (*peopleapi.Handler).CreateShareLink)
	// GetShareLimits returns the maximum lifetime of share links.
	GetShareLimits = route.JSON(route.ScopeRead, "GET /v1/share-limits", (*peopleapi.Handler).GetShareLimits)
	// SetShareLimits sets the maximum lifetime of share links, including existing ones.
	SetShareLimits = route.JSON(route.ScopeAdmin, "PUT /v1/share-limits", (*peopleapi.Handler).SetShareLimits)
	// DeleteShareLink revokes a share link.
	DeleteShareLink = route.Resource(route.ScopeKeys, "DELETE /v1/share-links/{id}",
		(*peopleapi.Handler).DeleteShareLink)
)

// Account: the files, access keys and share links of the person who has signed in.
var (
	// GetMyAccount returns the person's user, groups and scope.
	GetMyAccount = route.JSON(route.ScopeUser, "GET /v1/my/account",
		peopleapi.AsPerson((*peopleapi.Handler).GetMyAccount)).ForMembers()
	// EndMySession ends the request's session. If that began below feature level 3, it equals EndMySessions.
	EndMySession = route.JSON(route.ScopeUser, "DELETE /v1/my/session",
		peopleapi.AsPerson((*peopleapi.Handler).EndMySession)).ForMembers()
	// EndMySessions signs the person out in all browsers. Their access keys and share links stay valid.
	EndMySessions = route.JSON(route.ScopeUser, "POST /v1/my/sign-out",
		peopleapi.AsPerson((*peopleapi.Handler).EndMySessions)).ForMembers()
	// ListMyBuckets lists the buckets and folders that the person has access to.
	ListMyBuckets = route.JSON(route.ScopeUser, "GET /v1/my/buckets",
		peopleapi.AsPerson((*peopleapi.Handler).ListMyBuckets)).ForMembers()
	// ListMyUsage lists the usage of the person's private places, shared places and other buckets, in that order.
	ListMyUsage = route.JSON(route.ScopeUser, "GET /v1/my/usage",
		peopleapi.AsPerson((*peopleapi.Handler).ListMyUsage)).ForMembers()
	// PresignMyURL returns a presigned URL with the person's permissions. It ends with the session, and after 12 hours
	// at the latest.
	PresignMyURL = route.Resource(route.ScopeUser, "GET /v1/my/buckets/{name}/presign",
		peopleapi.AsPerson((*peopleapi.Handler).PresignMyURL)).ForMembers()
	// ListMyKeys lists the person's access keys, without their secrets.
	ListMyKeys = route.JSON(route.ScopeUser, "GET /v1/my/keys",
		peopleapi.AsPerson((*peopleapi.Handler).ListMyKeys)).ForMembers()
	// CreateMyKey creates an access key that acts as the person, and returns it with its secret.
	CreateMyKey = route.JSON(route.ScopeUser, "POST /v1/my/keys",
		peopleapi.AsPerson((*peopleapi.Handler).CreateMyKey)).ForMembers()
	// DeleteMyKey revokes one of the person's access keys.
	DeleteMyKey = route.Resource(route.ScopeUser, "DELETE /v1/my/keys/{id}",
		peopleapi.AsPerson((*peopleapi.Handler).DeleteMyKey)).ForMembers()
	// GetMyShareLimits returns the maximum lifetime of the person's share links.
	GetMyShareLimits = route.JSON(route.ScopeUser, "GET /v1/my/share-limits",
		peopleapi.AsPerson((*peopleapi.Handler).GetMyShareLimits)).ForMembers()
	// ListMyShareLinks lists the person's share links with their URLs.
	ListMyShareLinks = route.JSON(route.ScopeUser, "GET /v1/my/share-links",
		peopleapi.AsPerson((*peopleapi.Handler).ListMyShareLinks)).ForMembers()
	// ListMyBucketLinks lists everybody's unexpired links to the folders and files that the person can read in a
	// bucket, without their URLs.
	ListMyBucketLinks = route.Resource(route.ScopeUser, "GET /v1/my/buckets/{name}/share-links",
		peopleapi.AsPerson((*peopleapi.Handler).ListMyBucketLinks)).ForMembers()
	// CreateMyShareLink creates a share link for a folder or file that the person has access to.
	CreateMyShareLink = route.JSON(route.ScopeUser, "POST /v1/my/share-links",
		peopleapi.AsPerson((*peopleapi.Handler).CreateMyShareLink)).ForMembers()
	// DeleteMyShareLink revokes one of the person's share links.
	DeleteMyShareLink = route.Resource(route.ScopeUser, "DELETE /v1/my/share-links/{id}",
		peopleapi.AsPerson((*peopleapi.Handler).DeleteMyShareLink)).ForMembers()
)

// Monitoring: health probes, metrics and recent requests.
var (
	// CheckLiveness succeeds while the process is responsive.
	CheckLiveness = route.Raw[string](route.ScopeNone, "GET /livez", route.MediaText,
		(*monitorapi.Handler).CheckLiveness)
	// CheckReadiness succeeds while the node serves requests. Otherwise it returns status 503 with the reason.
	CheckReadiness = route.Raw[string](route.ScopeNone, "GET /readyz", route.MediaText,
		(*monitorapi.Handler).CheckReadiness)
	// GetMetrics returns the node's Prometheus metrics. Programs on the node's machine need no token.
	GetMetrics = route.Raw[string](route.ScopeMetrics, "GET /metrics", route.MediaText,
		(*monitorapi.Handler).GetMetrics)
	// GetTraffic returns the responding node's request counts for each minute of the last hour.
	GetTraffic = route.JSON(route.ScopeRead, "GET /v1/traffic", (*monitorapi.Handler).GetTraffic)
	// ListDeniedRequests lists the latest requests that the responding node denied. It requires the keys scope
	// because a client that swaps its key ID and secret sends the secret as the ID.
	ListDeniedRequests = route.JSON(route.ScopeKeys, "GET /v1/denied-requests",
		(*monitorapi.Handler).ListDeniedRequests)
	// GetClusterNodes returns the uptime and the disks of every node.
	GetClusterNodes = route.JSON(route.ScopeRead, "GET /v1/cluster/nodes", (*monitorapi.Handler).GetClusterNodes)
	// GetClusterJobs lists the background jobs of every node.
	GetClusterJobs = route.JSON(route.ScopeRead, "GET /v1/cluster/jobs", (*monitorapi.Handler).GetClusterJobs)
	// GetClusterTraffic returns every node's request counts for each minute of the last hour.
	GetClusterTraffic = route.JSON(route.ScopeRead, "GET /v1/cluster/traffic", (*monitorapi.Handler).GetClusterTraffic)
	// GetClusterDeniedRequests lists the latest requests that each node denied.
	GetClusterDeniedRequests = route.JSON(route.ScopeKeys, "GET /v1/cluster/denied-requests",
		(*monitorapi.Handler).GetClusterDeniedRequests)
	// TraceRequests follows the S3 and K2V requests of the cluster. The first call returns only a cursor. A call
	// with a cursor waits up to three seconds, and returns the requests since then and the next cursor. It requires
	// the keys scope because requests contain object keys, and may contain a secret in place of a key ID.
	TraceRequests = route.JSON(route.ScopeKeys, "GET /v1/trace", (*monitorapi.Handler).TraceRequests)
	// GetOpenAPI returns the OpenAPI document that describes this API.
	GetOpenAPI = route.Raw[map[string]any](route.ScopeRead, "GET /v1/openapi.json", route.MediaJSON,
		(*monitorapi.Handler).GetOpenAPI)
)

// Contents: the object versions and K2V items of a bucket, as backups save and restore them.
var (
	// ExportVersions lists one page of a bucket's versions and delete markers.
	ExportVersions = route.JSON(route.ScopeAdmin, "GET /v1/contents/versions", (*contentapi.Handler).ExportVersions)
	// ExportVersion reads a version, whatever the bucket's policy.
	//
	// The response is one line of JSON with all attributes, followed by the content.
	ExportVersion = route.Raw[[]byte](route.ScopeAdmin, "GET /v1/contents/version", route.MediaBinary,
		(*contentapi.Handler).ExportVersion)
	// RestoreVersion writes an exported version.
	//
	// The body has the form of a response of ExportVersion.
	RestoreVersion = route.Raw[contentapi.RestoredVersion](route.ScopeAdmin, "POST /v1/contents/version",
		route.MediaJSON, (*contentapi.Handler).RestoreVersion)
	// RepairVersion puts lost content back into an existing version.
	//
	// The body is the whole content. Only bytes that match the version's own hashes are stored.
	RepairVersion = route.Raw[contentapi.RepairedVersion](route.ScopeAdmin, "POST /v1/contents/repair",
		route.MediaJSON, (*contentapi.Handler).RepairVersion)
	// ExportItems reads one page of a bucket's K2V items.
	ExportItems = route.JSON(route.ScopeAdmin, "GET /v1/contents/items", (*contentapi.Handler).ExportItems)
	// RestoreItems writes exported K2V items.
	//
	// The body is a JSON array of up to 1,000 items in 16 MiB, in the form and the order of ExportItems.
	RestoreItems = route.Raw[contentapi.RestoredItems](route.ScopeAdmin, "POST /v1/contents/items", route.MediaJSON,
		(*contentapi.Handler).RestoreItems)
)

// Mail: the mail server's configuration and buckets.
var (
	// GetMailConfig returns the configuration of the responding node's mail server.
	GetMailConfig = route.JSON(route.ScopeRead, "GET /v1/mail", (*mailapi.Handler).GetMailConfig)
	// ProxyMailS3 forwards an S3 request to the mail buckets, signed with the mail access key.
	ProxyMailS3 = route.Raw[[]byte](route.ScopeAdmin, "/v1/mail/s3/", route.MediaAny, (*mailapi.Handler).ProxyMailS3)
	// ProxyMailK2V forwards a K2V request to the mail buckets, signed with the mail access key.
	ProxyMailK2V = route.Raw[[]byte](route.ScopeAdmin, "/v1/mail/k2v/", route.MediaAny, (*mailapi.Handler).ProxyMailK2V)
)

// Trash: the deleted and replaced files of a place.
var (
	// SetTrash enables or disables the trash of a place.
	SetTrash = route.Resource(route.ScopeKeys, "PUT /v1/buckets/{name}/trash", (*bucketapi.Handler).SetTrash)
	// SetTrashEmptier grants or revokes the permission of a user or group to empty the trash.
	SetTrashEmptier = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/trash/emptiers",
		(*bucketapi.Handler).SetTrashEmptier)
	// ListTrash returns one page of the deleted and replaced files of a place.
	ListTrash = route.Resource(route.ScopeKeys, "GET /v1/buckets/{name}/trash",
		trashapi.AsOperator(trashapi.Access.ListFiles))
	// RestoreFromTrash makes deleted or replaced files current again. It needs no free quota.
	RestoreFromTrash = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/trash/restore",
		trashapi.AsOperator(trashapi.Access.RestoreFiles))
	// EmptyTrash permanently deletes one page or one file of the trash, except for files under object lock.
	EmptyTrash = route.Resource(route.ScopeKeys, "POST /v1/buckets/{name}/trash/empty",
		trashapi.AsOperator(trashapi.Access.EmptyPage))

	// ListMyTrash lists a trash for a person who may list the versions in the place.
	ListMyTrash = route.Resource(route.ScopeUser, "GET /v1/my/buckets/{name}/trash",
		trashapi.AsPerson(trashapi.Access.ListFiles)).ForMembers()
	// RestoreFromMyTrash restores the files that the person may read and write.
	RestoreFromMyTrash = route.Resource(route.ScopeUser, "POST /v1/my/buckets/{name}/trash/restore",
		trashapi.AsPerson(trashapi.Access.RestoreFiles)).ForMembers()
	// EmptyMyTrash empties a trash for the owner of a private place, or for a member whom an operator has named.
	EmptyMyTrash = route.Resource(route.ScopeUser, "POST /v1/my/buckets/{name}/trash/empty",
		trashapi.AsPerson(trashapi.Access.EmptyPage)).ForMembers()
)

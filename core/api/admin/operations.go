package admin

// This file is the description of the admin API. The router, the Go client and the OpenAPI document are all
// derived from it. In the document, the name of a variable is the operation's ID, its doc comment is the summary
// and description, and the comment of its group is the tag. The handler's signature gives the input and output.

// Cluster: creating, joining, inspecting and upgrading a cluster.
var (
	// GetStatus returns the state of the responding node and its cluster, with warnings.
	GetStatus = newOperation(ScopeRead, "GET /v1/status", (*Handler).getStatus)
	// GetUsage reports the space used by nodes, zones, buckets and access keys.
	GetUsage = newOperation(ScopeRead, "GET /v1/usage", (*Handler).usageReport)
	// InitCluster creates a cluster with the responding node as its first member.
	InitCluster = newOperation(ScopeAdmin, "POST /v1/init", (*Handler).initCluster)
	// JoinCluster makes the responding node a member of the cluster that issued a join token.
	JoinCluster = newOperation(ScopeAdmin, "POST /v1/join", (*Handler).joinCluster)
	// ConfirmDate confirms the date after a jump of the clocks or a long downtime, so that expiration catches up.
	ConfirmDate = newOperation(ScopeAdmin, "POST /v1/clock/confirm", (*Handler).confirmDate)
	// FinishUpgrade raises the feature level to the highest that all nodes support.
	FinishUpgrade = newOperation(ScopeAdmin, "POST /v1/upgrade/finish", (*Handler).finishUpgrade)
	// CreateBackup returns the cluster's configuration, including secrets.
	CreateBackup = newOperation(ScopeAdmin, "GET /v1/backup", (*Handler).createBackup)
	// RestoreBackupEntry restores one access key, shared webhook, bucket or alert destination from a backup.
	RestoreBackupEntry = newOperation(ScopeAdmin, "POST /v1/backup/restore", (*Handler).restoreBackupEntry)
)

// Nodes: adding, stopping and removing the members of a cluster.
var (
	// ListNodes lists the members of the cluster.
	ListNodes = newOperation(ScopeRead, "GET /v1/nodes", (*Handler).listNodes)
	// InviteNode issues a single-use join token.
	InviteNode = newOperation(ScopeAdmin, "POST /v1/nodes", (*Handler).inviteNode)
	// RemoveNode removes a node that stores no data.
	RemoveNode = newResourceOperation(ScopeAdmin, "DELETE /v1/nodes/{node}", (*Handler).removeNode)
	// RemoveNodeNow removes a node immediately, and treats its replicas as lost.
	RemoveNodeNow = newResourceOperation(ScopeAdmin, "POST /v1/nodes/{node}/remove-now", (*Handler).removeNodeNow)
	// AcceptNodeLoss marks a node as permanently lost, which excludes it from quorums.
	AcceptNodeLoss = newResourceOperation(ScopeAdmin, "POST /v1/nodes/{node}/accept-loss", (*Handler).acceptNodeLoss)
	// ConnectNode gives the responding node the new address of a member, for when all addresses have changed.
	ConnectNode = newResourceOperation(ScopeAdmin, "POST /v1/nodes/{node}/connect", (*Handler).connectNode)
	// MergeReplicas merges the replicas of a cluster in which too many nodes were rolled back or emptied for any of
	// them to catch up.
	MergeReplicas = newOperation(ScopeAdmin, "POST /v1/merge", (*Handler).mergeReplicas)
	// ConfirmMerge resumes lifecycle rules and bucket replication after a merge.
	ConfirmMerge = newOperation(ScopeAdmin, "POST /v1/merge/confirm", (*Handler).confirmMerge)
	// RestartNode restarts a node if it can stop without failing requests.
	RestartNode = newResourceOperation(ScopeAdmin, "POST /v1/nodes/{node}/restart", (*Handler).restartNode)
	// CheckRestart has a node check that it would start again. It validates the node's configuration with the
	// installed program, and changes nothing.
	CheckRestart = newResourceOperation(ScopeAdmin, "POST /v1/nodes/{node}/restart-check", (*Handler).checkRestart)
	// CheckStop reports whether a node or a zone can stop without failing requests.
	CheckStop = newOperation(ScopeRead, "GET /v1/ok-to-stop", (*Handler).handleStopCheck)
	// RequestStopPermit checks whether a node or a zone can stop, and if so keeps conflicting nodes from stopping.
	RequestStopPermit = newOperation(ScopeAdmin, "POST /v1/stop-permits", (*Handler).handleStopCheck)
)

// Layout: staging, planning and applying the assignment of partitions to nodes.
var (
	// GetLayout returns the live layout and the staged changes.
	GetLayout = newOperation(ScopeRead, "GET /v1/layout", (*Handler).getLayout)
	// GetLayoutHistory lists the most recent layout versions, oldest first.
	GetLayoutHistory = newOperation(ScopeRead, "GET /v1/layout/history", (*Handler).layoutHistory)
	// StageRole stages a zone and a capacity for a node.
	StageRole = newOperation(ScopeAdmin, "POST /v1/layout/assign", (*Handler).assignRole)
	// StageRoleRemoval stages the removal of a node's role.
	StageRoleRemoval = newOperation(ScopeAdmin, "POST /v1/layout/remove", (*Handler).retireNode)
	// StageParams stages layout parameters.
	StageParams = newOperation(ScopeAdmin, "POST /v1/layout/params", (*Handler).stageParams)
	// StageRevert discards the staged changes, or stages a return to an earlier version.
	StageRevert = newOperation(ScopeAdmin, "POST /v1/layout/revert", (*Handler).revertLayout)
	// PlanLayout returns the plan for the staged layout without applying it.
	PlanLayout = newOperation(ScopeRead, "GET /v1/layout/plan", (*Handler).planStagedLayout)
	// ApplyLayout applies the staged changes as a new layout version. If the plan has warnings that require
	// confirmation, the request must confirm each by its code.
	ApplyLayout = newOperation(ScopeAdmin, "POST /v1/layout/apply", (*Handler).applyLayout)
	// RebalanceLayout distributes partitions more evenly, moving at most a given amount of data.
	RebalanceLayout = newOperation(ScopeAdmin, "POST /v1/layout/rebalance", (*Handler).rebalanceLayout)
	// ExplainLayout explains what limits the usable capacity.
	ExplainLayout = newOperation(ScopeRead, "GET /v1/layout/explain", (*Handler).explainLayout)
	// ExplainNodeShare explains a node's share of the data.
	ExplainNodeShare = newResourceOperation(ScopeRead, "GET /v1/layout/explain/{node}", (*Handler).explainLayout)
	// SimulateLayout returns the layout that hypothetical changes would produce, without staging them.
	SimulateLayout = newOperation(ScopeRead, "POST /v1/layout/simulate", (*Handler).simulateLayout)
	// PlanCapacity computes the cheapest additional capacity that reaches a target usable size.
	PlanCapacity = newOperation(ScopeRead, "POST /v1/layout/capacity-plan", (*Handler).planCapacity)
)

// Buckets: creating buckets and changing their settings.
var (
	// ListBuckets lists all buckets, without their usage.
	ListBuckets = newOperation(ScopeRead, "GET /v1/buckets", (*Handler).listBuckets)
	// SearchBuckets returns one page of buckets with their usage.
	SearchBuckets = newOperation(ScopeRead, "GET /v1/bucket-search", (*Handler).searchBuckets)
	// CreateBucket creates a bucket.
	CreateBucket = newOperation(ScopeKeys, "POST /v1/buckets", (*Handler).createBucket)
	// GetBucket returns a bucket's settings, grants and usage.
	GetBucket = newResourceOperation(ScopeRead, "GET /v1/buckets/{name}", (*Handler).bucketInfo)
	// DeleteBucket deletes an empty bucket.
	DeleteBucket = newResourceOperation(ScopeKeys, "DELETE /v1/buckets/{name}", (*Handler).deleteBucket)
	// SetCORS replaces a bucket's CORS rules.
	SetCORS = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/cors", (*Handler).setCORS)
	// PutCORSRule adds a CORS rule, or replaces the one with the same origins.
	PutCORSRule = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/cors/rules", (*Handler).putCORSRule)
	// RemoveCORSOrigin removes an origin from a bucket's CORS rules.
	RemoveCORSOrigin = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/cors/remove",
		(*Handler).removeCORSOrigin)
	// SetVersioning enables or suspends a bucket's versioning.
	SetVersioning = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/versioning", (*Handler).setVersioning)
	// PutLifecycleRule adds a lifecycle rule, or replaces the one with the same ID. The default ID is "expire",
	// followed by a space and the prefix if there is one.
	PutLifecycleRule = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/lifecycle/rules",
		(*Handler).putLifecycleRule)
	// RemoveLifecycleRule removes one lifecycle rule.
	RemoveLifecycleRule = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/lifecycle/remove",
		(*Handler).removeLifecycleRule)
	// PreviewLifecycle counts the data that a bucket's lifecycle rules would delete or transition now.
	PreviewLifecycle = newResourceOperation(ScopeRead, "GET /v1/buckets/{name}/lifecycle/preview",
		(*Handler).previewLifecycle)
	// PreviewLifecycleRule counts the existing objects that PutLifecycleRule with the same input would cause to be
	// deleted. It changes nothing.
	PreviewLifecycleRule = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/lifecycle/preview",
		(*Handler).previewLifecycleRule)
	// RunLifecycle starts to apply a bucket's lifecycle rules now, and returns the node that does so.
	RunLifecycle = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/lifecycle/run", (*Handler).runLifecycle)
	// SetStorageClass sets the storage class of a bucket's new objects.
	SetStorageClass = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/storage-class",
		(*Handler).setStorageClass)
	// SetConsistency sets a bucket's default consistency level.
	SetConsistency = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/consistency", (*Handler).setConsistency)
	// SetOfflineReads sets whether nodes that are cut off from the cluster serve reads of a bucket.
	SetOfflineReads = newResourceOperation(ScopeAdmin, "PUT /v1/buckets/{name}/offline-reads",
		(*Handler).setOfflineReads)
	// SetQuota changes a bucket's quota.
	SetQuota = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/quota", (*Handler).setQuota)
	// SetWebsite enables static website hosting for a bucket.
	SetWebsite = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/website", (*Handler).setWebsite)
	// DisableWebsite deletes a bucket's website configuration. Public objects stay public.
	DisableWebsite = newResourceOperation(ScopeKeys, "DELETE /v1/buckets/{name}/website", (*Handler).disableWebsite)
	// ChangeTags sets and removes tags of a bucket.
	ChangeTags = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/tags", (*Handler).changeTags)
	// SetEncryption sets whether a bucket rejects uploads with customer-provided keys.
	SetEncryption = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/encryption", (*Handler).setEncryption)
)

// Access: grants, bucket policies, ACLs and presigned URLs.
var (
	// GrantPermissions grants an access key permissions on a bucket.
	GrantPermissions = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/allow", (*Handler).grantPermissions)
	// RevokePermissions revokes permissions of an access key on a bucket.
	RevokePermissions = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/deny", (*Handler).revokePermissions)
	// SetPolicy replaces or removes a bucket's policy.
	SetPolicy = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/policy", (*Handler).setPolicy)
	// MakePublic lets everybody read the objects under a prefix. Other policy statements are kept.
	MakePublic = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/public", (*Handler).makePublic)
	// MakePrivate revokes public access to a prefix, or all public access.
	MakePrivate = newResourceOperation(ScopeKeys, "POST /v1/buckets/{name}/private", (*Handler).makePrivate)
	// SetPublicAccessBlock replaces a bucket's public access block. If no option is set, it removes the block.
	SetPublicAccessBlock = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/public-access-block",
		(*Handler).setPublicAccessBlock)
	// SetACLs enables or disables the ACLs of a bucket and its objects.
	SetACLs = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/acls", (*Handler).setACLs)
	// ExplainAccess reports whether an S3 request would be allowed, and which rule decides it.
	ExplainAccess = newResourceOperation(ScopeRead, "POST /v1/buckets/{name}/explain", (*Handler).explainAccess)
	// PresignURL returns a presigned URL for an object or a listing.
	PresignURL = newResourceOperation(ScopeKeys, "GET /v1/buckets/{name}/presign", (*Handler).presignURL)
	// SendS3Request serves an unsigned S3 request with all permissions on all buckets. Object lock and the Deny
	// statements of policies still apply.
	SendS3Request = newRawOperation[[]byte](ScopeKeys, "/v1/s3", MediaAny, (*Handler).serveOperatorS3)
)

// Keys: the access keys of S3 and K2V clients.
var (
	// ListKeys lists all access keys, without their secrets.
	ListKeys = newOperation(ScopeRead, "GET /v1/keys", (*Handler).listKeys)
	// CreateKey creates an access key, and returns it with its secret.
	CreateKey = newOperation(ScopeKeys, "POST /v1/keys", (*Handler).createKey)
	// ImportKey creates an access key with a given ID and secret.
	ImportKey = newOperation(ScopeKeys, "POST /v1/keys/import", (*Handler).importKey)
	// GetKey returns an access key without its secret.
	GetKey = newResourceOperation(ScopeRead, "GET /v1/keys/{id}", (*Handler).keyInfo)
	// GetKeySecret returns an access key with its secret.
	GetKeySecret = newResourceOperation(ScopeKeys, "GET /v1/keys/{id}/secret", (*Handler).keySecret)
	// RotateKey replaces the secret of an access key.
	RotateKey = newResourceOperation(ScopeKeys, "POST /v1/keys/{id}/rotate", (*Handler).rotateKey)
	// SetKeyQuota limits the total size of the buckets that an access key owns.
	SetKeyQuota = newResourceOperation(ScopeKeys, "PUT /v1/keys/{id}/quota", (*Handler).setKeyQuota)
	// DeleteKey revokes an access key and removes its grants.
	DeleteKey = newResourceOperation(ScopeKeys, "DELETE /v1/keys/{id}", (*Handler).deleteKey)
)

// Identities: users, groups and roles, with their policies and trust rules.
var (
	// ListIdentities lists users, groups and roles.
	ListIdentities = newOperation(ScopeRead, "GET /v1/identities", (*Handler).listIdentities)
	// CreateIdentity creates a user, group or role.
	CreateIdentity = newOperation(ScopeKeys, "POST /v1/identities", (*Handler).createIdentity)
	// GetIdentity returns a user, group, role or access key. The slash in an ID must be escaped as %2F.
	GetIdentity = newResourceOperation(ScopeRead, "GET /v1/identities/{id}", (*Handler).getIdentity)
	// UpdateIdentity changes the policy, groups, trust rules or status of a user, group, role or access key.
	UpdateIdentity = newResourceOperation(ScopeKeys, "POST /v1/identities/{id}", (*Handler).updateIdentity)
	// DeleteIdentity deletes a user, group or role, with its access keys, share links and grants.
	DeleteIdentity = newResourceOperation(ScopeKeys, "DELETE /v1/identities/{id}", (*Handler).deleteIdentity)
	// CreatePlace creates a private place for a user, or a shared one for a group. It is safe to repeat, and never
	// grants access to an existing bucket.
	CreatePlace = newOperation(ScopeKeys, "POST /v1/places", (*Handler).createPlace)
	// GetDefaultQuota returns the quota of new users and places.
	GetDefaultQuota = newOperation(ScopeRead, "GET /v1/default-quota", (*Handler).getDefaultQuota)
	// SetDefaultQuota replaces the quota of new users and places. Existing ones keep theirs.
	SetDefaultQuota = newOperation(ScopeKeys, "PUT /v1/default-quota", (*Handler).setDefaultQuota)
	// SignOutIdentity ends the sessions of a user or role, or gives a share link a new URL. For a user, that
	// includes the temporary credentials that were obtained with its access keys.
	SignOutIdentity = newResourceOperation(ScopeKeys, "POST /v1/identities/{id}/sign-out", (*Handler).signOutIdentity)
)

// Object lock: the maximum retention, and the admin requests that object lock delays.
var (
	// GetObjectLockStatus returns the cluster's maximum retention and the delayed requests.
	GetObjectLockStatus = newOperation(ScopeRead, "GET /v1/object-lock", (*Handler).objectLockStatus)
	// SetClusterMaxRetention sets the cluster's maximum retention.
	SetClusterMaxRetention = newOperation(ScopeAdmin, "PUT /v1/object-lock", (*Handler).setClusterMaxRetention)
	// SetObjectLock enables versioning and object lock on a bucket, and replaces its default retention.
	SetObjectLock = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/object-lock", (*Handler).setObjectLock)
	// SetMaxRetention sets a bucket's maximum retention.
	SetMaxRetention = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/max-retention",
		(*Handler).setMaxRetention)
	// CancelDelayedRequest cancels a delayed request.
	CancelDelayedRequest = newResourceOperation(ScopeAdmin, "DELETE /v1/object-lock/requests/{id}",
		(*Handler).cancelDelayedRequest)
)

// Alerts: the receivers of a message when a warning of the status appears or clears.
var (
	// ListAlertDestinations lists the alert destinations with their backlogs.
	ListAlertDestinations = newOperation(ScopeRead, "GET /v1/alerts", (*Handler).listAlertDestinations)
	// SetAlertDestination adds an alert destination, or changes its URL.
	SetAlertDestination = newResourceOperation(ScopeAdmin, "PUT /v1/alerts/{name}", (*Handler).setAlertDestination)
	// RemoveAlertDestination removes an alert destination.
	RemoveAlertDestination = newResourceOperation(ScopeAdmin, "DELETE /v1/alerts/{name}",
		(*Handler).removeAlertDestination)
	// TestAlertDestination sends a test message from the responding node.
	TestAlertDestination = newResourceOperation(ScopeAdmin, "POST /v1/alerts/{name}/test",
		(*Handler).testAlertDestination)
)

// Notifications: the webhooks that receive events of buckets.
var (
	// GetNotifications returns a bucket's webhooks with their delivery status.
	GetNotifications = newResourceOperation(ScopeKeys, "GET /v1/buckets/{name}/notifications",
		(*Handler).notificationStatus)
	// SetNotification adds a private webhook to a bucket, or changes the one with the same URL.
	SetNotification = newResourceOperation(ScopeAdmin, "PUT /v1/buckets/{name}/notifications",
		(*Handler).setNotification)
	// SubscribeWebhook sends a bucket's events to a shared webhook.
	SubscribeWebhook = newResourceOperation(ScopeKeys, "PUT /v1/buckets/{name}/notifications/shared",
		(*Handler).subscribeWebhook)
	// RemoveNotification removes one webhook from a bucket.
	RemoveNotification = newResourceOperation(ScopeAdmin, "POST /v1/buckets/{name}/notifications/remove",
		(*Handler).removeNotification)
	// DeleteNotifications removes all webhooks from a bucket.
	DeleteNotifications = newResourceOperation(ScopeAdmin, "DELETE /v1/buckets/{name}/notifications",
		(*Handler).deleteAllNotifications)
	// ListWebhooks lists the shared webhooks.
	ListWebhooks = newOperation(ScopeKeys, "GET /v1/webhooks", (*Handler).listWebhooks)
	// SetWebhook creates or changes a shared webhook.
	SetWebhook = newResourceOperation(ScopeAdmin, "PUT /v1/webhooks/{name}", (*Handler).setWebhook)
	// DeleteWebhook deletes a shared webhook.
	DeleteWebhook = newResourceOperation(ScopeAdmin, "DELETE /v1/webhooks/{name}", (*Handler).deleteWebhook)
)

// Replication: replicating buckets to other S3 stores, and importing from them.
var (
	// GetReplication returns a bucket's replication target and backlog.
	GetReplication = newResourceOperation(ScopeRead, "GET /v1/buckets/{name}/replication",
		(*Handler).replicationStatus)
	// SetReplication sets a bucket's replication target.
	SetReplication = newResourceOperation(ScopeAdmin, "PUT /v1/buckets/{name}/replication", (*Handler).setReplication)
	// DisableReplication disables the replication of a bucket.
	DisableReplication = newResourceOperation(ScopeAdmin, "DELETE /v1/buckets/{name}/replication",
		(*Handler).disableReplication)
	// SetReadThrough sets the source from which a bucket reads objects that have not been imported yet.
	SetReadThrough = newResourceOperation(ScopeAdmin, "PUT /v1/buckets/{name}/read-through", (*Handler).setImportSource)
	// DisableReadThrough stops a bucket from reading missing objects from the source of an import.
	DisableReadThrough = newResourceOperation(ScopeAdmin, "DELETE /v1/buckets/{name}/read-through",
		(*Handler).clearImportSource)
	// ListUnlistedKeys lists the object keys that read-through has found although the source's listings omit them.
	ListUnlistedKeys = newResourceOperation(ScopeAdmin, "GET /v1/buckets/{name}/read-through/unlisted",
		(*Handler).listUnlistedKeys)
)

// Maintenance: verification, scrubs, lost blocks and background jobs.
var (
	// GetIntegrity returns the health of the replicas and the latest verification reports.
	GetIntegrity = newOperation(ScopeRead, "GET /v1/verify", (*Handler).getIntegrity)
	// StartVerification starts reading and comparing the replicas, and returns the report so far.
	StartVerification = newOperation(ScopeAdmin, "POST /v1/verify", (*Handler).beginVerification)
	// CancelVerification cancels the verifications that the responding node is running.
	CancelVerification = newOperation(ScopeAdmin, "DELETE /v1/verify", (*Handler).cancelVerification)
	// GetScrubStatus returns the progress and results of the responding node's scrub.
	GetScrubStatus = newOperation(ScopeRead, "GET /v1/scrub", (*Handler).scrubStatus)
	// StartScrub starts a scrub of the responding node.
	StartScrub = newOperation(ScopeAdmin, "POST /v1/scrub", (*Handler).startScrub)
	// ListLostBlocks returns one page of the blocks that no reachable replica holds.
	ListLostBlocks = newOperation(ScopeRead, "GET /v1/blocks/lost", (*Handler).lostBlocks)
	// MarkBlocksLost marks blocks that no node holds as lost.
	MarkBlocksLost = newOperation(ScopeAdmin, "POST /v1/blocks/mark-lost", (*Handler).markBlocksLost)
	// ListLostData returns one page of the objects, K2V items and records that cannot be read.
	ListLostData = newOperation(ScopeRead, "GET /v1/lost", (*Handler).listLostData)
	// DiscardLostRows discards some of the responding node's lost rows. It is served only on the node's socket.
	DiscardLostRows = newOperation(ScopeAdmin, "POST /v1/lost/discard", (*Handler).discardLostRows)
	// ExpediteGC reclaims the space of overwritten and deleted data within minutes.
	ExpediteGC = newOperation(ScopeAdmin, "POST /v1/gc", (*Handler).expediteGC)
	// CreateSnapshot takes a snapshot of the responding node's metadata.
	CreateSnapshot = newOperation(ScopeAdmin, "POST /v1/snapshots", (*Handler).createSnapshot)
	// ListJobs lists the background jobs of the responding node.
	ListJobs = newOperation(ScopeRead, "GET /v1/jobs", (*Handler).listJobs)
	// PauseJob pauses a background job.
	PauseJob = newResourceOperation(ScopeAdmin, "POST /v1/jobs/{name}/pause", (*Handler).pauseJob)
	// ResumeJob resumes a paused background job.
	ResumeJob = newResourceOperation(ScopeAdmin, "POST /v1/jobs/{name}/resume", (*Handler).resumeJob)
	// ThrottleJob sets the rate limit of a background job.
	ThrottleJob = newResourceOperation(ScopeAdmin, "POST /v1/jobs/{name}/throttle", (*Handler).throttleJob)
)

// Tokens: admin tokens and console sessions.
var (
	// ListTokens lists the admin tokens, without their secrets.
	ListTokens = newOperation(ScopeRead, "GET /v1/tokens", (*Handler).listTokens)
	// CreateToken creates an admin token, and returns it with its secret.
	CreateToken = newOperation(ScopeAdmin, "POST /v1/tokens", (*Handler).createToken)
	// DeleteToken revokes an admin token.
	DeleteToken = newResourceOperation(ScopeAdmin, "DELETE /v1/tokens/{name}", (*Handler).deleteToken)
	// CreateSignInLink creates a single-use link to the console. It is served only on the node's socket.
	CreateSignInLink = newOperation(ScopeAdmin, "POST /v1/sign-in-links", (*Handler).createSignInLink)
	// SignOutAll ends the sessions from the responding node's sign-in links. People who signed in with their
	// account stay signed in: see SignOutIdentity.
	SignOutAll = newOperation(ScopeAdmin, "DELETE /v1/sessions", (*Handler).signOutAll)
	// SignIn exchanges the code of a sign-in link for a console session. The code is sent as the bearer token.
	SignIn = newRawOperation[Token](ScopeNone, "POST /v1/session", MediaJSON, (*Handler).signIn)
	// GetSession returns the name and scope of the request's token or session.
	GetSession = newOperation(ScopeRead, "GET /v1/session", (*Handler).currentToken)
	// SignOut ends the request's console session. For a person, it ends all of their sessions.
	SignOut = newOperation(ScopeRead, "DELETE /v1/session", (*Handler).signOut)
)

// Providers: the OpenID providers that people sign in with, and whose tokens can assume roles.
var (
	// ListProviders lists the OpenID providers, without their client secrets.
	ListProviders = newOperation(ScopeRead, "GET /v1/providers", (*Handler).listProviders)
	// SetProvider adds an OpenID provider, or replaces the settings of the one with the same issuer.
	SetProvider = newResourceOperation(ScopeAdmin, "PUT /v1/providers/{name}", (*Handler).setProvider)
	// RemoveProvider removes an OpenID provider, and ends the sessions that came from it.
	RemoveProvider = newResourceOperation(ScopeAdmin, "DELETE /v1/providers/{name}", (*Handler).removeProvider)
	// GetLoginOptions returns the name of the provider that people sign in with.
	GetLoginOptions = newOperation(ScopeNone, "GET /v1/login", (*Handler).getLoginOptions)
	// StartLogin returns the provider's URL at which a person signs in.
	StartLogin = newOperation(ScopeNone, "POST /v1/login", (*Handler).startLogin)
	// FinishLogin exchanges the provider's authorization code for a session of 12 hours.
	FinishLogin = newOperation(ScopeNone, "POST /v1/login/finish", (*Handler).finishLogin)
)

// Passwords: invitations and the built-in sign-in. Passwords and invitation tokens need HTTPS or loopback.
var (
	// InviteUser returns a link with which a person sets a user's password. It removes the previous password and
	// passkeys, and ends the user's sessions. If a group of the user has a scope, it requires the scope admin.
	InviteUser = newResourceOperation(ScopeKeys, "POST /v1/identities/{id}/invitation", (*Handler).inviteUser)
	// CheckInvitation returns the user of an invitation, without using it up.
	CheckInvitation = newOperation(ScopeNone, "POST /v1/invitation/check", (*Handler).checkInvitation)
	// AcceptInvitation sets the password, and returns a session. If a retry fails with invitation_used, sign in with
	// the password of the first attempt.
	AcceptInvitation = newOperation(ScopeNone, "POST /v1/invitation/accept", (*Handler).acceptInvitation)
	// LoginWithPassword exchanges a name and a password for a session of 12 hours.
	LoginWithPassword = newOperation(ScopeNone, "POST /v1/login/password", (*Handler).loginWithPassword)
	// ChangeMyPassword changes the person's password, which ends their sessions, and returns a new session.
	ChangeMyPassword = newOperation(ScopeUser, "POST /v1/my/password", asPerson((*Handler).changeMyPassword))
)

// Passkeys: sign-in with WebAuthn. A challenge works once, at any node whose console has the same host name.
var (
	// StartPasskeyLogin returns a challenge for a passkey to sign.
	StartPasskeyLogin = newOperation(ScopeNone, "POST /v1/login/passkey/start", (*Handler).startPasskeyLogin)
	// FinishPasskeyLogin exchanges a signed challenge for a session of 12 hours.
	FinishPasskeyLogin = newOperation(ScopeNone, "POST /v1/login/passkey", (*Handler).finishPasskeyLogin)
	// ListMyPasskeys lists the person's passkeys, oldest first.
	ListMyPasskeys = newOperation(ScopeUser, "GET /v1/my/passkeys", asPerson((*Handler).listMyPasskeys))
	// StartMyPasskey verifies the person's password, and returns a challenge with which this session can add a passkey.
	StartMyPasskey = newOperation(ScopeUser, "POST /v1/my/passkeys/start", asPerson((*Handler).startMyPasskey))
	// AddMyPasskey stores the passkey that a device has created.
	AddMyPasskey = newOperation(ScopeUser, "POST /v1/my/passkeys", asPerson((*Handler).addMyPasskey))
	// RemoveMyPasskey removes one of the person's passkeys. It ends no session.
	RemoveMyPasskey = newResourceOperation(ScopeUser, "DELETE /v1/my/passkeys/{id}",
		asPerson((*Handler).removeMyPasskey))
)

// Sharing: links that let anybody read a folder, or upload to it.
var (
	// ListShareLinks lists all share links, without their URLs.
	ListShareLinks = newOperation(ScopeRead, "GET /v1/share-links", (*Handler).listShareLinks)
	// CreateShareLink creates a share link, and returns it with its URL.
	CreateShareLink = newOperation(ScopeKeys, "POST /v1/share-links", (*Handler).createShareLink)
	// GetShareLimits returns the maximum lifetime of share links.
	GetShareLimits = newOperation(ScopeRead, "GET /v1/share-limits", (*Handler).getShareLimits)
	// SetShareLimits sets the maximum lifetime of share links, including existing ones.
	SetShareLimits = newOperation(ScopeAdmin, "PUT /v1/share-limits", (*Handler).setShareLimits)
	// DeleteShareLink revokes a share link.
	DeleteShareLink = newResourceOperation(ScopeKeys, "DELETE /v1/share-links/{id}", (*Handler).deleteShareLink)
)

// Account: the files, access keys and share links of the person who has signed in.
var (
	// GetMyAccount returns the person's user, groups and scope.
	GetMyAccount = newOperation(ScopeUser, "GET /v1/my/account", asPerson((*Handler).getMyAccount))
	// EndMySessions signs the person out in all browsers. Their access keys and share links stay valid.
	EndMySessions = newOperation(ScopeUser, "POST /v1/my/sign-out", asPerson((*Handler).endMySessions))
	// ListMyBuckets lists the buckets and folders that the person has access to.
	ListMyBuckets = newOperation(ScopeUser, "GET /v1/my/buckets", asPerson((*Handler).listMyBuckets))
	// ListMyUsage lists the usage of the person's private places, shared places and other buckets, in that order.
	ListMyUsage = newOperation(ScopeUser, "GET /v1/my/usage", asPerson((*Handler).listMyUsage))
	// PresignMyURL returns a presigned URL with the person's permissions. It expires with the session at the latest.
	PresignMyURL = newResourceOperation(ScopeUser, "GET /v1/my/buckets/{name}/presign",
		asPerson((*Handler).presignMyURL))
	// ListMyKeys lists the person's access keys, without their secrets.
	ListMyKeys = newOperation(ScopeUser, "GET /v1/my/keys", asPerson((*Handler).listMyKeys))
	// CreateMyKey creates an access key that acts as the person, and returns it with its secret.
	CreateMyKey = newOperation(ScopeUser, "POST /v1/my/keys", asPerson((*Handler).createMyKey))
	// DeleteMyKey revokes one of the person's access keys.
	DeleteMyKey = newResourceOperation(ScopeUser, "DELETE /v1/my/keys/{id}", asPerson((*Handler).deleteMyKey))
	// GetMyShareLimits returns the maximum lifetime of the person's share links.
	GetMyShareLimits = newOperation(ScopeUser, "GET /v1/my/share-limits", asPerson((*Handler).getMyShareLimits))
	// ListMyShareLinks lists the person's share links with their URLs.
	ListMyShareLinks = newOperation(ScopeUser, "GET /v1/my/share-links", asPerson((*Handler).listMyShareLinks))
	// CreateMyShareLink creates a share link for a folder that the person has access to.
	CreateMyShareLink = newOperation(ScopeUser, "POST /v1/my/share-links", asPerson((*Handler).createMyShareLink))
	// DeleteMyShareLink revokes one of the person's share links.
	DeleteMyShareLink = newResourceOperation(ScopeUser, "DELETE /v1/my/share-links/{id}",
		asPerson((*Handler).deleteMyShareLink))
)

// Monitoring: health probes, metrics and recent requests.
var (
	// CheckLiveness succeeds while the process is responsive.
	CheckLiveness = newRawOperation[string](ScopeNone, "GET /livez", MediaText, (*Handler).serveLivez)
	// CheckReadiness succeeds while the node serves requests. Otherwise it returns status 503 with the reason.
	CheckReadiness = newRawOperation[string](ScopeNone, "GET /readyz", MediaText, (*Handler).serveReadyz)
	// GetMetrics returns the node's Prometheus metrics. Programs on the node's machine need no token.
	GetMetrics = newRawOperation[string](ScopeMetrics, "GET /metrics", MediaText, (*Handler).serveMetrics)
	// GetTraffic returns the responding node's request counts for each minute of the last hour.
	GetTraffic = newOperation(ScopeRead, "GET /v1/traffic", (*Handler).getTraffic)
	// ListDeniedRequests lists the latest requests that the responding node denied. It requires the keys scope
	// because a client that swaps its key ID and secret sends the secret as the ID.
	ListDeniedRequests = newOperation(ScopeKeys, "GET /v1/denied-requests", (*Handler).listDeniedRequests)
	// GetClusterNodes returns the uptime and the disks of every node.
	GetClusterNodes = newOperation(ScopeRead, "GET /v1/cluster/nodes", (*Handler).getClusterNodes)
	// GetClusterJobs lists the background jobs of every node.
	GetClusterJobs = newOperation(ScopeRead, "GET /v1/cluster/jobs", (*Handler).getClusterJobs)
	// GetClusterTraffic returns every node's request counts for each minute of the last hour.
	GetClusterTraffic = newOperation(ScopeRead, "GET /v1/cluster/traffic", (*Handler).getClusterTraffic)
	// GetClusterDeniedRequests lists the latest requests that each node denied.
	GetClusterDeniedRequests = newOperation(ScopeKeys, "GET /v1/cluster/denied-requests",
		(*Handler).getClusterDeniedRequests)
	// TraceRequests follows the S3 and K2V requests of the cluster. The first call returns only a cursor. A call
	// with a cursor waits up to three seconds, and returns the requests since then and the next cursor. It requires
	// the keys scope because requests contain object keys, and may contain a secret in place of a key ID.
	TraceRequests = newOperation(ScopeKeys, "GET /v1/trace", (*Handler).traceRequests)
	// GetOpenAPI returns the OpenAPI document that describes this API.
	GetOpenAPI = newRawOperation[map[string]any](ScopeRead, "GET /v1/openapi.json", MediaJSON, (*Handler).serveOpenAPI)
)

// Mail: the mail server's configuration and buckets.
var (
	// GetMailConfig returns the configuration of the responding node's mail server.
	GetMailConfig = newOperation(ScopeRead, "GET /v1/mail", (*Handler).getMailConfig)
	// ProxyMailS3 forwards an S3 request to the mail buckets, signed with the mail access key.
	ProxyMailS3 = newRawOperation[[]byte](ScopeAdmin, "/v1/mail/s3/", MediaAny, (*Handler).proxyMailS3)
	// ProxyMailK2V forwards a K2V request to the mail buckets, signed with the mail access key.
	ProxyMailK2V = newRawOperation[[]byte](ScopeAdmin, "/v1/mail/k2v/", MediaAny, (*Handler).proxyMailK2V)
)

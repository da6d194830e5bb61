package warning

// The order of the declarations is the order of the warnings of one severity in the status. A cause must precede its
// symptoms. Each variable holds the code of its kind.

// Nodes and disks that are out of service. They precede lost data, because the operator should try to bring them
// back before giving anything up.
var (
	NodeOffline = declare("node-offline", Spec{
		Severity: Normal,
		Summary:  "A storage node is offline.",
	})
	DiskFailed = declare("disk-failed", Spec{
		Severity: Critical,
		Summary:  "A disk is missing, or [has failed](../how-to/disks.md).",
	})
	DiskHung = declare("disk-hung", Spec{
		Severity:    Critical,
		Summary:     "Requests to a disk neither finish nor fail.",
		AlertTiming: AlertAtOnce,
	})
	DiskReadOnly = declare("disk-read-only", Spec{
		Severity: Critical,
		Summary:  "A disk or the data directory is read-only.",
	})
	DiskPermissions = declare("disk-permissions", Spec{
		Severity: Critical,
		Summary:  "The node's user may not read some block files.",
	})
	DiskUnlisted = declare("disk-unlisted", Spec{
		Severity: Critical,
		Summary:  "Unavailable blocks may be on a disk that `data.disks` no longer lists.",
	})
	DiskUnion = declare("disk-union", Spec{
		Severity: Normal,
		Summary:  "A node keeps data on [a union of disks](../how-to/disks.md#unions-of-disks).",
	})
	RowsReadErrors = declare("rows-read-errors", Spec{
		Severity: Critical,
		Summary:  "Read errors make some metadata unavailable, and no replica can supply it.",
		Fault:    "a disk fails to read some metadata",
	})
	DiskReadErrors = declare("disk-read-errors", Spec{
		Severity: Normal,
		Summary:  "A disk has failed to read data since its last clean scrub.",
		SymptomOf: []Relation{
			symptomOf(SameNode, Title, RowsReadErrors),
			symptomOf(SameDisk, Title, DiskFailed),
		},
	})
	DiskOutOfInodes = declare("disk-out-of-inodes", Spec{
		Severity: Critical,
		Summary:  "A file system cannot create more files.",
	})
	DiskFull = declare("disk-full", Spec{
		Severity:      Critical,
		Summary:       "A disk [is full](../how-to/disk-space.md), or has reached a quota of its file system.",
		GeneralRemedy: "Free up space, or add disks or nodes. To see what takes the space, run `granary usage`.",
		SymptomOf: []Relation{
			symptomOf(SameNode, Title|Remedy, DiskOutOfInodes),
			symptomOf(SameNode, Title|Remedy),
		},
	})
)

// Damaged and unavailable data. The advice about read errors must come before any advice to replace or delete
// objects.
var (
	PackUnreadable = declare("pack-unreadable", Spec{
		Severity:  Critical,
		Summary:   "A file that holds many blocks cannot be read.",
		SymptomOf: []Relation{symptomOf(SameDisk, Title, DiskFailed)},
	})
	MetadataDamaged = declare("metadata-damaged", Spec{
		Severity: Critical,
		Summary:  "A node has found faults in the structure of its metadata store.",
		Fault:    "the metadata of a node is damaged",
	})
	RowsLost = declare("rows-lost", Spec{
		Severity:   Critical,
		Summary:    "Some metadata is damaged, and no replica can repair it.",
		Fault:      "some metadata is lost",
		IsDataLoss: true,
	})
	BlocksUnavailable = declare("blocks-unavailable", Spec{
		Severity:   Critical,
		Summary:    "Blocks that objects need are on no reachable node.",
		Fault:      "some objects have blocks that are on no reachable node",
		IsDataLoss: true,
		IsShared:   true,
		SymptomOf: []Relation{
			symptomOf(SameNode, Title, DiskFailed, DiskHung, DiskPermissions, DiskUnlisted),
			symptomOf(Anywhere, Title|Remedy, RowsReadErrors, DiskReadErrors),
		},
	})
	ObjectsUnreadable = declare("objects-unreadable", Spec{
		Severity:   Critical,
		Summary:    "A read or a verification has found objects without an intact replica.",
		Fault:      "some objects are unreadable",
		IsDataLoss: true,
		IsShared:   true,
		SymptomOf: []Relation{
			symptomOf(Anywhere, Title|Remedy, RowsReadErrors, DiskReadErrors),
			symptomOf(Anywhere, Title|Cause, BlocksUnavailable),
			symptomOf(Anywhere, Title, DiskFailed, DiskHung, DiskPermissions, DiskUnlisted),
			symptomOf(Anywhere, Title|Cause|Remedy),
		},
	})
)

// Other reasons for which requests fail.
var (
	ReplicasDeadlocked = declare("replicas-deadlocked", Spec{
		Severity: Critical,
		Summary:  "Too many nodes were rolled back or emptied to catch up from each other.",
	})
	ReplicasMerging = declare("replicas-merging", Spec{
		Severity: Critical,
		Summary:  "An operator has approved a merge of the replicas, which is still running.",
	})
	RestoreUnfinished = declare("restore-unfinished", Spec{
		Severity: Critical,
		Summary:  "The cluster was created from a backup, and the restore has not finished.",
	})
	PartitionsUnavailable = declare("partitions-unavailable", Spec{
		Severity: Critical,
		Summary:  "Some partitions have no complete replica that can be reached.",
		SymptomOf: []Relation{
			symptomOf(Anywhere, Title, ReplicasDeadlocked, ReplicasMerging),
			symptomOf(Anywhere, Title, NodeOffline),
		},
	})
	NoQuorum = declare("no-quorum", Spec{
		Severity:  Critical,
		Summary:   "Too few nodes are online to change buckets, access keys or the layout.",
		SymptomOf: []Relation{symptomOf(Anywhere, Title|Cause, NodeOffline)},
	})
	NodeKeyShared = declare("node-key-shared", Spec{
		Severity: Critical,
		Summary:  "Several machines seem to run with the key of one node.",
		Fault:    "several machines use the key of one node",
	})
	FutureTimestamps = declare("future-timestamps", Spec{
		Severity: Critical,
		Summary:  "A [wrong clock](../how-to/troubleshooting.md) has left a node's timestamps in the future.",
		Fault:    "the timestamps of a node are in the future",
	})
	RowsUnsupported = declare("rows-unsupported", Spec{
		Severity: Critical,
		Summary:  "A node has found rows that a newer version has written.",
		Fault:    "some metadata has an unsupported format",
	})
	DocumentUnsupported = declare("document-unsupported", Spec{
		Severity: Critical,
		Summary:  "A node cannot read the list of members and the layout that its peers send.",
		Fault:    "some metadata has an unsupported format",
	})
	RequestDelayed = declare("request-delayed", Spec{
		Severity: Normal,
		Summary:  "An admin token has requested an operation that could destroy locked data.",
	})
	DateUnconfirmed = declare("date-unconfirmed", Spec{
		Severity: Normal,
		Summary:  "The date has jumped, and nobody has confirmed it.",
		IsShared: true,
	})
	TransfersFailing = declare("transfers-failing", Spec{
		Severity: Normal,
		Summary:  "A node is online, but transfers with it keep failing.",
	})
	AntiEntropyFailing = declare("anti-entropy-failing", Spec{
		Severity: Normal,
		Summary:  "A node is online, but cannot compare its metadata with that of its peers.",
	})
)

// Missing replicas, and disks that may be failing.
var (
	PartitionsAtRisk = declare("partitions-at-risk", Spec{
		Severity:        Normal,
		Summary:         "Some partitions have only one complete replica that can be reached.",
		AlertsAsSymptom: true,
		SymptomOf: []Relation{
			symptomOf(Anywhere, Title, ReplicasDeadlocked, ReplicasMerging),
			symptomOf(Anywhere, Title, NodeOffline),
			symptomOf(Anywhere, Title, PartitionsUnavailable),
		},
	})
	DiskCorruption = declare("disk-corruption", Spec{
		Severity:  Normal,
		Summary:   "A disk has returned corrupt blocks since its last clean scrub.",
		SymptomOf: []Relation{symptomOf(SameDisk, Title, DiskFailed)},
	})
	MetadataCorruption = declare("metadata-corruption", Spec{
		Severity: Normal,
		Summary:  "A disk has returned corrupt metadata since its last clean scrub.",
		SymptomOf: []Relation{
			symptomOf(SameNode, Title, MetadataDamaged, RowsLost),
			symptomOf(SameNode, Title),
		},
	})
	RowsUnreadable = declare("rows-unreadable", Spec{
		Severity:        Normal,
		Summary:         "Some metadata of a node is unreadable, and awaits its repair.",
		Fault:           "the metadata of a node is damaged",
		AlertsAsSymptom: true,
		SymptomOf: []Relation{
			symptomOf(SameNode, Title, RowsReadErrors, DiskReadErrors),
			symptomOf(SameNode, Title, MetadataDamaged, RowsLost, MetadataCorruption),
		},
	})
	NodeSyncing = declare("node-syncing", Spec{
		Severity:        Normal,
		Summary:         "A node is still copying its share of the data.",
		AlertsAsSymptom: true,
		SymptomOf: []Relation{
			symptomOf(Anywhere, Title, ReplicasDeadlocked, ReplicasMerging),
			symptomOf(Anywhere, Title, PartitionsUnavailable, PartitionsAtRisk),
		},
	})
	BlocksUnconfirmed = declare("blocks-unconfirmed", Spec{
		Severity:    Normal,
		Summary:     "A node is searching its disks, as it does after every start and disk failure.",
		AlertTiming: AlertAfterRestart,
		SymptomOf:   []Relation{symptomOf(AboutNode, Title, DiskFailed, DiskHung, DiskReadOnly, DiskPermissions)},
	})
	NodeCatchingUp = declare("node-catching-up", Spec{
		Severity:    Normal,
		Summary:     "A node is receiving the writes that it has missed.",
		AlertTiming: AlertAfterRestart,
	})
	NodeStillNeeded = declare("node-still-needed", Spec{
		Severity: Normal,
		Summary:  "A node has left the layout, but may hold blocks that others lack.",
	})
	NodeLost = declare("node-lost", Spec{
		Severity:  Normal,
		Summary:   "A node is marked lost, but is still a member; or it has been removed, but not replaced.",
		SymptomOf: []Relation{symptomOf(Anywhere, Title, NodeOffline)},
	})
	GatewayOffline = declare("gateway-offline", Spec{
		Severity: Normal,
		Summary:  "A member without partitions is offline.",
	})
	NodesDisconnected = declare("nodes-disconnected", Spec{
		Severity: Normal,
		Summary:  "Two running nodes have neither a direct connection nor a relay.",
	})
	DrainIncomplete = declare("drain-incomplete", Spec{
		Severity: Normal,
		Summary:  "A disk that is being drained still has the only copy of some blocks on its node.",
	})
)

// A lack of space.
var (
	NodeNearlyFull = declare("node-nearly-full", Spec{
		Severity: Normal,
		Summary:  "A node is 85 % full, or will be full within two weeks.",
		SymptomOf: []Relation{
			{
				Causes:  []string{DiskFailed, DiskHung, DiskReadOnly, DiskPermissions},
				Match:   SameNode,
				Variant: VariantDiskMissing,
			},
			symptomOf(SameNode, Title|Remedy, DiskFull, DiskOutOfInodes),
		},
	})
	DiskNearlyFull = declare("disk-nearly-full", Spec{
		Severity:        Normal,
		Summary:         "A disk has less than 5 % of free space, or no room for a metadata snapshot.",
		GeneralRemedy:   "Free up space, or add disks or nodes. To see what takes the space, run `granary usage`.",
		AlertsAsSymptom: true,
		SymptomOf: []Relation{
			symptomOf(SameNode, Title|Remedy, DiskFull, DiskOutOfInodes),
			symptomOf(SameNode, Title, NodeNearlyFull),
		},
	})
	DisksSharePool = declare("disks-share-pool", Spec{
		Severity:          Normal,
		Summary:           "Two block disks of a node are in one ZFS pool or Btrfs file system.",
		AcknowledgedUntil: "another block disk shares a pool",
	})
	CompactionStalled = declare("compaction-stalled", Spec{
		Severity:  Normal,
		Summary:   "The space of deleted metadata and small objects cannot be freed.",
		SymptomOf: []Relation{symptomOf(SameNode, Title|Cause|Remedy, DiskFull)},
	})
	CompactionPaused = declare("compaction-paused", Spec{
		Severity:  Normal,
		Summary:   "The space of deleted blocks cannot be freed on this file system.",
		SymptomOf: []Relation{symptomOf(SameNode, Title|Cause|Remedy, DiskFull)},
	})
	SpaceRetained = declare("space-retained", Spec{
		Severity:  Note,
		Summary:   "A node is full, and deleted data does not free its space at once.",
		SymptomOf: []Relation{symptomOf(Anywhere, Remedy, DiskFull, DiskOutOfInodes, NodeNearlyFull)},
	})
)

// Backups.
var (
	BackupBucketShrunk = declare("backup-bucket-shrunk", Spec{
		Severity: Normal,
		Summary:  "Most of a bucket [has disappeared](../how-to/backup-security.md#buckets-that-shrink).",
	})
	BackupDamaged = declare("backup-damaged", Spec{
		Severity: Normal,
		Summary:  "A backup has [damage](../how-to/backup-security.md#verification) that is not repaired.",
	})
	BackupFailed = declare("backup-failed", Spec{
		Severity: Normal,
		Summary:  "A run has failed or is incomplete, or has been silent for an hour.",
	})
	BackupJobFailed = declare("backup-job-failed", Spec{
		Severity:        Normal,
		Summary:         "A [scheduled job](../how-to/backup-security.md#scheduled-jobs) has failed.",
		AlertsAsSymptom: true,
		SymptomOf:       []Relation{symptomOf(Anywhere, Title, BackupFailed)},
	})
	BackupOverdue = declare("backup-overdue", Spec{
		Severity: Normal,
		Summary:  "The last complete run is older than 1.5 times the usual interval.",
	})
	BackupMissing = declare("backup-missing", Spec{
		Severity:  Normal,
		Summary:   "The cluster has data, but has not completed a backup.",
		SymptomOf: []Relation{symptomOf(Anywhere, Title, BackupFailed, BackupJobFailed)},
	})
	BackupCheckFailed = declare("backup-check-failed", Spec{
		Severity: Normal,
		Summary:  "A check could not open or read a backup.",
		SymptomOf: []Relation{
			symptomOf(SameSubject, Title|Cause, BackupDamaged),
			symptomOf(SameSubject, Title, BackupFailed),
		},
	})
	BackupPruneFailed = declare("backup-prune-failed", Spec{
		Severity:  Normal,
		Summary:   "A prune has failed.",
		SymptomOf: []Relation{symptomOf(SameSubject, Title, BackupFailed)},
	})
	BackupRetention = declare("backup-retention", Spec{
		Severity: Normal,
		Summary:  "The [retention](../how-to/backup-security.md#retention) of a backup needs a confirmation.",
	})
	BackupUnverified = declare("backup-unverified", Spec{
		Severity: Normal,
		Summary:  "Runs verify nothing, and no check has succeeded for 90 days.",
	})
	BackupLocal = declare("backup-local", Spec{
		Severity:  Normal,
		Summary:   "A backup is [on the cluster's own storage](../how-to/backup-security.md#local-destinations).",
		SymptomOf: []Relation{symptomOf(SameSubject, Title, BackupFailed)},
	})
	BackupNested = declare("backup-nested", Spec{
		Severity: Normal,
		Summary: "A bucket holds [another backup](../how-to/backup-security.md#backups-inside-buckets), which runs " +
			"leave out.",
	})
)

// Tasks that have failed or are unfinished.
var (
	MergeUnconfirmed = declare("merge-unconfirmed", Spec{
		Severity: Normal,
		Summary:  "Lifecycle rules and bucket replication are paused after a merge of the replicas.",
	})
	RecoveryUnconfirmed = declare("recovery-unconfirmed", Spec{
		Severity: Normal,
		Summary:  "Lifecycle rules and bucket replication are paused after a recovery.",
	})
	RecoveryHold = declare("recovery-hold", Spec{
		Severity: Normal,
		Summary:  "After damage or a recovery, a node keeps its snapshots and frees no blocks.",
	})
	StoreUnconfirmed = declare("store-unconfirmed", Spec{
		Severity:  Normal,
		Summary:   "Offline peers have not confirmed that a node's data directory is current.",
		IsShared:  true,
		SymptomOf: []Relation{symptomOf(Anywhere, Title|Cause, NodeOffline)},
	})
	GCStalled = declare("gc-stalled", Spec{
		Severity:  Normal,
		Summary:   "The space of deleted and overwritten objects is not being reclaimed.",
		IsShared:  true,
		SymptomOf: []Relation{symptomOf(Anywhere, Title|Cause, NodeOffline)},
	})
	SnapshotFailed = declare("snapshot-failed", Spec{
		Severity:        Normal,
		Summary:         "The last [metadata snapshot](../how-to/last-resorts.md#metadata-snapshots) has failed.",
		AlertsAsSymptom: true,
		SymptomOf:       []Relation{symptomOf(SameNode, Title, DiskFailed, DiskHung, DiskReadOnly)},
	})
	FreeSpaceUnknown = declare("free-space-unknown", Spec{
		Severity:  Normal,
		Summary:   "A node cannot measure its free space.",
		SymptomOf: []Relation{symptomOf(SameNode, 0, DiskFailed, DiskHung)},
	})
	ScrubOverdue = declare("scrub-overdue", Spec{
		Severity: Normal,
		Summary:  "A scrub has not finished in time, so damage may go unnoticed.",
	})
	PacksHardLinked = declare("packs-hard-linked", Spec{
		Severity: Normal,
		Summary:  "Deleted blocks cannot be erased, because their files have other hard links.",
	})
	KeyRotation = declare("key-rotation", Spec{
		Severity: Normal,
		Summary:  "The rotation of the encryption key could not update a disk.",
	})
	Panic = declare("panic", Spec{
		Severity: Normal,
		Summary:  "A node has recovered from an internal error since it started.",
	})
	Assertion = declare("assertion", Spec{
		Severity: Normal,
		Summary:  "An internal consistency check has failed on a node since it started.",
	})
	AlertsUndelivered = declare("alerts-undelivered", Spec{
		Severity: Normal,
		Summary:  "[Alerts](../how-to/monitoring.md#alerts) do not reach one of their destinations.",
	})
	BucketLagging = declare("bucket-lagging", Spec{
		Severity: Normal,
		Summary:  "The event notifications or the replication of a bucket are behind.",
	})
	ReplicationRestored = declare("replication-restored", Spec{
		Severity: Normal,
		Summary:  "Since a recovery, a bucket replicates only the objects that change.",
	})
	ImportRunning = declare("import-running", Spec{
		Severity: Note,
		Summary:  "An import into a bucket has not ended.",
	})
	BucketChangeInterrupted = declare("bucket-change-interrupted", Spec{
		Severity: Normal,
		Summary:  "A node has ended an interrupted change to a bucket's versioning or object lock.",
		IsShared: true,
	})
	UpgradeUnfinished = declare("upgrade-unfinished", Spec{
		Severity: Normal,
		Summary: "An [upgrade](../how-to/upgrade.md) is not finished. It is critical if a node is too old " +
			"for the cluster.",
	})
	LayoutStaged = declare("layout-staged", Spec{
		Severity: Normal,
		Summary:  "Layout changes are staged, but not applied.",
	})
	CertificateExpiry = declare("certificate-expiry", Spec{
		Severity: Normal,
		Summary:  "A TLS certificate expires within two weeks, or has expired.",
	})
	CertificateUnusable = declare("certificate-unusable", Spec{
		Severity: Normal,
		Summary:  "The changed files of a TLS certificate cannot be loaded.",
	})
	TokenExpiry = declare("token-expiry", Spec{
		Severity: Normal,
		Summary:  "An admin token expires within two weeks, or has expired.",
	})
	SignInDue = declare("sign-in-due", Spec{
		Severity: Normal,
		Summary:  "The keys and links of a user with single sign-on pause within two weeks, or have paused.",
	})
	ClockOffset = declare("clock-offset", Spec{
		Severity: Normal,
		Summary:  "The clock of a node differs from those of its peers.",
	})
	PasswordGuessing = declare("password-guessing", Spec{
		Severity: Normal,
		Summary:  "A node has seen at least 100 wrong passwords in a day.",
	})
)

// Settings and choices.
var (
	FsyncOff = declare("fsync-off", Spec{
		Severity: Normal,
		Summary:  "`metadata.fsync` or `data.fsync` is off, so a power failure can destroy data.",
		IsShared: true,
	})
	SingleReplica = declare("single-replica", Spec{
		Severity: Normal,
		Summary:  "The data has only one replica. For a single node, this is a note.",
	})
	ReplicasRestorable = declare("replicas-restorable", Spec{
		Severity: Normal,
		Summary:  "A removal has lowered the number of replicas, and enough nodes have joined to raise it again.",
		Fault:    "the data has fewer replicas than were chosen",
	})
	FewReplicas = declare("few-replicas", Spec{
		Severity: Note,
		Summary:  "Too few nodes remain for the chosen number of replicas, or three or more nodes keep only two.",
	})
	NotServed = declare("not-served", Spec{
		Severity:          Normal,
		Summary:           "The cluster stores websites, K2V items or mail, but no node serves them.",
		AcknowledgedUntil: "something else is stored but not served",
	})
	SingleZone = declare("single-zone", Spec{
		Severity: Normal,
		Summary:  "All replicas are in one zone.",
	})
	InitSecret = declare("init-secret", Spec{
		Severity: Normal,
		Summary:  "`GRANARY_INIT_SECRET`, or a secret in `GRANARY_INIT_APPLY_FILE`, differs from that of its key.",
	})
	PlainHTTPDestination = declare("plain-http-destination", Spec{
		Severity:          Normal,
		Summary:           "A replica, an import source, a webhook, an alert or a backup is reached without TLS.",
		AcknowledgedUntil: "the hosts change",
	})
	ShortSecret = declare("short-secret", Spec{
		Severity: Normal,
		Summary:  "An access key has a secret that is short enough to be guessed.",
	})
	StalePolicy = declare("stale-policy", Spec{
		Severity: Normal,
		Summary:  "A bucket policy allows access to a deleted user, group, role or key.",
	})
	PolicyCondition = declare("policy-condition", Spec{
		Severity: Normal,
		Summary:  "A stored policy has a condition key that its actions lack.",
	})
	DuplicateName = declare("duplicate-name", Spec{
		Severity: Normal,
		Summary:  "Several nodes have the same name.",
	})
	SingleRelay = declare("single-relay", Spec{
		Severity:          Normal,
		Summary:           "The nodes without an open port reach each other through only one node or zone.",
		AcknowledgedUntil: "another node or zone becomes the only relay",
	})
	MetadataDiskSlow = declare("metadata-disk-slow", Spec{
		Severity:          Normal,
		Summary:           "The metadata disk of a node cannot keep up with the writes.",
		AcknowledgedUntil: "another node has the problem",
	})
	LinkSlow = declare("link-slow", Spec{
		Severity: Note,
		Summary:  "The link to an online node [is slow](../how-to/run-at-home.md#slow-and-lossy-links).",
	})
	LinkLossy = declare("link-lossy", Spec{
		Severity: Note,
		Summary:  "The link to an online node [is lossy](../how-to/run-at-home.md#slow-and-lossy-links).",
	})
	NodeUnencrypted = declare("node-unencrypted", Spec{
		Severity:          Normal,
		Summary:           "A node stores data without the encryption that other nodes use.",
		AcknowledgedUntil: "another node lacks encryption, or this one moves to another zone",
	})
	PlainHTTP = declare("plain-http", Spec{
		Severity:          Normal,
		Summary:           "S3 or K2V is served to other machines without TLS.",
		IsShared:          true,
		AcknowledgedUntil: "the address of the listener changes, or another node serves without TLS",
		SymptomOf:         []Relation{symptomOf(SameNode, Title)},
	})
)

// Package keyspace assigns the keys and key prefixes of a node's metadata store, which all packages share. The
// package that owns a record documents the rest of its key, and its value.
//
// No constant may be a prefix of another, and a released one never changes. TestSchema in sim/tools/internal/lint
// checks both rules. Each local record must also be declared vital or disposable, in core/node/localrecords.go.
//
// This package is not public API, and may change at any time.
package keyspace

// Keys of the records that exist once per node.
const (
	AlertLedger     = "\x01alert/ledger"
	BlockReview     = "\x01block/review"
	BlockScrub      = "\x01block/scrub"
	ComplianceClock = "\x01cluster/compliance-clock"
	Dates           = "\x01cluster/dates"
	ClusterDocument = "\x01cluster/document"
	MigrationGuard  = "\x01cluster/migration-guard"
	RemovalLog      = "\x01cluster/removal-log"
	UsageHistory    = "\x01health/usage-history"
	JobSchedule     = "\x01job/schedule"
	K2VClock        = "\x01k2v/clock"
	LifecycleCursor = "\x01lifecycle/cursor"
	LossEvidence    = "\x01loss/evidence"
	ClockCeiling    = "\x01node/clock-ceiling"
	CommitCount     = "\x01node/commits"
	StoreFormat     = "\x01node/format"
	StoreIdentity   = "\x01node/store"
	NullVersionScan = "\x01object/null-version-scan"
	OrphanScan      = "\x01object/orphan-scan"
	LeaseAge        = "\x01table/lease-age"
	MarkScan        = "\x01table/mark-scan"
	TableScrub      = "\x01table/scrub"
	VerifyProgress  = "\x01verify/progress"
)

// Prefixes of records that are few, and can therefore afford a readable name.
const (
	JoinToken         = "\x01cluster/join-token/"
	LastHeard         = "\x01cluster/last-heard/"
	PaxosRegister     = "\x01paxos/"
	ReplicationUpload = "\x01replication/upload/"
)

// Prefixes of records whose number grows with the data. They take one byte, because the store does not compress
// keys.
const (
	GCState          = "\x10" // the garbage collection state of a hash prefix
	TombstoneIndex   = "\x11" // a tombstone that awaits collection
	SecondaryIndex   = "\x12" // an entry of a table's secondary index
	RowFlag          = "\x13" // a row that is flagged for a background job
	RowAcceptor      = "\x14" // the Paxos state of a conditional write
	BlockPresence    = "\x15" // a block that this node stores
	BlockRepairQueue = "\x16" // a block that this node must fetch
	BlockRepairRank  = "\x17" // the same block, ordered by urgency
	BlockDeleteQueue = "\x18" // a block that has lost its last reference
	BlockUnknown     = "\x19" // a block file that has no record
	BlockTrimQueue   = "\x1a" // a copy that fragments may replace
	ReleaseQueue     = "\x1b" // block references that are to be released
	BucketIndex      = "\x1c" // a member of a set of buckets
	BucketCount      = "\x1d" // the size of such a set
	K2VCount         = "\x1e" // the counts of a K2V partition
	K2VDirty         = "\x1f" // counts that have not been sent to the index
	BlockRepairOrder = "\x20" // a block that can be fetched now, ordered by urgency and then by object
)

// First bytes of the replicated data, which sorts after all other records.
const (
	MerkleNode = 0x7f // see package merkle
	Row        = 0x80 // see package rowkey
)

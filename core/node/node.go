// Package node assembles a complete cluster node from the packages under core, given a runtime, a transport,
// a metadata store and a disk. The simulator and the production daemon build their nodes the same way.
//
// This package is not public API, and may change at any time.
package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"time"

	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/statusapi"
	"granary/core/api/audit"
	k2vapi "granary/core/api/k2v"
	"granary/core/api/s3"
	"granary/core/api/tracing"
	"granary/core/api/web"
	"granary/core/cluster/membership"
	"granary/core/cluster/quorum"
	"granary/core/internal/cluster/nat"
	"granary/core/internal/cluster/paxos"
	"granary/core/internal/cluster/vmpause"
	"granary/core/internal/lib/oidc"
	"granary/core/internal/lib/password"
	"granary/core/internal/lib/timing"
	"granary/core/internal/service/assignment"
	"granary/core/internal/service/expiration"
	"granary/core/internal/service/merge"
	"granary/core/internal/service/notification"
	"granary/core/internal/service/pause"
	"granary/core/internal/service/quota"
	"granary/core/internal/store/object/changefeed"
	"granary/core/internal/store/object/expiry"
	"granary/core/internal/store/object/inspect"
	"granary/core/internal/store/object/reclaim"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/limit"
	"granary/core/lib/pace"
	"granary/core/lib/passkey"
	"granary/core/lib/rpc"
	"granary/core/lib/stall"
	"granary/core/mail"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/service/alert"
	"granary/core/service/health"
	"granary/core/service/loss"
	"granary/core/service/rebalance"
	"granary/core/service/replication"
	"granary/core/service/restart"
	"granary/core/service/verify"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/block/transfer"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/object/model"
	"granary/core/store/table"
	rowrepair "granary/core/store/table/repair"
	"granary/core/store/table/replica"
)

// Keys of this package's records in the local metadata store.
var (
	keyClockCeiling  = []byte(keyspace.ClockCeiling)
	keyStoreIdentity = []byte(keyspace.StoreIdentity)
)

var kindStoreIdentity = codec.Register(0x02, 1, "store identity")

// storeIdentity identifies a node's local store, so that peers can distinguish a replaced or restored store
// from the one that took part in earlier quorums.
type storeIdentity struct {
	ID   []byte `cbor:"1,keyasint"` // 16 random bytes
	Boot uint64 `cbor:"2,keyasint"` // number of starts
	// Nonce is a random value that changes at every start.
	Nonce uint64 `cbor:"3,keyasint,omitempty"`
	// Base is the commit count at the earliest start for which peers have not yet ruled out a rollback.
	Base uint64 `cbor:"5,keyasint,omitempty"`
	// NeedsBlockCheck is set if the store was rolled back and its block records have not yet been reconciled
	// with the disk.
	NeedsBlockCheck bool `cbor:"4,keyasint,omitempty"`
}

// Config holds the dependencies and settings of a Node.
type Config struct {
	Env            rt.Env
	Transport      rpc.Transport
	KV             kv.Store
	Disk           block.Disk
	Spool          transfer.SpoolFileFactory
	Identity       rpc.Identity   // the node's key seed; its public key is Env.Self
	Name           string         // human-readable name
	Addr           string         // address advertised to peers; defaults to Transport.Addr
	Region         string         // region of the S3 endpoint
	Domains        []string       // base domains for virtual-hosted-style requests
	SigV2          auth.SigV2Mode // S3 requests that may use Signature Version 2
	WebsiteDomains []string       // see web.Config.Domains
	ReservedHosts  []string       // see web.Config.Reserved
	WebsiteURL     string         // see s3.Config.WebsiteURL
	Compress       bool           // compress blocks
	ValueMax       int            // maximum size of a K2V value in bytes; 0 means k2v.ValueMax
	RPC            *rpc.Config    // nil means rpc.DefaultConfig
	CheckFreeSpace func() error   // fails if the metadata disk is full; may be nil
	// CheckRepairSpace is like CheckFreeSpace for rows of other replicas, which may use a part of the reserve.
	CheckRepairSpace func() error
	// IsCongested, if not nil, reports whether the metadata disk cannot keep up with the writes. It must not block.
	IsCongested func() bool
	// LastKVProgress, if not nil, returns when the metadata disk last completed an operation that a commit was waiting
	// for, on the Env.Now clock. A long commit is no sign of a hung disk while this advances. It must not block.
	LastKVProgress func() time.Duration
	Audit          audit.Sink // audit log for client requests; may be nil
	// DataDirWatchdog, if not nil, watches the probes of the metadata disk. The node itself watches the commits.
	DataDirWatchdog *stall.Watchdog
	// Program is the version and feature level of this node. The level is membership.LevelMax except in
	// simulations.
	Program membership.BuildInfo
	// RecordLevel, if not nil, durably records a higher feature level outside KV, before the node stores anything of
	// that level.
	RecordLevel func(membership.FeatureLevel) error
	// Encrypted is set if KV and Disk encrypt data at rest.
	Encrypted bool
	Rates     *limit.ClientRateLimiter // per-client rate limits; nil means no limit
	// UploadLimit and DownloadLimit limit the traffic to and from other zones; see rpc.Config.
	UploadLimit, DownloadLimit pace.Timetable
	// SlowRequest is the threshold of the slow-request log. 0 disables the log.
	SlowRequest time.Duration
	// Instruments times client requests. If nil, Env is used.
	Instruments timing.Instruments
	// Outbound is the HTTP client for webhooks, bucket replication, import sources and OpenID providers.
	Outbound outbound.Client
	// AlertSender delivers alerts, and ProcessInfo supplies the part of their warnings that concerns the process.
	AlertSender alert.Sender
	ProcessInfo func(context.Context) nodeinfo.Process
	// MetadataFaults, if not nil, returns nodeinfo.Process.MetadataFaults for the other nodes. It must not block.
	MetadataFaults func() int64
	// PasswordKDF is argon2.IDKey, except in simulations.
	PasswordKDF password.KDF
	// BucketsMax is the maximum number of buckets per access key; see s3.Config.
	BucketsMax int
	// GC configures garbage collection. The zero value disables it.
	GC table.GCConfig
	// LifecycleDay is the length of a day in lifecycle rules. It must be the same on all nodes.
	LifecycleDay lifecycle.DayLength
	// RemoveDelay is how long a block is kept after its last reference is removed. 0 selects the default of
	// block.Config.
	RemoveDelay time.Duration
	// KeepUnreferenced, if not nil, suspends the removal of blocks; see local.Config.
	KeepUnreferenced func() bool
	// BlockSize and PartSizeMin are passed to object.Config. Only simulations set them.
	BlockSize, PartSizeMin int
	// Scan sizes the work of listings. Only tests set it.
	Scan table.ScanLimits
	// CodedSizeMin and TrimDelay are passed to block.Config. Only simulations set them.
	CodedSizeMin int
	TrimDelay    time.Duration
	// OnRollback is called when peers report having seen a newer state of this node's store. By then the
	// store has a new identity and the node no longer serves requests. The caller must stop the node and open
	// it again. If nil, the node stays in that state.
	OnRollback func(error)
	// Restart restarts the node's process; see restart.Config.
	Restart func()
	// CheckRestart fails if the node would not start again after Restart; see restart.Config.Check.
	CheckRestart func(context.Context) error
	// RestartAfterPause is called when a peer reports that this node's clocks have stood still. It must end the process
	// as a crash would, and start it again with its argument as PauseLimitResetsAt. If nil, such reports are ignored.
	RestartAfterPause func(limitResetsAt time.Time)
	// PauseLimitResetsAt limits how often peers can restart the node; see vmpause.Config.LimitResetsAt.
	PauseLimitResetsAt time.Time
}

// Node is one node of a cluster, with all its components. Create it with Open, then call Start to begin
// serving and Stop to shut it down.
type Node struct {
	env        rt.Env
	kv         *commitCountingStore
	onRollback func(error)
	group      *rt.Group
	clock      *hlc.Clock
	transport  *nat.Transport
	endpoint   *rpc.Endpoint
	pings      pingCache
	cluster    *membership.Cluster
	quorum     *quorum.RoundRunner
	tables     *table.Tables
	registers  *paxos.Registers
	rebalancer *rebalance.Migrator
	merger     *merge.Merger
	pause      *pause.Gate
	blocks     *block.Store
	repair     *repair.Service
	identities *identity.Store
	buckets    *bucket.Store
	objects    *object.Store
	changes    *changefeed.Feed
	lifecycle  *expiry.Expirer
	reclaimer  *reclaim.Reclaimer
	inspector  *inspect.Inspector
	items      *k2v.Store
	quotas     *quota.Enforcer
	jobs       *job.Registry
	expirer    *expiration.Worker
	notifier   *notification.Worker
	replicator *replication.Worker
	health     *health.Monitor
	alerts     *alert.Worker
	oidc       *oidc.Client
	passwords  *password.Hasher
	verifier   *verify.Verifier
	losses     *loss.Tracker
	permits    *restart.Coordinator
	adminPeers *peer.Endpoint
	tracer     *tracing.Tracer
	policyScan statusapi.PolicyScanCache
	s3         http.Handler
	k2v        http.Handler
	s3Config   s3.Config
	k2vConfig  k2vapi.Config
	web        *web.Handler
	storeID    storeIdentity

	pauseDetector   *vmpause.Detector
	commits         *watchedStore
	dataDirWatchdog *stall.Watchdog // may be nil

	format      StoreFormat // after Open, only raiseStoreLevel uses it
	recordLevel func(membership.FeatureLevel) error
}

// Open loads a node's state and assembles its components. It opens no connections and starts no task that
// contacts other nodes.
//
// Errors: errors from the store; codec.ErrCorrupt if one of the node's own records is corrupt; ErrFormat,
// in which case nothing was written.
func Open(ctx context.Context, c Config) (*Node, error) {
	commits := &watchedStore{Store: c.KV, env: c.Env, lastDiskProgress: c.LastKVProgress}
	c.KV = commits
	n := &Node{env: c.Env, kv: &commitCountingStore{Store: c.KV}, onRollback: c.OnRollback,
		group: rt.NewGroup(c.Env, c.Env.Background()), recordLevel: c.RecordLevel, commits: commits,
		dataDirWatchdog: c.DataDirWatchdog}
	if n.onRollback == nil {
		n.onRollback = func(error) {}
	}

	var ceiling hlc.Stamp
	err := c.KV.View(func(r kv.Reader) (err error) {
		if n.format, err = ReadStoreFormat(r, c.Program.Level); err != nil {
			return err
		}
		if raw := r.Get(keyClockCeiling); len(raw) == 8 {
			ceiling = hlc.Stamp(binary.BigEndian.Uint64(raw))
		}
		n.kv.commits.Store(readCommitCount(r))
		if raw := r.Get(keyStoreIdentity); raw != nil {
			n.storeID, err = codec.Load[storeIdentity](raw, kindStoreIdentity)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("load the node's own records: %w", err)
	}

	if err := n.incrementBootCount(ctx); err != nil {
		return nil, err
	}

	// The clock resumes from its persisted ceiling, so that it never repeats a timestamp from before the
	// restart.
	n.clock = hlc.New(c.Env, ceiling, n.persistClockCeiling)
	addr := c.Addr
	if addr == "" {
		addr = c.Transport.Addr()
	}

	n.cluster, err = membership.Open(membership.Config{Env: c.Env, Store: n.kv, Clock: n.clock,
		Group: n.group, Identity: c.Identity,
		Self:    membership.MemberInfo{Addr: addr, Name: c.Name, Encrypted: c.Encrypted},
		StoreID: n.storeID.ID, Incarnation: n.currentIncarnation, BaseSeq: n.storeID.Base, UncountedStore: c.KV,
		OnRollback: n.handleRollback, Program: c.Program, StoredBytes: n.storedBytes, RecordLevel: n.raiseStoreLevel})
	if err != nil {
		return nil, err
	}

	if err := n.createComponents(c); err != nil {
		return n, err
	}
	if err := n.dropMissingBlocks(ctx, c.Disk); err != nil {
		return n, err
	}
	if err := n.repair.LoadJobState(); err != nil {
		return n, err
	}
	return n, n.tables.Store.Prepare(ctx)
}

func (n *Node) createComponents(c Config) error {
	if err := n.createEndpoint(c); err != nil {
		return err
	}
	n.quorum = quorum.New(c.Env, n.group)
	n.jobs = job.NewRegistry(c.Env)
	n.loadJobSchedule()

	rows := registerTables()
	rows.objects.SegmentBlocks = model.SegmentBlocksIn(c.Env)
	n.tables = table.New(table.Config{Env: c.Env, Store: n.kv, Clock: n.clock, Topology: n.cluster,
		Quorum: n.quorum, UncountedStore: c.KV, PutClocks: n.putClocksAndSchedule, Scan: c.Scan,
		Endpoint: n.endpoint, Registry: &rows.registry, Group: n.group, Jobs: n.jobs,
		CheckSpace:       n.freeSpaceCheck((*health.Monitor).CheckCapacity, c.CheckFreeSpace),
		CheckRepairSpace: func() error { return n.health.CheckRepairSpace() },
		HasFeature:       func(f membership.Feature) bool { return n.cluster.RequireFeature(f) == nil },
		GC:               c.GC, ComplianceClock: n.cluster.ComplianceTime,
		IsConfirmedBy: n.cluster.IsConfirmedBy, IsCongested: c.IsCongested})

	localBlocks := local.New(local.Config{Env: c.Env, KV: n.kv, Clock: n.clock, Disk: c.Disk, Tables: n.tables.Store,
		Rows: rows.blocks, Layout: n.cluster, Jobs: repair.RegisterJobs(n.jobs), RemoveDelay: c.RemoveDelay,
		Compress:        c.Compress,
		CheckSpace:      n.blockAdmissionCheck(n.freeSpaceCheck((*health.Monitor).CheckCapacity, c.CheckRepairSpace)),
		MayRecordSaving: func() bool { return n.cluster.RequireFeature(membership.FeatureCompressionSaving) == nil },
		CodedSizeMin:    c.CodedSizeMin, TrimDelay: c.TrimDelay,
		HandsOverBlocks:      func() bool { return n.cluster.RequireFeature(membership.FeatureFullNodes) == nil },
		MayRecordRepairState: func() bool { return n.cluster.RequireFeature(membership.FeatureRepairState) == nil },
		KeepUnreferenced: func() bool {
			return c.KeepUnreferenced != nil && c.KeepUnreferenced() || n.reclaimer.IsRestoringReferences()
		}})
	n.blocks = block.New(block.Config{Env: c.Env, Local: localBlocks, Clock: n.clock, Tables: n.tables,
		Topology: n.cluster, Quorum: n.quorum, Endpoint: n.endpoint, Group: n.group, Spool: c.Spool})
	isUrgent := func(key string) bool { return bucket.IsEditLock(key) || membership.IsLayoutRegister(key) }
	n.registers = paxos.New(paxos.Config{Env: c.Env, Store: n.kv, Clock: n.clock, Stamp: bucket.RegisterStamp,
		IsUrgent: isUrgent, IsLayout: membership.IsLayoutRegister, Topology: n.cluster, Quorum: n.quorum,
		Endpoint: n.endpoint})

	n.createObjectComponents(c, rows.objects)
	n.repair = repair.New(repair.Config{Env: c.Env, Blocks: n.blocks, KV: n.kv, Topology: n.cluster,
		Endpoint: n.endpoint, Group: n.group, CheckOwners: n.reclaimer.FindUnusedOwners,
		HasFailedDisk: func(id rt.NodeID) bool { return n.cluster.DiskStateOf(id)&membership.DisksFailed != 0 },
		MayStoreInterruptedScrub: func() bool {
			return n.cluster.RequireFeature(membership.FeatureJobSchedule) == nil
		},
		CheckMetadataSpace: c.CheckRepairSpace})
	n.items = k2v.New(k2v.Config{Env: c.Env, KV: n.kv, Tables: n.tables, Rows: rows.items, Clock: n.clock,
		Topology: n.cluster, Quorum: n.quorum, Endpoint: n.endpoint, Group: n.group, StoreID: n.storeID.ID,
		ValueMax: c.ValueMax, ThrottleScrub: n.jobs.Find(rowrepair.ScrubJob).Throttle,
		HasFeature:       func(f membership.Feature) bool { return n.cluster.RequireFeature(f) == nil },
		CheckContentFits: func(pk []byte) error { return n.health.CheckContentFits(pk) }})

	env := n.Env()
	n.passwords = password.NewHasher(env, c.PasswordKDF)
	n.createIdentitiesAndBuckets(rows)

	n.pause = pause.New(pause.Config{Env: env, Cluster: n.cluster, Tables: n.tables, Buckets: n.buckets,
		Changes: n.changes, Lifecycle: n.lifecycle})
	n.merger = merge.New(merge.Config{Env: c.Env, Cluster: n.cluster, Pause: n.pause,
		EndSessions: n.identities.EndSessionsAfterRollback, Endpoint: n.endpoint, Group: n.group})
	n.rebalancer = rebalance.New(rebalance.Config{Env: c.Env, Cluster: n.cluster, Tables: n.tables, Merger: n.merger,
		Registers: n.registers, Blocks: n.repair, Endpoint: n.endpoint, Group: n.group, Jobs: n.jobs,
		EndSessions: n.identities.EndSessionsAfterRollback, RestoreReferences: n.RestoreReferences,
		PauseJobs: n.pause.BeginAfterRestore})
	n.quotas = quota.New(quota.Config{Env: c.Env, Objects: n.objects, Items: n.items, Buckets: n.buckets,
		Group: n.group})
	n.expirer = expiration.New(expiration.Config{Env: wallClockEnv{c.Env, n.clock.Confirmed}, KV: c.KV,
		Objects: n.lifecycle, Buckets: n.buckets, Topology: n.cluster, Jobs: n.jobs, Day: c.LifecycleDay,
		CheckResumed: n.pause.Check})
	n.createFeedConsumers(c, rows)

	n.oidc = oidc.NewClient(env, c.Outbound)
	n.createAdminComponents(c)
	n.createAPIHandlers(c)
	return nil
}

// createObjectComponents creates the object store, and the other components that work on its rows.
func (n *Node) createObjectComponents(c Config, rows *model.Tables) {
	n.reclaimer = reclaim.New(reclaim.Config{Env: c.Env, Tables: n.tables, Rows: rows, Blocks: n.blocks,
		Clock: n.clock, Topology: n.cluster, Endpoint: n.endpoint, Jobs: n.jobs, ListBuckets: n.listBucketIDs,
		Group: n.group})
	n.objects = object.New(object.Config{Env: c.Env, Tables: n.tables, Rows: rows, Blocks: n.blocks,
		Clock: n.clock, Topology: n.cluster, Group: n.group, Jobs: n.jobs, BlockSize: int64(c.BlockSize),
		PartSizeMin: int64(c.PartSizeMin),
		LookUpBucket: func(ctx context.Context, name string) (bucket.Bucket, error) {
			return n.buckets.ByNameLocal(ctx, name)
		},
		HasFeature:       func(f membership.Feature) bool { return n.cluster.RequireFeature(f) == nil },
		CheckRowFits:     func(pk []byte) error { return n.health.CheckRowFits(pk) },
		IsBlockLost:      func(ctx context.Context, h block.Hash) bool { return n.repair.IsLost(ctx, h) },
		OnSuspectedLoss:  n.reportSuspectedLoss,
		CheckContentFits: func(pk []byte) error { return n.health.CheckContentFits(pk) },
		CheckUploadFits: func(ctx context.Context, size int64, coded bool) error {
			return n.health.CheckUploadFits(ctx, size, coded)
		}})

	n.changes = changefeed.New(changefeed.Config{Env: c.Env, Tables: n.tables, Rows: rows, Clock: n.clock,
		ListKeys: n.objects.ListVersionedKeys})
	n.lifecycle = expiry.New(expiry.Config{Env: c.Env, Store: n.tables.Store, Rows: rows, Objects: n.objects,
		Topology: n.cluster, Endpoint: n.endpoint, Day: c.LifecycleDay,
		CheckRules: func(ctx context.Context, b *bucket.Bucket) error { return n.expirer.CheckRules(ctx, b) }})
	n.inspector = inspect.New(n.tables.Store, rows)
}

// mailReservation protects the mail server's buckets. Another owner of its address directory could block the setup of
// mail, or route mail to their own buckets.
var mailReservation = bucket.Reservation{Application: "the mail server", Owner: mail.AccessKeyID,
	Names: []string{mail.DirectoryBucket}}

// createIdentitiesAndBuckets creates the two stores that authorize requests. The identity store is the lower one, and
// reaches buckets only through callbacks.
func (n *Node) createIdentitiesAndBuckets(rows *tableSet) {
	env := n.Env()
	n.identities = identity.New(identity.Config{Env: env, Tables: n.tables, Rows: rows.buckets.Identities,
		Registers: n.registers, Clock: n.clock, Passwords: n.passwords, RequireFeature: n.cluster.RequireFeature,
		Challenges:      passkey.NewChallenges(env, n.endpoint, n.cluster.MemberIDs),
		IsUncorrectable: n.isUncorrectable, CheckBucketName: bucket.CheckName,
		DefaultQuota: func() (int64, error) { return n.buckets.Cluster().DefaultQuota() },
		LinkLifetime: func() (time.Duration, error) { return n.buckets.Cluster().MaxLinkLifetime() },
		RemoveFromBuckets: func(ctx context.Context, id identity.KeyID, principals []string) error {
			return n.buckets.RemovePrincipal(ctx, id, principals)
		}})

	objects := object.BucketDeleter{Env: env, Tables: n.tables, Rows: rows.objects, Clock: n.clock}
	finishWrites := func(ctx context.Context, b bucket.BucketID, after *table.Barrier) error {
		return object.FinishConditionalWrites(ctx, n.tables, rows.objects, b, after)
	}
	n.buckets = bucket.New(bucket.Config{Env: env, Tables: n.tables, Rows: rows.buckets, Registers: n.registers,
		Clock: n.clock, Group: n.group, Identities: n.identities, RequireFeature: n.cluster.RequireFeature,
		Reservations: []bucket.Reservation{mailReservation}, FinishConditionalWrites: finishWrites,
		// Uploads are aborted last, so that a bucket that is not empty keeps them.
		DeletionSteps: []bucket.DeletionStep{objects.CheckNoObjects, objects.CheckNoVersions,
			n.items.CheckNoItems, objects.AbortUploads}})
}

// createFeedConsumers creates the workers for event notifications and bucket replication.
func (n *Node) createFeedConsumers(c Config, rows *tableSet) {
	env := n.Env()
	signals := assignment.NewSignals(assignment.SignalsConfig{Env: c.Env, Cluster: n.cluster, Buckets: n.buckets,
		Endpoint: n.endpoint, Group: n.group})
	rows.objects.OnChange, rows.items.OnIndexChange = signals.Signal, signals.Signal
	n.notifier = notification.New(notification.Config{Env: env, Changes: n.changes, Buckets: n.buckets,
		Topology: n.cluster, Endpoint: n.endpoint, Outbound: c.Outbound, Jobs: n.jobs, Region: c.Region,
		ConfirmedDate: n.clock.Confirmed, Watcher: signals, IsPaused: n.pause.MayBeRehearsal})
	n.replicator = replication.New(replication.Config{Env: wallClockEnv{c.Env, n.clock.Estimate}, KV: n.kv,
		Objects: n.objects, Buckets: n.buckets, Topology: n.cluster, Endpoint: n.endpoint, HTTP: c.Outbound,
		Jobs: n.jobs, Items: n.items, DialItems: remoteItemsDialer(env), DepartedNodes: n.cluster.DepartedNodes,
		Changes: n.changes, Watcher: signals, CheckResumed: n.pause.CheckReplication})
}

// RestoreReferences starts a search for block references that this node has lost although other nodes still have their
// objects. No block is removed until the search has finished or the node restarts. A single node loses both together,
// and needs no search.
func (n *Node) RestoreReferences() {
	if len(n.cluster.DataHolders()) > 1 {
		n.reclaimer.RestoreReferences()
	}
}

// listBucketIDs returns the IDs of all buckets, once this node's copy of them is current.
func (n *Node) listBucketIDs(ctx context.Context) (ids []bucket.BucketID, err error) {
	if err := n.buckets.AwaitLease(ctx); err != nil {
		return nil, err
	}
	all, err := n.buckets.LocalBuckets()
	for _, b := range all {
		ids = append(ids, b.ID)
	}
	return ids, err
}

// storedBytes returns the total size of the objects and multipart uploads that this node holds.
func (n *Node) storedBytes() (sum uint64, err error) {
	all, err := n.buckets.LocalBuckets()
	for i := 0; i < len(all) && err == nil; i++ {
		var u object.Usage
		u, _, err = n.objects.LocalUsage(all[i].ID)
		sum += uint64(u.Bytes + u.UploadBytes)
	}
	return sum, err
}

// tableSet holds the table definitions that every node registers.
type tableSet struct {
	registry replica.Registry
	objects  *model.Tables
	blocks   *local.RefTable
	buckets  *bucket.Tables
	items    *k2v.Tables
}

func registerTables() *tableSet {
	r := &tableSet{}
	r.buckets = bucket.RegisterTables(&r.registry)
	r.objects = model.RegisterTables(&r.registry, r.buckets)
	r.blocks = local.RegisterTables(&r.registry)
	r.items = k2v.RegisterTables(&r.registry, r.buckets)
	return r
}

// rpcClock adapts the hybrid logical clock to rpc.Clock, which timestamps messages.
type rpcClock struct{ *hlc.Clock }

// Merge advances the clock to the timestamp of a received message, within the bound that
// hlc.Clock.MergeBounded enforces.
func (c rpcClock) Merge(s hlc.Stamp) { c.MergeBounded(s) }

// incrementBootCount increments the store's boot count and draws a new nonce. On the first start it also assigns the
// store ID.
func (n *Node) incrementBootCount(ctx context.Context) error {
	if len(n.storeID.ID) == 0 {
		n.storeID.ID = n.env.Secret(16)
	}
	n.storeID.Boot++
	n.storeID.Nonce = binary.BigEndian.Uint64(n.env.Secret(8))
	return n.saveStoreIdentity(ctx)
}

// saveStoreIdentity persists the store's identity and format, and marks the store as unverified until peers
// confirm that it was not rolled back.
func (n *Node) saveStoreIdentity(ctx context.Context) error {
	err := n.kv.Store.Update(ctx, func(w kv.Writer) error {
		trusted, err := membership.MarkUnverified(w, n.env.Self())
		if trusted {
			n.storeID.Base = readCommitCount(w)
		}
		if err == nil {
			err = n.format.put(w)
		}
		if err != nil {
			return err
		}
		sealed, err := codec.Seal(kindStoreIdentity, 1, n.storeID)
		if err == nil {
			w.Put(keyStoreIdentity, sealed)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("save the store identity: %w", err)
	}
	return nil
}

func (n *Node) persistClockCeiling(ctx context.Context, ceiling hlc.Stamp) error {
	raw := binary.BigEndian.AppendUint64(nil, uint64(ceiling))
	return n.kv.Store.Update(ctx, func(w kv.Writer) error { w.Put(keyClockCeiling, raw); return nil })
}

// Start connects the node to its peers and starts its background work.
func (n *Node) Start() {
	n.cluster.Start(n.endpoint, n.registers)
	n.losses.Start(n.group)
	n.transport.Start()
	n.endpoint.Start()
	n.tables.Start()
	n.repair.Start()
	n.rebalancer.Start()
	n.buckets.Start()
	n.group.Keep("delete expired links", n.deleteExpiredLinksDaily)
	n.reclaimer.Releases.Start(n.group)
	n.objects.Start()
	n.reclaimer.Orphans.Start(n.group)
	n.items.Start()
	n.expirer.Start(n.group)
	n.notifier.Start(n.group)
	n.replicator.Start(n.group)
	n.health.Start(n.group)
	n.verifier.Start(n.group)
	n.group.Keep("renew clock", n.renewClockCeilingLoop)
	n.group.Go("announce", func(ctx context.Context) error {
		if err := n.cluster.AnnounceSelf(ctx); err != nil && !errors.Is(err, context.Canceled) {
			n.env.Warn("failed to announce the node's address", "err", err)
		}
		return nil
	})
}

func (n *Node) renewClockCeilingLoop(ctx context.Context) error {
	for n.env.Sleep(ctx, rt.UntilTick(n.env, hlc.RenewInterval)) == nil {
		if !n.cluster.IsInCluster() {
			continue // nothing has checked the wall clock yet
		}
		if err := n.clock.RenewCeiling(ctx); err != nil && ctx.Err() == nil {
			n.env.Error("failed to persist the clock ceiling", "err", err)
		}
	}
	return nil
}

// Stop shuts the node down. It waits for background writes until ctx is done, and then cancels all work.
func (n *Node) Stop(ctx context.Context) {
	for n.quorum.BackgroundCalls() > 0 && n.env.Sleep(ctx, 10*time.Millisecond) == nil {
	}
	n.group.Cancel()
	if err := n.endpoint.Close(); err != nil {
		n.env.Warn("failed to close the RPC endpoint", "err", err)
	}
	n.group.Wait()
}

// wallClockEnv is an rt.Env whose wall clock is replaced by one of the dates of hlc.Clock.
type wallClockEnv struct {
	rt.Env
	wall func() time.Time
}

// Wall returns the time of the replacement clock.
func (e wallClockEnv) Wall() time.Time { return e.wall() }

// Env returns the environment for the node's endpoints. Its wall clock is corrected if a majority of the storage
// nodes report that it is off by more than hlc.SkewMax. Signatures, access keys and tokens expire by this clock, so
// that a node with a wrong clock does not accept them for too long.
func (n *Node) Env() rt.Env { return wallClockEnv{n.env, n.clock.Corrected} }

// Ready returns nil if the node can serve requests, and otherwise an error with the reason.
func (n *Node) Ready() error {
	if why := n.cluster.NotReadyReason(); why != "" {
		return fmt.Errorf("%w: %s", membership.ErrNotReady, why)
	}
	return nil
}

// ReadyForClients is like Ready, but also fails while a backup is being restored, when only operators are served.
func (n *Node) ReadyForClients() error {
	if err := n.Ready(); err != nil {
		return err
	}
	return n.cluster.CheckRestored()
}

// CheckServing returns nil if the node is ready, has synchronized its buckets and access keys with a quorum of the
// storage nodes within the last few seconds, has passed its rollback check, and needs no disk that hangs. Otherwise it
// returns an error with the reason.
func (n *Node) CheckServing() error {
	if err := n.checkDisksRespond(); err != nil {
		return err
	}
	if err := n.Ready(); err != nil {
		return err
	}
	if err := n.tables.CheckLease(0); err != nil {
		return err
	}

	// The node could already serve clients from the other replicas. But a rolling restart stops one of those as soon
	// as this node is ready, and then needs this node's store for a quorum.
	if !n.cluster.StoreVerified() {
		return errors.New("waiting for the other nodes to confirm that this node's data was not rolled back")
	}
	return nil
}

// S3 returns the S3 endpoint.
func (n *Node) S3() http.Handler { return n.s3 }

// K2V returns the K2V endpoint.
func (n *Node) K2V() http.Handler { return n.k2v }

// InternalEndpoints returns new S3 and K2V endpoints for services in the node's own process. They omit the protections
// against external clients: rate limits, the limit on buckets per key, K2V quotas and the audit log. Their
// requests are not traced.
func (n *Node) InternalEndpoints() (objects, items http.Handler) {
	s, k := n.s3Config, n.k2vConfig
	s.Rates, s.Audit, s.BucketsMax, s.Domain = nil, nil, 0, nil
	s.Offline = nil // mail must never act on a stale or missing object
	k.Rates, k.Audit = nil, nil
	s.Tracer, k.Tracer = nil, nil
	// These services sign with the node's own clock, so their signatures are no check on the dates that they store.
	s.OnClientTime, k.OnClientTime = nil, nil
	s.Ready = func() error { return errors.Join(n.Ready(), n.clock.CheckLeap()) }
	k.Ready = s.Ready
	k.Quotas = nil // deleting mail writes K2V items, which must work even at a full quota
	return s3.New(s), k2vapi.New(k)
}

// WebsiteHandler returns the endpoint for static website hosting.
func (n *Node) WebsiteHandler() *web.Handler { return n.web }

// K2VStore returns the node's K2V store.
func (n *Node) K2VStore() *k2v.Store { return n.items }

// Cluster returns the node's view of the cluster's membership and layout.
func (n *Node) Cluster() *membership.Cluster { return n.cluster }

// Clock returns the node's hybrid logical clock.
func (n *Node) Clock() *hlc.Clock { return n.clock }

// Tables returns the replicated metadata tables.
func (n *Node) Tables() *table.Tables { return n.tables }

// Blocks returns the node's block store.
func (n *Node) Blocks() *block.Store { return n.blocks }

// BlockRepair returns the service that repairs and scrubs the node's blocks.
func (n *Node) BlockRepair() *repair.Service { return n.repair }

// Objects returns the node's object store.
func (n *Node) Objects() *object.Store { return n.objects }

// Changes returns the change feeds of buckets.
func (n *Node) Changes() *changefeed.Feed { return n.changes }

// Inspector returns the reader of this node's own copy of objects.
func (n *Node) Inspector() *inspect.Inspector { return n.inspector }

// Replicator returns the worker for bucket replication.
func (n *Node) Replicator() *replication.Worker { return n.replicator }

// Jobs returns the registry of the node's background jobs.
func (n *Node) Jobs() *job.Registry { return n.jobs }

// Identities returns the node's store of access keys, users and tokens.
func (n *Node) Identities() *identity.Store { return n.identities }

// Buckets returns the node's store of buckets and grants.
func (n *Node) Buckets() *bucket.Store { return n.buckets }

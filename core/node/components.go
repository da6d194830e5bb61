package node

import (
	"context"
	"fmt"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/paxos"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/oidc"
	"granary/core/lib/passkey"
	"granary/core/lib/password"
	"granary/core/mail"
	"granary/core/rt"
	"granary/core/service/bucketworker"
	"granary/core/service/expiration"
	"granary/core/service/health"
	"granary/core/service/merge"
	"granary/core/service/notification"
	"granary/core/service/pause"
	"granary/core/service/quota"
	"granary/core/service/rebalance"
	"granary/core/service/replication"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/expiry"
	"granary/core/store/object/inspect"
	"granary/core/store/object/model"
	"granary/core/store/object/reclaim"
	"granary/core/store/table"
	rowrepair "granary/core/store/table/repair"
	"granary/core/store/table/replica"
)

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
		Features:         n.features,
		GC:               c.GC, ComplianceClock: n.cluster.ComplianceTime,
		IsConfirmedBy: n.cluster.IsConfirmedBy, IsCongested: c.IsCongested})

	localBlocks := local.New(local.Config{Env: c.Env, KV: n.kv, Clock: n.clock, Disk: c.Disk, Tables: n.tables.Store,
		Rows: rows.blocks, Layout: n.cluster, Jobs: repair.RegisterJobs(n.jobs), RemoveDelay: c.RemoveDelay,
		Compress:     c.Compress,
		CheckSpace:   n.blockAdmissionCheck(n.freeSpaceCheck((*health.Monitor).CheckCapacity, c.CheckRepairSpace)),
		Features:     n.features,
		CodedSizeMin: c.CodedSizeMin, TrimDelay: c.TrimDelay,
		KeepUnreferenced: func() bool {
			isHeld := c.KeepUnreferenced != nil && c.KeepUnreferenced()
			return isHeld || n.reclaimer.IsRestoringReferences()
		}})
	n.blocks = block.New(block.Config{Env: c.Env, Local: localBlocks, Clock: n.clock, Tables: n.tables,
		Topology: n.cluster, Quorum: n.quorum, Endpoint: n.endpoint, Group: n.group, Spool: c.Spool,
		SpoolCipher: c.SpoolCipher,
		Features:    n.features})
	isUrgent := func(key string) bool { return bucket.IsEditLock(key) || membership.IsLayoutRegister(key) }
	n.registers = paxos.New(paxos.Config{Env: c.Env, Store: n.kv, Clock: n.clock, Stamp: bucket.RegisterStamp,
		IsUrgent: isUrgent, IsLayout: membership.IsLayoutRegister, Topology: n.cluster, Quorum: n.quorum,
		Endpoint: n.endpoint})

	n.createObjectComponents(c, rows.objects)
	n.repair = repair.New(repair.Config{Env: c.Env, Blocks: n.blocks, KV: n.kv, Topology: n.cluster,
		Endpoint: n.endpoint, Group: n.group, CheckOwners: n.reclaimer.FindUnusedOwners,
		HasFailedDisk:      func(id rt.NodeID) bool { return n.cluster.DiskStateOf(id)&membership.DisksFailed != 0 },
		Features:           n.features,
		CheckMetadataSpace: c.CheckRepairSpace})
	n.items = k2v.New(k2v.Config{Env: c.Env, KV: n.kv, Tables: n.tables, Rows: rows.items, Clock: n.clock,
		Topology: n.cluster, Quorum: n.quorum, Endpoint: n.endpoint, Group: n.group, StoreID: n.storeID.ID,
		ValueMax: c.ValueMax, ThrottleScrub: n.jobs.Find(rowrepair.ScrubJob).Throttle,
		Features:         n.features,
		CheckContentFits: func(pk []byte) error { return n.health.CheckContentFits(pk) }})
	n.tables.Repairer.OnReadsRecovered(n.items.StartCountComparison)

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
		Features:         n.features,
		CheckRowFits:     func(pk []byte) error { return n.health.CheckRowFits(pk) },
		IsBlockLost:      func(ctx context.Context, h block.Hash) bool { return n.repair.IsLost(ctx, h) },
		OnSuspectedLoss:  n.reportSuspectedLoss,
		CheckContentFits: func(pk []byte) error { return n.health.CheckContentFits(pk) },
		CheckUploadFits: func(ctx context.Context, size int64, coded bool) error {
			return n.health.CheckUploadFits(ctx, size, coded)
		}})

	n.changes = changefeed.New(changefeed.Config{Env: c.Env, Tables: n.tables, Rows: rows, Clock: n.clock,
		ListKeys: n.objects.Lister().ListVersionedKeys})
	n.lifecycle = expiry.New(expiry.Config{Env: c.Env, Store: n.tables.Store, Rows: rows,
		Objects: n.objects.Lifecycle(),
		Uploads: n.objects.Uploads(), Topology: n.cluster, Endpoint: n.endpoint, Day: c.LifecycleDay,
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
		Registers: n.registers, Clock: n.clock, Passwords: n.passwords, Features: n.features,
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
		Clock: n.clock, Group: n.group, Identities: n.identities, Features: n.features,
		Reservations: []bucket.Reservation{mailReservation}, FinishConditionalWrites: finishWrites,
		// Uploads are aborted last, so that a bucket that is not empty keeps them.
		DeletionSteps: []bucket.DeletionStep{objects.CheckNoObjects, objects.CheckNoVersions,
			n.items.CheckNoItems, objects.AbortUploads}})
}

// createFeedConsumers creates the workers for event notifications and bucket replication.
func (n *Node) createFeedConsumers(c Config, rows *tableSet) {
	env := n.Env()
	signals := bucketworker.NewSignals(bucketworker.SignalsConfig{Env: c.Env, Cluster: n.cluster, Buckets: n.buckets,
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
// objects. No block is removed until the search has finished or the node restarts. A single node needs no search: a
// restore loses both together, and AcceptRemainingRows makes up for damage.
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

// checkDataFits implements membership.Config.CheckDataFits.
func (n *Node) checkDataFits(ctx context.Context, next *layout.Version) error {
	stored, err := n.storedBytes()
	if err != nil {
		return err
	}
	if stored > next.UsableCapacity() {
		return fmt.Errorf("%d bytes are stored, but the usable capacity with three replicas is %d",
			stored, next.UsableCapacity())
	}
	return n.health.CheckRowsFit(ctx, next)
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

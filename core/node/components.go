package node

import (
	"context"

	"granary/core/cluster/membership"
	"granary/core/cluster/paxos"
	"granary/core/cluster/quorum"
	"granary/core/lib/job"
	"granary/core/lib/oidc"
	"granary/core/lib/passkey"
	"granary/core/lib/password"
	"granary/core/mail"
	"granary/core/service/bucketworker"
	"granary/core/service/expiration"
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

// createComponents creates the node's components. Where one of them needs another that is created later, it gets a
// method of the node; see callbacks.go.
func (n *Node) createComponents(c Config) error {
	if err := n.createEndpoint(c); err != nil {
		return err
	}
	n.createSpaceAdmission(c)
	n.quorum = quorum.New(c.Env, n.group)
	n.jobs = job.NewRegistry(c.Env)
	n.loadJobSchedule()

	rows := registerTables()
	rows.objects.SegmentBlocks = model.SegmentBlocksIn(c.Env)
	n.createTables(c, &rows.registry)
	n.createBlockStore(c, rows.blocks)
	n.createRegisters(c)

	n.createObjectStore(c, rows.objects)
	n.createObjectScanners(c, rows.objects)
	n.createBlockRepair(c)
	n.createItemStore(c, rows.items)

	n.passwords = password.NewHasher(n.Env(), c.PasswordKDF)
	n.createIdentityStore(rows.buckets)
	n.createBucketStore(rows)

	n.createRecoveryServices(c)
	n.createBucketServices(c)
	n.createFeedConsumers(c, rows)

	n.oidc = oidc.NewClient(n.Env(), c.Outbound)
	n.createAdminComponents(c)
	n.createAPIHandlers(c)
	return nil
}

// createTables creates the replicated tables, which hold all metadata.
func (n *Node) createTables(c Config, registry *replica.Registry) {
	n.tables = table.New(table.Config{
		Env:             c.Env,
		Store:           n.kv,
		UncountedStore:  c.KV,
		Registry:        registry,
		Clock:           n.clock,
		ComplianceClock: n.cluster.Clocks().ComplianceTime,
		PutClocks:       n.putClocksAndSchedule,
		Topology:        n.cluster,
		Quorum:          n.quorum,
		Endpoint:        n.endpoint,
		Group:           n.group,
		Jobs:            n.jobs,
		Scan:            c.Scan,
		GC:              c.GC,
		Space:           n.space,
		IsConfirmedBy:   n.cluster.RollbackDetector().IsConfirmedBy,
		IsCongested:     c.IsCongested,
		Features:        n.cluster.RequireFeature,
	})
}

// createBlockStore creates the store of this node's own blocks, and the replicated block store above it.
func (n *Node) createBlockStore(c Config, refs *local.RefTable) {
	keepUnreferenced := func() bool {
		isHeld := c.KeepUnreferenced != nil && c.KeepUnreferenced()
		return isHeld || n.reclaimer.IsRestoringReferences()
	}
	localBlocks := local.New(local.Config{
		Env:              c.Env,
		KV:               n.kv,
		Disk:             c.Disk,
		Tables:           n.tables.Store,
		Rows:             refs,
		Clock:            n.clock,
		Layout:           n.cluster,
		Jobs:             repair.RegisterJobs(n.jobs),
		Compress:         c.Compress,
		CodedSizeMin:     c.CodedSizeMin,
		RemoveDelay:      c.RemoveDelay,
		TrimDelay:        c.TrimDelay,
		Space:            n.space,
		IsMetadataHung:   n.IsMetadataHung,
		KeepUnreferenced: keepUnreferenced,
	})

	n.blocks = block.New(block.Config{
		Env:         c.Env,
		Local:       localBlocks,
		Tables:      n.tables,
		Clock:       n.clock,
		Topology:    n.cluster,
		Quorum:      n.quorum,
		Endpoint:    n.endpoint,
		Group:       n.group,
		Spool:       c.Spool,
		SpoolCipher: c.SpoolCipher,
	})
}

// createRegisters creates the Paxos registers, which decide the changes of layouts, buckets and identities.
func (n *Node) createRegisters(c Config) {
	n.registers = paxos.New(paxos.Config{
		Env:      c.Env,
		Store:    n.kv,
		Clock:    n.clock,
		Topology: n.cluster,
		Quorum:   n.quorum,
		Endpoint: n.endpoint,
		Stamp:    bucket.RegisterStamp,
		IsUrgent: isUrgentRegister,
		IsLayout: membership.IsLayoutRegister,
	})
}

func isUrgentRegister(key string) bool {
	return bucket.IsEditLock(key) || membership.IsLayoutRegister(key)
}

// createObjectStore creates the object store, and the reclaimer that frees the blocks of its deleted objects.
func (n *Node) createObjectStore(c Config, rows *model.Tables) {
	n.reclaimer = reclaim.New(reclaim.Config{
		Env:         c.Env,
		Tables:      n.tables,
		Rows:        rows,
		Blocks:      n.blocks,
		Clock:       n.clock,
		Topology:    n.cluster,
		Endpoint:    n.endpoint,
		Group:       n.group,
		Jobs:        n.jobs,
		ListBuckets: n.listBucketIDs,
	})

	n.objects = object.New(object.Config{
		Env:             c.Env,
		Tables:          n.tables,
		Rows:            rows,
		Blocks:          n.blocks,
		Clock:           n.clock,
		Topology:        n.cluster,
		Group:           n.group,
		Jobs:            n.jobs,
		Features:        n.cluster.RequireFeature,
		BlockSize:       int64(c.BlockSize),
		PartSizeMin:     int64(c.PartSizeMin),
		LookUpBucket:    n.lookUpBucket,
		Space:           n.space,
		IsBlockLost:     n.isBlockLost,
		OnSuspectedLoss: n.reportSuspectedLoss,
	})
}

// createObjectScanners creates the components through which background work reads the rows of objects.
func (n *Node) createObjectScanners(c Config, rows *model.Tables) {
	n.changes = changefeed.New(changefeed.Config{
		Env:      c.Env,
		Tables:   n.tables,
		Rows:     rows,
		Clock:    n.clock,
		ListKeys: n.objects.Lister().ListVersionedKeys,
	})

	n.lifecycle = expiry.New(expiry.Config{
		Env:        c.Env,
		Store:      n.tables.Store,
		Rows:       rows,
		Objects:    n.objects.Lifecycle(),
		Uploads:    n.objects.Uploads(),
		Topology:   n.cluster,
		Endpoint:   n.endpoint,
		Day:        c.LifecycleDay,
		CheckRules: n.checkLifecycleRules,
	})

	n.inspector = inspect.New(n.tables.Store, rows)
}

// createBlockRepair creates the jobs that fetch, scrub, trim and remove blocks.
func (n *Node) createBlockRepair(c Config) {
	n.repair = repair.New(repair.Config{
		Env:           c.Env,
		KV:            n.kv,
		Blocks:        n.blocks,
		Topology:      n.cluster,
		Endpoint:      n.endpoint,
		Group:         n.group,
		CheckOwners:   n.reclaimer.FindUnusedOwners,
		Space:         n.space,
		HasFailedDisk: n.hasFailedDisk,
	})
}

// createItemStore creates the store of K2V items.
func (n *Node) createItemStore(c Config, rows *k2v.Tables) {
	n.items = k2v.New(k2v.Config{
		Env:           c.Env,
		KV:            n.kv,
		StoreID:       n.storeID.ID,
		Tables:        n.tables,
		Rows:          rows,
		Clock:         n.clock,
		Topology:      n.cluster,
		Features:      n.cluster.RequireFeature,
		Quorum:        n.quorum,
		Endpoint:      n.endpoint,
		Group:         n.group,
		ValueMax:      c.ValueMax,
		ThrottleScrub: n.jobs.Find(rowrepair.ScrubJob).Rest,
		ListBuckets:   n.listBucketIDs,
		Space:         n.space,
	})
	n.tables.Repairer.OnReadsRecovered(n.items.StartCountComparison)
}

// createIdentityStore creates the lower of the two stores that authorize requests. It reaches buckets only through
// callbacks.
func (n *Node) createIdentityStore(rows *bucket.Tables) {
	n.identities = identity.New(identity.Config{
		Env:               n.Env(),
		Tables:            n.tables,
		Rows:              rows.Identities,
		Registers:         n.registers,
		Clock:             n.clock,
		Passwords:         n.passwords,
		Challenges:        passkey.NewChallenges(n.Env(), n.endpoint, n.cluster.MemberIDs),
		IsUncorrectable:   n.isUncorrectable,
		CheckBucketName:   bucket.CheckName,
		DefaultQuota:      n.readDefaultQuota,
		LinkLifetime:      n.readMaxLinkLifetime,
		SignInLimit:       identity.SignInLimit{Read: n.readSignInLimit, Start: n.startSignInLimit},
		RemoveFromBuckets: n.removeFromBuckets,
	})
}

// mailReservation protects the mail server's buckets. Another owner of its address directory could block the setup of
// mail, or route mail to their own buckets.
var mailReservation = bucket.Reservation{
	Application: "the mail server",
	Owner:       mail.AccessKeyID,
	Names:       []string{mail.DirectoryBucket},
}

// createBucketStore creates the store of buckets. It knows neither objects nor items, so it is given the steps that
// concern them.
func (n *Node) createBucketStore(rows *tableSet) {
	objects := object.BucketDeleter{
		Env:    n.Env(),
		Tables: n.tables,
		Rows:   rows.objects,
		Clock:  n.clock,
	}
	deletionSteps := []bucket.DeletionStep{
		objects.CheckNoObjects,
		objects.CheckNoVersions,
		n.items.CheckNoItems,
		objects.AbortUploads, // last, so that a bucket that is not empty keeps its uploads
	}
	finishWrites := func(ctx context.Context, b bucket.BucketID, after *table.Barrier) error {
		return object.FinishConditionalWrites(ctx, n.tables, rows.objects, b, after)
	}

	n.buckets = bucket.New(bucket.Config{
		Env:                     n.Env(),
		Tables:                  n.tables,
		Rows:                    rows.buckets,
		Registers:               n.registers,
		Identities:              n.identities,
		Clock:                   n.clock,
		Group:                   n.group,
		Features:                n.cluster.RequireFeature,
		Reservations:            []bucket.Reservation{mailReservation},
		DeletionSteps:           deletionSteps,
		FinishConditionalWrites: finishWrites,
	})
}

// createRecoveryServices creates the services that bring replicas up to date after a layout change or a restore, and
// the gate that pauses destructive jobs after a recovery.
func (n *Node) createRecoveryServices(c Config) {
	n.pause = pause.New(pause.Config{
		Env:       n.Env(),
		Cluster:   n.cluster,
		Tables:    n.tables,
		Buckets:   n.buckets,
		Changes:   n.changes,
		Lifecycle: n.lifecycle,
	})

	n.merger = merge.New(merge.Config{
		Env:         c.Env,
		Cluster:     n.cluster,
		Pause:       n.pause,
		Endpoint:    n.endpoint,
		Group:       n.group,
		EndSessions: n.identities.EndSessionsAfterRollback,
	})

	n.rebalancer = rebalance.New(rebalance.Config{
		Env:               c.Env,
		Cluster:           n.cluster,
		Tables:            n.tables,
		Registers:         n.registers,
		Blocks:            n.repair,
		Merger:            n.merger,
		Endpoint:          n.endpoint,
		Group:             n.group,
		Jobs:              n.jobs,
		EndSessions:       n.identities.EndSessionsAfterRollback,
		RestoreReferences: n.RestoreReferences,
		WithdrawCounts:    n.items.WithdrawLostCounts,
		PauseJobs:         n.pause.BeginAfterRestore,
	})
}

// createBucketServices creates the services that apply the quotas and the lifecycle rules of buckets.
func (n *Node) createBucketServices(c Config) {
	n.quotas = quota.New(quota.Config{
		Env:     c.Env,
		Objects: n.objects,
		Items:   n.items,
		Buckets: n.buckets,
		Group:   n.group,
	})

	n.expirer = expiration.New(expiration.Config{
		Env:          wallClockEnv{c.Env, n.clock.Confirmed},
		KV:           c.KV,
		Objects:      n.lifecycle,
		Buckets:      n.buckets,
		Topology:     n.cluster,
		Jobs:         n.jobs,
		Day:          c.LifecycleDay,
		CheckResumed: n.pause.Check,
	})
}

// createFeedConsumers creates the workers for event notifications and bucket replication.
func (n *Node) createFeedConsumers(c Config, rows *tableSet) {
	signals := bucketworker.NewSignals(bucketworker.SignalsConfig{
		Env:      c.Env,
		Cluster:  n.cluster,
		Buckets:  n.buckets,
		Endpoint: n.endpoint,
		Group:    n.group,
	})
	rows.objects.OnChange = signals.Signal
	rows.items.OnIndexChange = signals.Signal

	n.notifier = notification.New(notification.Config{
		Env:           n.Env(),
		Changes:       n.changes,
		Buckets:       n.buckets,
		Topology:      n.cluster,
		Watcher:       signals,
		Endpoint:      n.endpoint,
		Outbound:      c.Outbound,
		Jobs:          n.jobs,
		Region:        c.Region,
		ConfirmedDate: n.clock.Confirmed,
		IsPaused:      n.pause.MayBeRehearsal,
	})

	n.replicator = replication.New(replication.Config{
		Env:           wallClockEnv{c.Env, n.clock.Estimate},
		KV:            n.kv,
		Objects:       n.objects,
		Items:         n.items,
		Changes:       n.changes,
		Buckets:       n.buckets,
		Keys:          n.identities,
		Topology:      n.cluster,
		Watcher:       signals,
		Endpoint:      n.endpoint,
		HTTP:          c.Outbound,
		Jobs:          n.jobs,
		Features:      n.cluster.RequireFeature,
		DialItems:     remoteItemsDialer(n.Env()),
		DepartedNodes: n.cluster.DepartedNodes,
		CheckResumed:  n.pause.CheckReplication,
	})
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

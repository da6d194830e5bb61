package rebalance

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/cluster/paxos"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// A layout assigns partitions to nodes. A node is in sync with a layout version once it holds the acknowledged
// data of its partitions, and only then do its answers count for reads. It gets there by copying from other
// replicas, after a layout change or because its store replaces one that was lost or rolled back
// (PendingWork.Lost). A migration advances in steps, each a group of partitions.
//
// If so many stores were rolled back that none has enough sources, the replicas are deadlocked. An operator can
// then approve a merge, in which they combine what they still have.

const (
	// retryInterval is the mean delay before a failed step or a busy source is retried.
	retryInterval = 2 * time.Second
	// fullRetryInterval replaces it after rows were transferred in vain, because this node had no room for them.
	fullRetryInterval = 30 * time.Second
	// defaultSpeed is the migration job's default rate limit, in bytes per second.
	defaultSpeed = 64 << 20
	// replacementDelay is how long a replacement store waits before it starts copying: 1.5 times the longest
	// request deadline. By then every operation that counted a response from the lost store has been decided.
	// That includes the close step of a GC round, so the store finds the closed timestamp on its sources.
	replacementDelay = replica.WriteTimeout * 3 / 2
	// dropRowsMax is the number of rows deleted per transaction from partitions that moved to other nodes,
	// and dropPause the pause between transactions.
	dropRowsMax = 256
	dropPause   = 10 * time.Millisecond
	// dropInterval is how often partitions that moved to other nodes are checked for leftover rows, because
	// writes addressed to the previous layout's replicas may arrive late.
	dropInterval = 10 * time.Minute
)

// JobName is the name of the layout migration job.
const JobName = "rebalance"

// Blocks is the part of a *repair.Service that a Migrator needs.
type Blocks interface {
	// CountRecoverable returns the number of referenced blocks in a range of hash prefixes that are missing on
	// this node and that another replica may hold. It scans their queue.
	CountRecoverable(first, last layout.Prefix) (int64, error)
	// EstimateRecoverable approximates that number without a scan. Only CountRecoverable can prove that it is 0.
	EstimateRecoverable(first, last layout.Prefix) (int64, error)
	// CountUnconfirmed returns the number of missing blocks that only an offline node or disk may hold.
	CountUnconfirmed() int64
	// IsOutOfSpace reports whether the missing blocks are not being fetched because the disks are full.
	IsOutOfSpace() bool
	// FindKeptBlocks starts a search of the disks for the blocks that this node keeps as a former replica.
	FindKeptBlocks(context.Context) error
	// ReviewHoldings makes CountRecoverable reflect the newest layout.
	ReviewHoldings(context.Context, local.Review) error
}

// blockCounter is Blocks.CountRecoverable or Blocks.EstimateRecoverable.
type blockCounter func(first, last layout.Prefix) (int64, error)

// Merger is the part of a *merge.Merger that a Migrator needs.
type Merger interface {
	// IsApproved reports whether an operator has approved a merge of the deadlocked partitions.
	IsApproved() bool
	// BeforeServing must succeed between the merge and the report that this node is in sync.
	BeforeServing(context.Context) error
}

// Config holds the dependencies of a Migrator. All fields are required.
type Config struct {
	Env       rt.Env
	Cluster   *membership.Cluster
	Tables    *table.Tables
	Registers *paxos.Registers
	Blocks    Blocks
	Merger    Merger
	Endpoint  *rpc.Endpoint
	Group     *rt.Group // the node's task group, which runs background work
	Jobs      *job.Registry
	// EndSessions is identity.Store.EndSessionsAfterRollback.
	EndSessions func(context.Context) error
	// PauseJobs is pause.Gate.BeginAfterRestore.
	PauseJobs func(context.Context) error
	// RestoreReferences is node.Node.RestoreReferences.
	RestoreReferences func()
}

// Migrator copies the data that a new layout assigns to one node, and deletes the rows that it assigns
// elsewhere.
type Migrator struct {
	Config
	job          *job.Job
	started      time.Duration
	pending      migration.PendingWork
	transferPlan map[layout.Partition]layout.Transfer // planned transfers to this node, by partition
	planVersion  uint64                               // layout version that transferPlan was computed for
	reviewed     uint64                               // newest layout version for which the blocks were reviewed
	begun        time.Duration                        // when this node learned of the newest version
	reportAt     time.Duration                        // earliest time of the next progress report
	dropped      unassignedPartitions                 // the partitions whose rows were deleted last
	dropAt       time.Duration                        // when to check those partitions for late rows
	dropAborted  bool                                 // whether a deletion may have left dependents without their rows
	signedOut    bool                                 // whether EndSessions has succeeded
	pausedJobs   bool                                 // whether PauseJobs has succeeded
	searched     bool                                 // whether findKeptBlocksWithoutRole has started a search
	mayMerge     bool                                 // whether the current attempt may merge deadlocked partitions
	merged       bool                                 // whether an attempt has done so since the node was last in sync
	lock         rt.Locker                            // guards the fields below
	// copied records the finished copies. Their sources already reject writes from coordinators that do not
	// know the newest layout version.
	copied map[partitionSource]bool
	slots  transferSlots
}

// unassignedPartitions counts the partitions that this node holds but a layout version assigns to other nodes. The
// count only grows during a migration, unless a node or a store is lost.
type unassignedPartitions struct {
	version    uint64
	partitions int
}

// New returns a node's Migrator and registers its job and RPC handler.
func New(c Config) *Migrator {
	m := &Migrator{Config: c, lock: c.Env.NewLock(), copied: map[partitionSource]bool{},
		slots: newTransferSlots(layout.TransfersPerNode),
		job:   c.Jobs.NewJob(JobName, "partitions reviewed or copied for the newest layout")}
	m.job.SetSpeedLimit(defaultSpeed)
	rpc.Handle(c.Endpoint, methodSlot, m.handleSlot)
	c.Cluster.OnChange(m.job.Wake)
	return m
}

// Start starts the migration task.
func (m *Migrator) Start() {
	m.started = m.Env.Now()
	m.job.Start(m.Group, m.runStep)
}

// runStep advances a pending layout migration as far as currently possible. If there is none, it deletes rows
// that now belong to other nodes.
func (m *Migrator) runStep(ctx context.Context) (rest time.Duration, err error) {
	if pending, ok := m.Cluster.PendingMigration(); ok {
		err = m.advanceMigration(ctx, pending)
	} else {
		err = errors.Join(m.findKeptBlocksWithoutRole(ctx, pending), m.dropUnassignedRows(ctx))
	}
	if errors.Is(err, replica.ErrFull) {
		return rt.Jitter(m.Env.Rand("transition"), fullRetryInterval), err
	}
	if err != nil {
		return rt.Jitter(m.Env.Rand("transition"), retryInterval), err
	}
	return dropInterval, nil
}

// findKeptBlocksWithoutRole calls FindKeptBlocks once after each start of a replacement store that has no partitions,
// and therefore never gets to markSynced.
func (m *Migrator) findKeptBlocksWithoutRole(ctx context.Context, work migration.PendingWork) error {
	live := m.Cluster.Layouts()
	hasMigrated := live.Before != nil && (!live.Migrating() || !live.Before.IsStorageNode(m.Env.Self()))
	if m.searched || !work.Replaced || !hasMigrated || live.Layout.IsStorageNode(m.Env.Self()) {
		return nil
	}
	err := m.Blocks.FindKeptBlocks(ctx)
	m.searched = err == nil
	return err
}

// advanceMigration transfers the registers and copies the rows of a pending migration; a failure of one does
// not block the other. A non-nil error explains why work remains.
func (m *Migrator) advanceMigration(ctx context.Context, pending migration.PendingWork) (err error) {
	// the sources of earlier copies may have accepted more writes under the previous version
	if pending.Newest != m.pending.Newest {
		clear(m.copied)
		m.begun, m.reportAt = m.Env.Now(), 0
	}
	// the sources of earlier copies know this store under an older generation
	if pending.Generation != m.pending.Generation {
		clear(m.copied)
	}
	m.pending = pending
	if pending.TransferRegisters {
		err = m.transferRegisters(ctx, pending.Newest)
	}
	if pending.Sync && ctx.Err() == nil {
		err = errors.Join(err, m.syncWithLayout(ctx, pending))
	}
	return err
}

// syncWithLayout brings this node in sync with a layout version: it copies the rows, checks that their blocks
// have arrived, and reports the result to the cluster.
//
// It returns an error while work remains, and the job then calls it again. Every step can be repeated. The
// report comes last, because other nodes drop their data on the strength of it.
func (m *Migrator) syncWithLayout(ctx context.Context, pending migration.PendingWork) error {
	// This node is the only replica, so no data needs copying. Whether it has lost writes is known only once it has
	// heard the other members.
	if s := m.partitionsToCopy(); len(s) > 0 && len(sourceNodesOf(s, m.Env.Self())) == 0 {
		return m.markOnlyReplicaSynced(ctx, pending)
	}

	// A rollback may have revived sign-in sessions, and people cannot sign in until those are ended, so that
	// does not wait for the copy. In a deadlock they could not anyway, and the rows should stay as they are
	// until an operator has decided on a merge.
	if !m.Cluster.Routing().HasDeadlock() {
		if err := m.guardAgainstLostWrites(ctx); err != nil {
			return err
		}
	}

	// A write in progress may count an acknowledgement of the lost store, and reach the other replicas only
	// later. Copying before such writes have ended could leave one on less than a quorum.
	if wait := m.started + replacementDelay - m.Env.Now(); pending.Lost && wait > 0 {
		m.Env.Sometimes("lost store waits before it syncs", true)
		m.job.SetError(fmt.Errorf("a replacement store starts copying %v after startup, when all operations "+
			"that involved the lost store have been decided", replacementDelay))
		if err := m.Env.Sleep(ctx, wait); err != nil {
			return err
		}
	}

	// The new layout may need other erasure-coded fragments than those on this node. They must be counted as
	// missing before any progress is reported, which already happens during the copy.
	if m.reviewed != pending.Newest {
		if err := m.reviewBlocks(ctx); err != nil {
			return fmt.Errorf("review the blocks for the new layout: %w", err)
		}
		m.reviewed = pending.Newest
	}

	m.mayMerge = m.Cluster.Routing().HasDeadlock() && m.Merger.IsApproved()
	if err := m.copyRows(ctx); err != nil {
		// The remaining rows may need the space of the partitions that this node gives away.
		return errors.Join(err, m.reportCompletedSteps(ctx), m.dropUnassignedRows(ctx))
	}

	// A merge may have undone writes, so sessions must be ended and all members told before this node serves.
	if m.merged {
		if err := m.Merger.BeforeServing(ctx); err != nil {
			return err
		}
	}

	// The lost store may have known a newer layout, and other nodes may rely on its refusing writes under the
	// older one. Its replacement has to refuse them too.
	if pending.Lost && !m.merged {
		if err := m.Cluster.LearnChosenLayout(ctx); err != nil {
			return fmt.Errorf("find out whether the lost store knew a newer layout: %w", err)
		}
	}

	// The finished steps are reported, and the rows given away are dropped, without waiting for the other
	// blocks.
	if err := errors.Join(m.reportCompletedSteps(ctx), m.dropUnassignedRows(ctx)); err != nil {
		return err
	}

	// Rows are not enough: this node's report tells operators that the old replicas can go. But the cluster is down
	// until a merge is reported, so outside a migration its blocks are left to repair, like those of a failed disk.
	if !m.merged || m.Cluster.Layouts().Migrating() {
		if err := m.checkBlocksArrived(); err != nil {
			return err
		}
	}

	m.Env.Sometimes("deadlocked replicas were merged", m.merged)
	m.Env.Info("this node is in sync with the layout", "version", pending.Version)
	m.Env.Sometimes("a lost store synced while a layout changed",
		pending.Lost && m.Cluster.Status().Before != nil)
	return m.markSynced(ctx, pending.Version)
}

// reviewBlocks reviews this node's blocks for the newest layout, as a pass of the job.
func (m *Migrator) reviewBlocks(ctx context.Context) error {
	live := m.Cluster.Layouts()
	review := local.Review{Layout: m.pending.Newest, Generation: m.pending.Generation, Throttle: m.job.Throttle,
		ReducesReplicas: live.Migrating() && live.Layout.Params.Replicas < live.Before.Params.Replicas}
	if review.ReducesReplicas {
		m.Env.Info("verifying this node's blocks before the number of replicas is reduced")
	}

	// The review advances through all partitions at once, so its progress is reported as a share of them. The pass
	// omits the share from before a restart, which would distort the rate.
	partitions, reported := int64(len(m.partitionsToCopy())), int64(-1)
	review.OnProgress = func(fraction float64) {
		done := int64(fraction * float64(partitions))
		if reported < 0 {
			m.job.BeginPass(partitions - done)
		} else {
			m.job.AddDone(done - reported)
		}
		reported = done
	}
	return m.Blocks.ReviewHoldings(ctx, review)
}

// markOnlyReplicaSynced is markSynced for a node that has no source to copy from. The document of a replacement store
// may be as old as its snapshot. Any other member may have been given a role since, and may have the data by now.
func (m *Migrator) markOnlyReplicaSynced(ctx context.Context, pending migration.PendingWork) error {
	if !pending.Lost {
		return m.markSynced(ctx, pending.Version)
	}

	if unheard := m.Cluster.UnheardMembers(); len(unheard) > 0 {
		return fmt.Errorf("this store was restored, and %s may know a newer layout: bring the node online or, if it "+
			"is permanently lost, run granary node accept-loss %s --yes", m.Cluster.Describe(unheard[0]),
			unheard[0].Short())
	}
	if len(sourceNodesOf(m.partitionsToCopy(), m.Env.Self())) > 0 { // an answer has arrived since the caller looked
		return fmt.Errorf("the data has moved to other nodes: %w", membership.ErrChanged)
	}
	return m.markSynced(ctx, pending.Version)
}

// markSynced records that the store is in sync with a version. After that, nothing shows that the store was restored,
// so guardAgainstLostWrites comes first. Its sources may have been declared lost since the copy began.
func (m *Migrator) markSynced(ctx context.Context, version uint64) error {
	if err := m.guardAgainstLostWrites(ctx); err != nil {
		return err
	}
	if m.pending.Lost && m.Cluster.Layouts().Before != nil {
		if err := m.Blocks.FindKeptBlocks(ctx); err != nil {
			return err
		}
	}
	if m.pending.Lost {
		if now, _ := m.Cluster.PendingMigration(); now.Generation != m.pending.Generation {
			return fmt.Errorf("the sources must learn of this store's new generation: %w", membership.ErrChanged)
		}
	}
	mayLackReferences := m.merged
	if !m.merged && m.pending.Lost {
		mayLackReferences = slices.ContainsFunc(m.partitionsToCopy(), m.lacksFullSource)
	}
	if err := m.Cluster.SetSynced(ctx, version); err != nil {
		return err
	}
	m.merged = false
	if mayLackReferences {
		m.RestoreReferences()
	}

	// The copy has not brought back the rows that were deleted meanwhile, so their content needs to be found. If the
	// node has restarted since it stopped dropping them, that is left to the regular scrub.
	if m.dropAborted {
		m.dropAborted = false
		m.Tables.Repairer.StartScrub()
	}
	return nil
}

// lacksFullSource reports whether no other node is certain to have all acknowledged rows of a partition.
func (m *Migrator) lacksFullSource(p partitionToCopy) bool {
	return !p.global && (p.Set.Emergency || slices.Equal(p.Set.Nodes, []rt.NodeID{m.Env.Self()}))
}

// guardAgainstLostWrites takes the precautions that are due if this store has lost writes that no replica may have.
func (m *Migrator) guardAgainstLostWrites(ctx context.Context) error {
	if err := m.endSessionsIfUncorrectable(ctx); err != nil {
		return err
	}
	return m.pauseJobsIfUncorrectable(ctx)
}

// pauseJobsIfUncorrectable pauses the destructive jobs once if this store replaces a lost one, and some of its rows
// have no complete source. The approval of a merge has paused them already, and must not be replaced.
func (m *Migrator) pauseJobsIfUncorrectable(ctx context.Context) error {
	if !m.pending.Lost || m.pausedJobs || m.merged {
		return nil
	}
	pending, _ := m.Cluster.PendingMigration()
	isUncorrectable := pending.Uncorrectable || slices.ContainsFunc(m.partitionsToCopy(), m.lacksFullSource)
	if !isUncorrectable || m.Merger.IsApproved() {
		return nil
	}
	err := m.PauseJobs(ctx)
	m.pausedJobs = err == nil
	return err
}

// endSessionsIfUncorrectable ends all sessions once if no replica can tell this store which of them it has revived.
func (m *Migrator) endSessionsIfUncorrectable(ctx context.Context) error {
	if pending, _ := m.Cluster.PendingMigration(); !pending.Uncorrectable || m.signedOut {
		return nil
	}
	err := m.EndSessions(ctx)
	m.signedOut = err == nil
	return err
}

// transferRegisters ensures that the values of this node's Paxos registers are also decided among the
// acceptors of the new layout version, and reports that to the cluster.
func (m *Migrator) transferRegisters(ctx context.Context, version uint64) error {
	if err := m.Registers.TransferToNewVoters(ctx); err != nil {
		return fmt.Errorf("transfer the registers to the new voters: %w", err)
	}
	return m.Cluster.SetRegistersTransferred(ctx, version)
}

// dropUnassignedRows deletes the local rows of partitions that now belong only to other nodes.
func (m *Migrator) dropUnassignedRows(ctx context.Context) error {
	version, ranges, partitions := m.Cluster.DroppableRanges()
	found := unassignedPartitions{version, partitions}
	again := found == m.dropped
	if partitions == 0 {
		return nil
	}
	if again && m.Env.Now() < m.dropAt {
		return nil // the search for late rows is not due yet
	}

	total := 0
	for _, r := range ranges {
		n, err := m.dropRange(ctx, version, r)
		total += n
		if err != nil && total > 0 {
			m.dropAborted = true
		}
		if errors.Is(err, migration.ErrOldLayout) || errors.Is(err, membership.ErrChanged) {
			return nil // the change of the document wakes the job
		}
		if err != nil {
			return err
		}
	}

	m.Env.Sometimes("surplus rows dropped", total > 0)
	m.Env.Sometimes("surplus rows came late", total > 0 && again)
	m.dropped, m.dropAt = found, m.Env.Now()+dropInterval
	return nil
}

// dropRange drops the rows of a prefix range in small transactions, pausing between them. It stops if a loss may have
// made these rows the last copy.
func (m *Migrator) dropRange(ctx context.Context, version uint64, r migration.PrefixRange) (total int, err error) {
	limit := m.Env.BatchLimit("rebalance: rows per drop", dropRowsMax)
	for {
		if err := m.job.WaitWhilePaused(ctx); err != nil {
			return total, err
		}
		if m.Cluster.NeedsRangeAgain(version, r) {
			return total, membership.ErrChanged
		}

		n, err := m.Tables.Store.DropMovedRows(ctx, r.First, r.Last, version, limit)
		m.Env.Count("rebalance_dropped_rows_total", float64(n))
		m.Env.Sometimes("a newer layout interrupted a drop", total > 0 && errors.Is(err, migration.ErrOldLayout))
		total += n
		if err != nil {
			return total, err
		}
		if n < limit {
			return total, nil
		}
		if err := m.Env.Sleep(ctx, dropPause); err != nil {
			return total, err
		}
	}
}

// copyRows copies the rows of each partition that this node must hold from as many replicas as that partition
// requires.
func (m *Migrator) copyRows(ctx context.Context) error {
	assigned := m.partitionsToCopy()
	m.merged = m.merged || slices.ContainsFunc(assigned, func(s partitionToCopy) bool { return s.Merges })
	queue := newTransferQueue(m.Env.Self(), assigned, m.Cluster.Nearest(sourceNodesOf(assigned, m.Env.Self())),
		m.copied)
	queue.batchMax = m.Env.BatchLimit("rebalance: partitions per transfer", transferPartitionsMax)
	m.job.ResumePass(int64(len(assigned)-len(queue.remaining)), int64(len(assigned)))
	err := m.copyWithProgress(ctx, func(ctx context.Context) error {
		return rt.Each(ctx, m.Env, "layout transfer", layout.TransfersPerNode, layout.TransfersPerNode,
			func(ctx context.Context, _ int) error { return m.runTransfers(ctx, queue) })
	})
	if len(queue.remaining) > 0 {
		left := fmt.Errorf("%d of %d partitions are not copied yet: %w", len(queue.remaining), len(assigned),
			migration.ErrSyncing)
		return errors.Join(err, queue.sourceErrors(), left)
	}
	return err
}

// runTransfers runs transfers one after another, until none is running and no other can start.
func (m *Migrator) runTransfers(ctx context.Context, queue *transferQueue) error {
	wake := m.Env.NewWaiter()
	m.lock.Lock()
	queue.waiters = append(queue.waiters, wake)
	m.lock.Unlock()

	for {
		if err := m.job.WaitWhilePaused(ctx); err != nil {
			return err
		}
		m.lock.Lock()
		peer, batch, idle := queue.beginTransfer(m.Env.Now())
		m.lock.Unlock()

		switch {
		case idle:
			return nil
		case len(batch) == 0:
			if err := wake.ParkFor(ctx, retryInterval); err != nil && !errors.Is(err, rt.ErrTimeout) {
				return err
			}
			continue
		}

		err := m.copyFromPeer(ctx, peer, batch)
		if err != nil {
			err = fmt.Errorf("copy from %s: %w", m.Cluster.Describe(peer), err)
		}

		m.lock.Lock()
		done := queue.endTransfer(m.Env.Now(), peer, batch, err)
		hasVotes := m.pending.Lost && slices.ContainsFunc(batch, m.completesVotes)
		m.lock.Unlock()
		m.job.AddDone(int64(done))
		if hasVotes {
			m.Registers.FinishVoteCopy()
		}
	}
}

// completesVotes reports whether p holds the Paxos votes, and has been copied from enough sources. The caller must hold
// m.lock.
func (m *Migrator) completesVotes(p partitionToCopy) bool {
	return p.global && p.HasEnoughSources(func(peer rt.NodeID) bool { return m.copied[p.sourceKey(peer)] })
}

// copyFromPeer copies a batch of partitions from one peer. Their replica sets must all belong to the same
// layout version.
func (m *Migrator) copyFromPeer(ctx context.Context, peer rt.NodeID, batch []partitionToCopy) error {
	lease := &slotLease{m: m, source: peer}
	if err := lease.acquireOrRenew(ctx); err != nil {
		return err
	}
	defer lease.releaseAsync()

	if m.pending.Lost {
		if err := m.Cluster.AnnounceStore(ctx, peer); err != nil {
			return err
		}
	}

	// The copy follows the announcement. Otherwise a node could count the source's read fence together with that of
	// the lost store, and retire a set that this store is about to serve. It also follows the source's write fence,
	// before which the source could acknowledge a write that bypasses this node, in a range that is already copied.
	source := batch[0].sourceRequirement()
	source.Fenced = m.pending.Newest
	var ranges []rowkey.Range
	global := false
	for _, s := range batch {
		global = global || s.global
		if s.global {
			ranges = append(ranges, m.Tables.Store.GlobalRanges()...)
		} else {
			ranges = append(ranges, rowkey.RangeOfPrefixes(s.first, s.last))
		}
	}

	takeOver := m.Tables.TakeOver
	if batch[0].Merges { // there is no quorum that could resolve the source's pending conditional writes
		takeOver = m.Tables.Repairer.TakeOverReadable
	}

	// The lease is renewed as bytes arrive, so a long transfer keeps its slot at the source.
	done, err := takeOver(ctx, peer, ranges, source, func(ctx context.Context, bytes int) error {
		if err := m.job.Throttle(ctx, int64(bytes)); err != nil {
			return err
		}
		return lease.acquireOrRenew(ctx)
	})

	m.Env.Count("rebalance_received_bytes_total", float64(done.Bytes))
	m.Env.Count("rebalance_received_rows_total", float64(done.Received))
	m.Env.Sometimes("rows taken over for a layout", done.Received > 0)
	if err == nil && m.pending.Lost && global {
		err = m.Registers.CopyVotesFrom(ctx, peer, source)
	}
	return err
}

// partitionsToCopy returns the partitions that this node must hold, in transfer order: by migration step, with the
// global tables first. Within a step, partitions that move to this node precede partitions that it may
// already hold.
//
// A replacement store needs its register votes before it can be in sync with any version. It therefore copies
// the global tables even if its layout version does not assign them, since that version may already be
// retired for them.
func (m *Migrator) partitionsToCopy() (all []partitionToCopy) {
	routing, members := m.Cluster.Routing(), m.Cluster.DataHolders()
	skipsCopies := m.Cluster.DiskStateOf(m.Env.Self())&membership.NoRoomForRows != 0 && !m.pending.Lost &&
		m.pending.Version == routing.NewestNumber()
	add := func(p partition, v migration.View, transfer layout.Transfer) {
		s, ok := m.pending.SyncTargetFor(m.Env.Self(), v)
		if !ok && !(p.global && m.pending.Lost) {
			return
		}
		if skipsCopies && !p.global && routing.CanSkipCopy(m.Env.Self(), p.first) {
			m.Env.Sometimes("a full replica skipped its copy", true)
			s = s.WithoutCopy()
		}
		if m.mayMerge && routing.IsDeadlocked(v) {
			s = m.pending.MergeTarget(m.Env.Self(), members)
		}
		all = append(all, partitionToCopy{p, s, v.Step, transfer})
	}

	if v, err := m.Cluster.GlobalView(); err == nil {
		add(partition{global: true}, v, layout.Transfer{Round: -1})
	}
	live := m.Cluster.Layouts()
	m.planTransfers(live)
	m.Cluster.EachView(func(first, last layout.Prefix, v migration.View) {
		transfer, moves := m.transferPlan[layout.PartitionOf(first, live.Layout.Params.Partitions)]
		if !moves {
			transfer.Round = math.MaxInt
		}
		add(partition{first, last, false}, v, transfer)
	})
	slices.SortStableFunc(all, partitionToCopy.compare)
	return all
}

// planTransfers computes the transfers to this node, once per layout version.
func (m *Migrator) planTransfers(live migration.Layouts) {
	if m.planVersion == live.NewestNumber() {
		return
	}
	m.transferPlan, m.planVersion = nil, live.NewestNumber()
	if live.Before != nil {
		m.transferPlan = layout.IncomingTransfers(live.Before, live.Layout, m.Env.Self())
	}
}

// sourceNodesOf returns the distinct nodes that can supply the given partitions, excluding self.
func sourceNodesOf(assigned []partitionToCopy, self rt.NodeID) (peers []rt.NodeID) {
	seen := map[rt.NodeID]bool{self: true}
	for _, s := range assigned {
		for _, id := range s.Set.Nodes {
			if !seen[id] {
				seen[id] = true
				peers = append(peers, id)
			}
		}
	}
	return peers
}

// checkBlocksArrived returns an error while blocks referenced by the copied rows are missing. It ignores
// blocks that no replica has, which may belong to an aborted upload whose references remain until the
// migration ends.
func (m *Migrator) checkBlocksArrived() error {
	missing, err := m.countAllMissingBlocks(m.Blocks.EstimateRecoverable)
	if err == nil && missing == 0 {
		missing, err = m.countAllMissingBlocks(m.Blocks.CountRecoverable)
	}
	if err != nil {
		return err
	}
	if missing == 0 {
		return nil
	}

	var offline []string
	for _, n := range m.Cluster.Status().Nodes {
		if !n.Connected && !n.Lost && !n.Removed {
			offline = append(offline, m.Cluster.Describe(n.ID))
		}
	}

	switch n := m.Blocks.CountUnconfirmed(); {
	case n == 0:
		return fmt.Errorf("%d blocks have not been copied yet", missing)
	case len(offline) > 0:
		return fmt.Errorf("%d blocks have not been copied yet, and %d may be only on %s: bring the node back online "+
			"or, if it is permanently lost, run granary node accept-loss NODE --yes", missing, n,
			strings.Join(offline, " or "))
	default:
		return fmt.Errorf("%d blocks have not been copied yet, and no node can supply %d of them: if granary status "+
			"reports a failed disk, mount or replace it", missing, n)
	}
}

func (m *Migrator) countAllMissingBlocks(count blockCounter) (missing int64, err error) {
	for _, s := range m.partitionsToCopy() {
		n, err := m.countMissingBlocks(s, count)
		if err != nil {
			return 0, err
		}
		missing += n
	}
	return missing, nil
}

// countMissingBlocks returns the number of a partition's blocks that this node is missing and another replica
// may hold. It returns 0 if the node has no room for them. Waiting would then prevent both garbage collection and the
// next layout, which are the ways to make room. The former replicas keep those blocks until this node has them.
func (m *Migrator) countMissingBlocks(s partitionToCopy, count blockCounter) (int64, error) {
	if s.global {
		return 0, nil
	}
	if m.Blocks.IsOutOfSpace() && m.Cluster.RequireFeature(membership.FeatureFullNodes) == nil {
		m.Env.Sometimes("a full node migrated without its blocks", m.Cluster.Layouts().Migrating())
		m.Env.Sometimes("a full node caught up without its blocks", !m.Cluster.Layouts().Migrating())
		return 0, nil
	}
	return count(s.first, s.last)
}

package rebalance

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/store/table/replica"
)

// A layout assigns partitions to nodes. A node is in sync with a layout version once it holds the acknowledged
// data of its partitions, and only then do its answers count for reads. It gets there by copying from other
// replicas, after a layout change or because its store replaces one that was lost or rolled back
// (PendingWork.Lost). A migration advances in steps, each a group of partitions.
//
// If so many stores were rolled back that none has enough sources, the replicas are deadlocked. An operator can
// then approve a merge, in which they combine what they still have.

// replacementDelay is how long a replacement store waits before it starts copying: 1.5 times the longest
// request deadline. By then every operation that counted a response from the lost store has been decided.
// That includes the close step of a GC round, so the store finds the closed timestamp on its sources.
const replacementDelay = replica.WriteTimeout * 3 / 2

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

// markOnlyReplicaSynced is markSynced for a node that has no source to copy from. The document of a replacement store
// may be as old as its snapshot. Any other member may have been given a role since, and may have the data by now.
func (m *Migrator) markOnlyReplicaSynced(ctx context.Context, pending migration.PendingWork) error {
	if !pending.Lost {
		return m.markSynced(ctx, pending.Version)
	}

	if unheard := m.Cluster.RollbackDetector().UnheardMembers(); len(unheard) > 0 {
		return fmt.Errorf("this store was restored, and %s may know a newer layout: bring the node online or, if it "+
			"is permanently lost, run granary node accept-loss %s", m.Cluster.Describe(unheard[0]), unheard[0].Short())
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
	if m.pending.Lost {
		m.WithdrawCounts()
	}

	// The copy has not brought back the rows that were deleted meanwhile, so their content needs to be found. If the
	// node has restarted since it stopped dropping them, that is left to the regular scrub.
	if m.dropAborted {
		m.dropAborted = false
		m.Tables.Repairer.StartScrub()
	}
	return nil
}

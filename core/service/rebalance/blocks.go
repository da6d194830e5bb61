package rebalance

import (
	"context"
	"fmt"
	"strings"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/store/block/local"
)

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

// reviewBlocks reviews this node's blocks for the newest layout, as a pass of the job.
func (m *Migrator) reviewBlocks(ctx context.Context) error {
	live := m.Cluster.Layouts()
	review := local.Review{
		Layout:          m.pending.Newest,
		Generation:      m.pending.Generation,
		Throttle:        m.job.Rest,
		ReducesReplicas: live.Migrating() && live.Layout.Params.Replicas < live.Before.Params.Replicas,
	}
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
			"or, if it is permanently lost, run granary node accept-loss NODE", missing, n,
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
	if m.Blocks.IsOutOfSpace() {
		m.Env.Sometimes("a full node migrated without its blocks", m.Cluster.Layouts().Migrating())
		m.Env.Sometimes("a full node caught up without its blocks", !m.Cluster.Layouts().Migrating())
		return 0, nil
	}
	return count(s.first, s.last)
}

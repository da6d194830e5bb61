package rebalance

import (
	"context"
	"slices"

	"granary/core/rt"
)

// guardAgainstLostWrites takes the precautions that are due if this store has lost writes that no replica may have.
func (m *Migrator) guardAgainstLostWrites(ctx context.Context) error {
	if err := m.endSessionsIfUncorrectable(ctx); err != nil {
		return err
	}
	return m.pauseJobsIfUncorrectable(ctx)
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

// lacksFullSource reports whether no other node is certain to have all acknowledged rows of a partition.
func (m *Migrator) lacksFullSource(p partitionToCopy) bool {
	return !p.global && (p.Set.Emergency || slices.Equal(p.Set.Nodes, []rt.NodeID{m.Env.Self()}))
}

package rebalance

import (
	"context"
	"errors"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
)

const (
	// dropRowsMax is the number of rows deleted per transaction from partitions that moved to other nodes,
	// and dropPause the pause between transactions.
	dropRowsMax = 256
	dropPause   = 10 * time.Millisecond
	// dropInterval is how often partitions that moved to other nodes are checked for leftover rows, because
	// writes addressed to the previous layout's replicas may arrive late.
	dropInterval = 10 * time.Minute
)

// unassignedPartitions counts the partitions that this node holds but a layout version assigns to other nodes. The
// count only grows during a migration, unless a node or a store is lost.
type unassignedPartitions struct {
	version    uint64
	partitions int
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

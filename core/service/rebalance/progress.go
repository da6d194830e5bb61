package rebalance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/layout"
	"granary/core/rt"
)

// A node reports its completed migration steps at most once per reportInterval, or once per
// 1/reportBackoffDivisor of the elapsed migration time if that is longer, because each report sends the
// cluster document to all members.
const (
	reportInterval       = time.Second
	reportBackoffDivisor = 8
)

// copyWithProgress calls copyRows. While that runs, it periodically reports completed migration steps and
// deletes rows that now belong to other nodes, since incoming rows may need their space.
func (m *Migrator) copyWithProgress(ctx context.Context, copyRows func(context.Context) error) error {
	finished, wake := false, m.Env.NewWaiter()
	return rt.Each(ctx, m.Env, "layout", 2, 2, func(ctx context.Context, i int) error {
		if i == 0 {
			err := copyRows(ctx)
			m.lock.Lock()
			finished = true
			m.lock.Unlock()
			wake.Unpark()
			return err
		}

		for {
			if err := wake.ParkFor(ctx, reportInterval); !errors.Is(err, rt.ErrTimeout) {
				return err
			}
			m.lock.Lock()
			stop := finished
			m.lock.Unlock()
			if stop {
				return nil
			}
			if err := errors.Join(m.reportCompletedSteps(ctx), m.dropUnassignedRows(ctx)); err != nil {
				return err
			}
		}
	})
}

// reportCompletedSteps reports to the cluster the migration steps for which this node holds all data. A node
// whose store replaces a lost one instead reports all steps at once, after it has also copied the Paxos
// registers, and so does a node that merges replicas.
func (m *Migrator) reportCompletedSteps(ctx context.Context) error {
	if m.pending.Version != m.pending.Newest || m.pending.Lost || m.merged {
		return nil
	}
	now := m.Env.Now()
	if now < m.reportAt {
		return nil
	}

	// This runs every few seconds for weeks, so the queue is scanned only to confirm steps that appear to be complete.
	step, err := m.lastCompletedStep(layout.LastStep, m.Blocks.EstimateRecoverable)
	if err == nil && step > m.pending.Step && step != layout.LastStep {
		step, err = m.lastCompletedStep(step, m.Blocks.CountRecoverable)
	}
	if err != nil {
		return err
	}
	if step <= m.pending.Step || step == layout.LastStep {
		return nil
	}
	if err = m.Cluster.SetStepsDone(ctx, m.pending.Version, step); err != nil {
		return fmt.Errorf("report finished steps: %w", err)
	}
	m.Env.Sometimes("in sync with parts of a layout", true)
	m.pending.Step, m.reportAt = step, now+max(reportInterval, (now-m.begun)/reportBackoffDivisor)
	return nil
}

// lastCompletedStep returns the last migration step up to which this node holds all data, or 0 if there is
// none or no migration is in progress. The result is at most limit.
func (m *Migrator) lastCompletedStep(limit int, count blockCounter) (step int, err error) {
	step = limit
	for _, s := range m.partitionsToCopy() { // sorted by step
		switch {
		case s.step == 0:
			return 0, nil
		case s.step > step:
			return step, nil
		case s.step <= m.pending.Step:
			continue
		}

		m.lock.Lock()
		done := s.HasEnoughSources(func(peer rt.NodeID) bool { return m.copied[s.sourceKey(peer)] })
		m.lock.Unlock()
		missing := int64(0)
		if done {
			if missing, err = m.countMissingBlocks(s, count); err != nil {
				return 0, err
			}
		}
		if !done || missing > 0 {
			step = s.step - 1
		}
	}
	return step, nil
}

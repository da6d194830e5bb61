package rebalance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/layout"
	"granary/core/rt"
)

// A node reports its finished steps after reportEvery, then each time that another 1/reportPart of the
// elapsed time has passed: each report sends the cluster document to all members.
const (
	reportEvery = time.Second
	reportPart  = 8
)

// whileReporting calls copyRows. Until that returns, it reports finished steps again and again, and drops
// surplus rows, since the new ones may need their room.
func (m *Mover) whileReporting(ctx context.Context, copyRows func(context.Context) error) error {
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
			if err := wake.ParkFor(ctx, reportEvery); !errors.Is(err, rt.ErrTimeout) {
				return err
			}
			m.lock.Lock()
			stop := finished
			m.lock.Unlock()
			if stop {
				return nil
			}
			if err := errors.Join(m.reportSteps(ctx), m.drop(ctx)); err != nil {
				return err
			}
		}
	})
}

// reportSteps reports the migration steps whose data this node holds. A replacement store reports all steps
// at once, when it has its registers too.
func (m *Mover) reportSteps(ctx context.Context) error {
	if m.pending.Version != m.pending.Newest || m.pending.Lost {
		return nil
	}
	now := m.Env.Now()
	if now < m.reportAt {
		return nil
	}
	step, err := m.stepDone()
	if err != nil || step <= m.pending.Step || step == layout.LastStep {
		return err
	}
	if err = m.Cluster.SetStepsDone(ctx, m.pending.Version, step); err != nil {
		return fmt.Errorf("report finished steps: %w", err)
	}
	m.Env.Sometimes("in sync with parts of a layout", true)
	m.pending.Step, m.reportAt = step, now+max(reportEvery, (now-m.begun)/reportPart)
	return nil
}

// stepDone returns the last step up to which this node holds all data; 0 if it is none, or if no migration is
// going on.
func (m *Mover) stepDone() (step int, err error) {
	step = layout.LastStep
	for _, s := range m.shares() { // in the order of steps
		switch {
		case s.step == 0:
			return 0, nil
		case s.step > step:
			return step, nil
		case s.step <= m.pending.Step:
			continue
		}
		m.lock.Lock()
		done := s.Done(func(peer rt.NodeID) bool { return m.taken[s.key(peer)] })
		m.lock.Unlock()
		missing := int64(0)
		if done {
			if missing, err = m.blocksMissing(s); err != nil {
				return 0, err
			}
		}
		if !done || missing > 0 {
			step = s.step - 1
		}
	}
	return step, nil
}

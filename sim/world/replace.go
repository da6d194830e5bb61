package world

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/membership"
	"granary/core/service/rebalance"
)

// LossProcedure is the command with which an operator takes a destroyed machine out of the layout.
type LossProcedure string

// The procedures of the recovery guide.
const (
	// Unassign stages the removal of the node's role, like "granary layout remove".
	Unassign LossProcedure = "unassign"
	// RemoveNow is "granary node remove --now".
	RemoveNow LossProcedure = "remove-now"
	// AcceptLoss is "granary node accept-loss".
	AcceptLoss LossProcedure = "accept-loss"
)

// Destroy cuts a machine's power and erases its store and disks. The machine must not be booted again.
func (w *World) Destroy(m *Machine) {
	w.Crash(m)
	w.watcher.beginDamage(m)
	w.LoseStore(m)
	m.extraDisks, m.destroyed = nil, true
	w.watcher.endDamage(m)
}

// DiscardStaged discards the staged layout changes, such as those that could not be applied during a fault. It must be
// called from a task outside the cluster, and retries until it succeeds or ctx is done.
func (w *World) DiscardStaged(ctx context.Context) error {
	return w.retryCommand(ctx, func(ctx context.Context, c *membership.Cluster) error {
		return c.LayoutChanger().StageRevert(ctx, 0)
	})
}

// Resize applies a layout in which m has the given capacity in bytes. It must be called from a task outside the
// cluster, and retries until it succeeds or ctx is done.
func (w *World) Resize(ctx context.Context, m *Machine, capacity uint64) error {
	return w.retryCommand(ctx, func(ctx context.Context, c *membership.Cluster) error {
		return w.applyCapacity(ctx, c, capacity, m)
	})
}

// Replace simulates an operator who takes a destroyed machine out of the layout, and gives its capacity to spare. It
// must be called from a task outside the cluster, and returns when the migration has finished or ctx is done.
func (w *World) Replace(ctx context.Context, lost, spare *Machine, how LossProcedure) error {
	err := w.retryCommand(ctx, func(ctx context.Context, c *membership.Cluster) (err error) {
		switch how {
		case Unassign:
			err = c.LayoutChanger().StageRoleRemoval(ctx, lost.ID)
		case RemoveNow:
			_, err = c.Remover().RemoveNow(ctx, lost.ID)
		case AcceptLoss:
			err = c.MarkNodeLost(ctx, lost.ID)
		default:
			w.Sched.Fail(fmt.Errorf("unknown procedure %q", how))
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%s %s: %w", how, lost.Name, err)
	}
	advice, stop := w.Env.WithCancel(ctx)
	defer stop()
	w.Env.Go("follow advice", func() { w.acceptLossIfAdvised(advice, lost) })
	if err := w.retryCommand(ctx, func(ctx context.Context, c *membership.Cluster) error {
		return w.addSpare(ctx, c, spare)
	}); err != nil {
		return fmt.Errorf("add %s: %w", spare.Name, err)
	}
	for !w.LayoutSettled() {
		if err := w.Env.Sleep(ctx, time.Second); err != nil {
			return fmt.Errorf("wait for the migration: %w", err)
		}
	}
	return nil
}

// ReplaceInPlace replaces a destroyed machine that has an open port by a new one at its address. It follows the guide
// for the loss of the only such machine, which declares it lost only with two replicas. It must be called from a
// task outside the cluster, and returns when the old node has been removed or ctx is done.
func (w *World) ReplaceInPlace(ctx context.Context, m *Machine) error {
	oldID := m.ID
	if err := w.JoinNewMachine(ctx, m); err != nil {
		return fmt.Errorf("join: %w", err)
	}
	for _, survivor := range w.Machines {
		if survivor == m {
			continue
		}
		if err := w.introduceMember(ctx, survivor, m); err != nil {
			return fmt.Errorf("connect %s: %w", survivor.Name, err)
		}
	}

	err := w.retryCommand(ctx, func(ctx context.Context, c *membership.Cluster) error {
		if err := c.LayoutChanger().StageRoleRemoval(ctx, oldID); err != nil {
			return err
		}
		return w.addSpare(ctx, c, m)
	})
	if err != nil {
		return fmt.Errorf("apply the layout: %w", err)
	}

	// One of two replicas is a read quorum, so the old layout stays live for as long as the dead node might return.
	if w.opts.Replicas == 2 {
		markLost := func(ctx context.Context, c *membership.Cluster) error { return c.MarkNodeLost(ctx, oldID) }
		if err := w.retryCommand(ctx, markLost); err != nil {
			return fmt.Errorf("accept the loss: %w", err)
		}
	}
	for !w.LayoutSettled() {
		if err := w.Env.Sleep(ctx, time.Second); err != nil {
			return fmt.Errorf("wait for the migration: %w", err)
		}
	}
	return w.RemoveMember(ctx, oldID)
}

// introduceMember runs "granary node connect" on a survivor, once a second until it succeeds or ctx is done.
func (w *World) introduceMember(ctx context.Context, survivor, member *Machine) error {
	for {
		err := w.WithCluster(ctx, survivor, func(ctx context.Context, c *membership.Cluster) error {
			_, err := c.Joiner().ConnectToNewMember(ctx, member.ID, w.Net.Addr(member.Name))
			return err
		})
		if err == nil || w.Env.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// addSpare applies a layout in which spare stores data. If that leaves too few storage nodes, because faults have
// turned some into gateways, all machines store data.
func (w *World) addSpare(ctx context.Context, c *membership.Cluster, spare *Machine) error {
	err := w.applyCapacity(ctx, c, w.opts.Capacity, spare)
	if errors.Is(err, membership.ErrUnsuitable) {
		remaining := slices.DeleteFunc(slices.Clone(w.Machines), func(m *Machine) bool { return m.destroyed })
		err = w.applyCapacity(ctx, c, w.opts.Capacity, remaining...)
	}
	return err
}

// applyCapacity applies a layout in which each of the machines has the given capacity in bytes.
func (w *World) applyCapacity(ctx context.Context, c *membership.Cluster, capacity uint64, machines ...*Machine) error {
	for _, m := range machines {
		role := w.InitialRole(m)
		role.Capacity = capacity
		if err := c.LayoutChanger().StageRole(ctx, role); err != nil {
			return err
		}
	}
	_, err := c.LayoutChanger().ApplyStaged(ctx)
	return err
}

// acceptLossIfAdvised marks a machine as lost if the migration job of some node tells the operator to. It checks once a
// minute until ctx is done.
func (w *World) acceptLossIfAdvised(ctx context.Context, lost *Machine) {
	advises := func(m *Machine) bool {
		if m.Down() {
			return false
		}
		text := m.Node.Jobs().Find(rebalance.JobName).State().Error
		return strings.Contains(text, "accept-loss") && strings.Contains(text, lost.Name)
	}
	for w.Env.Sleep(ctx, time.Minute) == nil {
		if slices.ContainsFunc(w.Machines, advises) {
			w.Env.Sometimes("a migration waited for a destroyed node", true)
			_ = w.retryCommand(ctx, func(ctx context.Context, c *membership.Cluster) error {
				return c.MarkNodeLost(ctx, lost.ID)
			}) // Replace fails if the migration does not finish
			return
		}
	}
}

// retryCommand runs an operator's command on one machine after the other, once a second until it succeeds or ctx is
// done. Some commands need a storage node.
func (w *World) retryCommand(ctx context.Context, command func(context.Context, *membership.Cluster) error) error {
	var last error
	for i := 0; ; i = (i + 1) % len(w.Machines) {
		if w.Machines[i].destroyed {
			continue
		}
		err := w.WithCluster(ctx, w.Machines[i], command)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			last = err
		}
		if err := w.Env.Sleep(ctx, time.Second); err != nil {
			return errors.Join(last, err)
		}
	}
}

package world

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/kv/memkv"
	"granary/core/node"
	"granary/sim/disk"
	"granary/sim/machine"
)

// RollBackToSnapshot is like RollBack, but the store gets a new identity before the node starts, as with "granary
// snapshot restore".
func (w *World) RollBackToSnapshot(m *Machine, b machine.Backup) {
	m.noteReplacedStore()
	w.RollBack(m, b)
	m.restoredSnapshot = m.KV
}

// noteReplacedStore reads the members from a store that a snapshot is about to replace. A damaged store has none.
func (m *Machine) noteReplacedStore() {
	if m.restoredSnapshot != m.KV { // otherwise the previous restore has not taken effect yet
		m.replacedStore, _ = membership.ReadStoreMembership(m.KV.Reader(), nil)
	}
}

// RestoreSnapshot stops a machine, calls RollBackToSnapshot, and runs the simulation until the node has started again.
func (w *World) RestoreSnapshot(m *Machine, snapshot machine.Backup) error {
	w.Kill(m)
	w.RollBackToSnapshot(m, snapshot)
	w.Boot(m)
	return w.Sched.RunUntil(time.Minute, func() bool { return !m.Down() })
}

// AwaitsConfirmation reports whether a running node has paused its destructive jobs after a recovery.
func (w *World) AwaitsConfirmation() bool {
	return slices.ContainsFunc(w.Machines, (*Machine).isPaused)
}

func (m *Machine) isPaused() bool { return !m.Down() && m.Node.Pause().Check() != nil }

// ConfirmRecovery is "granary node confirm-recovery", repeated until no running node is paused or ctx is done. It must
// be called from a task outside the cluster. A restored node begins its pause only shortly before it is in sync.
func (w *World) ConfirmRecovery(ctx context.Context) error {
	for {
		i := slices.IndexFunc(w.Machines, (*Machine).isPaused)
		if i < 0 {
			return nil
		}
		failure := w.RunOn(ctx, w.Machines[i], func(ctx context.Context, n *node.Node) error {
			return n.Pause().Confirm(ctx)
		})
		if err := w.Env.Sleep(ctx, time.Second); err != nil {
			return errors.Join(failure, err)
		}
	}
}

// metadataSnapshot is the snapshot of a restore step. The zero value means that the node could not take one.
type metadataSnapshot struct {
	kv *memkv.DiskImage
	// idleLayout is the layout version if the node stored no part of a bucket and took part in no migration, or else 0.
	idleLayout uint64
}

// snapshotOf takes a snapshot of the metadata of m, if its node is running and in a cluster.
func snapshotOf(m *Machine) metadataSnapshot {
	if m.Down() || m.Node.Cluster().LayoutNumber() == 0 {
		return metadataSnapshot{}
	}
	return metadataSnapshot{kv: m.KV.Copy(), idleLayout: m.layoutWithoutBuckets()}
}

// layoutWithoutBuckets returns the node's layout version if it is in sync, knows of no migration, and has neither a row
// of a bucket nor a pending conditional write. Otherwise it returns 0.
func (m *Machine) layoutWithoutBuckets() uint64 {
	if !m.InSync() || m.Node.Cluster().Layouts().Migrating() || m.countBucketRows() > 0 {
		return 0
	}
	if pending, err := m.PendingWrites(); err != nil || pending > 0 {
		return 0
	}
	return m.Node.Cluster().LayoutNumber()
}

// restoreMetadata does what "granary snapshot restore" does: it stops the node, replaces its metadata, keeps its disks
// and begins a recovery hold. The fault injector then boots the machine.
//
// It does nothing unless every acknowledged write must survive. With several replicas, the rule for a lost store
// ensures that. With one, the node must also have stored only blocks since the snapshot, for the objects of other
// nodes. It then has all their files, and loses only their references.
func (f *Faults) restoreMetadata(m *Machine, s metadataSnapshot) {
	hasAllDisks := !slices.ContainsFunc(m.Disks(), func(d *disk.Image) bool { return d.Dead })
	if s.kv == nil || !hasAllDisks || !f.canLoseStore(m) {
		return
	}
	isOnlyReplica := f.w.opts.Replicas == 1
	if isOnlyReplica && (s.idleLayout != f.w.newestLayoutNumber() || s.idleLayout != m.layoutWithoutBuckets()) {
		return
	}

	f.w.Env.Sometimes("a snapshot was restored", true)
	f.w.Env.Sometimes("the snapshot of an only replica was restored", isOnlyReplica)
	f.w.Kill(m)
	m.noteReplacedStore()
	f.w.RollBackMetadata(m, s.kv)
	m.restoredSnapshot = m.KV
	f.recordLostStore(m)
	m.RecoveryHold, m.awaitsRelease = true, isOnlyReplica
	f.startOperatorTask(func(ctx context.Context) { f.waitUntil(ctx, m.releaseHold) })
}

// releaseHold ends the recovery hold if the node is in sync and has finished any search for lost references, and
// reports whether it has ended. It stands both for the daemon and for "granary snapshot release".
func (m *Machine) releaseHold() bool {
	if m.RecoveryHold && m.InSync() {
		m.RecoveryHold = false // so that only the search makes the node keep unreferenced blocks
		m.RecoveryHold = m.Node.Blocks().Local.KeepsUnreferenced()
		m.awaitsRelease = m.awaitsRelease && m.RecoveryHold
	}
	return !m.RecoveryHold
}

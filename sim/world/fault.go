package world

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/kv/keysum"
	"granary/core/lib/kv/memkv"
	"granary/core/node"
	"granary/core/store/table/rowkey"
	"granary/sim/disk"
	"granary/sim/sched"
)

// Crash cuts a machine's power. Unsynced data may be lost, and peers receive no connection reset. It does
// nothing if the machine is already powered off.
func (w *World) Crash(m *Machine) {
	if m.poweredOff {
		return
	}
	m.poweredOff, m.restartPending = true, false
	lose := func() {
		m.Disk.PowerCut(w.Sched.Rand(fmt.Sprintf("world/power cut %d of %s", m.boots, m.Name)))
		w.Net.MarkPoweredOff(m.Name)
	}
	if m.Env.Dead() {
		lose()
		return
	}
	w.scheduleStop(m, lose)
}

// Kill terminates a machine's node like kill -9 or a fatal sync error. All written data survives, synced or
// not, and peers receive a connection reset immediately. The node is not restarted automatically, and a
// machine that is down stays down.
func (w *World) Kill(m *Machine) {
	m.restartPending = false
	w.killNode(m)
}

func (w *World) killNode(m *Machine) {
	if !m.Env.Dead() && m.pendingStop == nil {
		w.scheduleStop(m, func() { w.Net.MarkProcessKilled(m.Name) })
	}
}

// scheduleStop kills m's node as soon as the current task blocks, and then calls after. It may be called from
// any task.
func (w *World) scheduleStop(m *Machine, after func()) {
	m.Node = nil
	env := m.Env
	m.pendingStop = func() {
		if env.Dead() {
			return
		}
		m.pendingStop = nil
		env.Kill()
		after()
	}
	w.Sched.After(0, m.pendingStop)
}

// BootIfDown boots a machine unless its node is running. It must not be called from a task.
func (w *World) BootIfDown(m *Machine) {
	if m.pendingStop != nil {
		m.pendingStop()
	}
	if m.Env.Dead() {
		w.Boot(m)
	}
}

// SetPaused suspends the machine's node like SIGSTOP, or resumes it. It must not be called from the node's
// own tasks.
func (m *Machine) SetPaused(on bool) {
	if on {
		m.Env.Pause()
	} else {
		m.Env.Resume()
	}
}

// FailSync controls whether syncs of the machine's metadata store fail. A failed sync stops the node.
func (m *Machine) FailSync(on bool) {
	m.syncErr = nil
	if on {
		m.syncErr = errors.New("input/output error")
	}
}

// CorruptRow flips one bit of a row in the machine's store. It reports false if there is no row.
func (m *Machine) CorruptRow(r *rand.Rand) bool {
	return m.kv.FlipValueBitFrom([]byte{rowkey.First}, r.Uint64)
}

// CorruptRowKey flips one bit in the key of a row in the machine's store. It reports false if there is no row.
func (m *Machine) CorruptRowKey(r *rand.Rand) bool {
	return m.kv.FlipKeyBitFrom([]byte{rowkey.First}, r.Uint64)
}

// onStoreFailure stops a node whose metadata store has failed. As in production, the supervisor restarts the
// node only after a corrupt key, which startup repairs.
func (w *World) onStoreFailure(m *Machine, env *sched.Env, err error) {
	if errors.Is(err, keysum.ErrDamaged) {
		w.superviseRestart(m, env)
	} else {
		w.Kill(m)
	}
}

// LoseBlocks deletes all blocks from the machine's disk. The node must be down or stopping.
func (w *World) LoseBlocks(m *Machine) {
	if m.pendingStop != nil {
		m.pendingStop()
	}
	timing, sync := m.Disk.Timing, m.Disk.NoSync
	*m.Disk = *disk.NewImage()
	m.Disk.Timing, m.Disk.NoSync = timing, sync
}

// LoseStore wipes the machine's metadata and blocks, leaving it with its node key but no cluster membership.
// The node must be down or stopping.
func (w *World) LoseStore(m *Machine) {
	w.LoseBlocks(m)
	m.kv = memkv.NewDiskImage()
}

// Backup is a snapshot of a machine's metadata store and disk, like a virtual machine image.
type Backup struct {
	kv   *memkv.DiskImage
	disk *disk.Image
}

// Backup returns a snapshot of the machine's durable data. It does not affect the node.
func (m *Machine) Backup() Backup { return Backup{m.kv.Copy(), m.Disk.CopyDurable()} }

// RollBack restores a machine's metadata store and disk from b. The node must be down or stopping.
func (w *World) RollBack(m *Machine, b Backup) {
	if m.pendingStop != nil {
		m.pendingStop()
	}
	m.kv = b.kv.Copy()
	m.Disk.Restore(b.disk)
}

// RollbackDetectable reports whether every other machine has persisted a heartbeat of m's store that is newer
// than b. If so, any peer that m asks will detect a rollback to b, even after a restart. It returns false if
// b is still current or predates m's joining the cluster.
//
// Errors: read errors of the metadata stores.
func (w *World) RollbackDetectable(m *Machine, b Backup) (bool, error) {
	image := b.kv.Reader()
	was, err := node.ReadIncarnation(image)
	if err != nil {
		return false, err
	}
	life, named, err := membership.ReadLastHeard(image, m.ID)
	if err != nil {
		return false, err
	}
	switch {
	case life == 0:
		return false, nil
	case !bytes.Equal(named.Store, was.Store):
		life++ // the store is not in the cluster document yet
	}
	for _, other := range w.Machines {
		if other == m {
			continue
		}
		now, heard, err := membership.ReadLastHeard(other.kv.Reader(), m.ID)
		if err != nil {
			return false, err
		}
		later := heard.Boot > was.Boot || heard.Seq > was.Seq
		if now < life || now == life && !(bytes.Equal(heard.Store, was.Store) && later) {
			return false, nil
		}
	}
	return true, nil
}

// superviseRestart stops a node that has requested a restart and boots it again a second later, as a process
// supervisor would.
func (w *World) superviseRestart(m *Machine, env *sched.Env) {
	if env.Dead() || m.pendingStop != nil {
		return
	}
	w.killNode(m)
	m.restartPending = true
	w.Sched.After(time.Second, func() {
		if m.Env == env && m.restartPending {
			w.BootIfDown(m)
		}
	})
}

// Rejoin joins a machine that lost its store to the cluster again, through any running machine of
// Inviters. It retries until it succeeds or ctx is done.
func (w *World) Rejoin(ctx context.Context, m *Machine) error {
	for {
		if err := w.Env.Sleep(ctx, time.Second); err != nil {
			return err
		}
		via := w.runningInviter(m)
		if m.Down() || via == nil {
			continue
		}
		err := w.joinVia(ctx, m, via, w.initialRole(m))
		if err == nil || errors.Is(err, membership.ErrInCluster) {
			return nil
		}
		if ctx.Err() != nil {
			return err
		}
	}
}

// Inviters returns the machines through which m can join the cluster: all others that it can dial.
func (w *World) Inviters(m *Machine) []*Machine {
	return slices.DeleteFunc(slices.Clone(w.Machines), func(o *Machine) bool {
		return o == m || !w.opts.Topology.CanDial(m.Name, o.Name)
	})
}

func (w *World) runningInviter(m *Machine) *Machine {
	for _, o := range w.Inviters(m) {
		if !o.Down() {
			return o
		}
	}
	return nil
}

// Down reports whether the machine has no running node.
func (m *Machine) Down() bool { return m.Node == nil }

// RollbackChecked reports whether the machine's node is up and has verified that its store was not rolled
// back. The node serves its data only after that check.
func (m *Machine) RollbackChecked() bool { return !m.Down() && m.Node.Cluster().Heartbeat().Boot > 0 }

// InSync reports whether the machine's node is up, is a cluster member and is in sync with the newest layout.
func (m *Machine) InSync() bool {
	if m.Down() || m.Node.Cluster().LayoutNumber() == 0 {
		return false
	}
	_, pending := m.Node.Cluster().PendingMigration()
	return !pending
}

// SetWallOffset sets the offset of the machine's wall clock from true time. The offset persists across
// restarts.
func (m *Machine) SetWallOffset(d time.Duration) {
	m.wallOffset = d
	m.Env.SetWallOffset(d)
}

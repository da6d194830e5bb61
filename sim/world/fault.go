package world

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/kv/keysum"
	"granary/core/lib/kv/memkv"
	"granary/core/node"
	"granary/core/store/table/rowkey"
	"granary/sim/disk"
	"granary/sim/sched"
)

// Crash cuts a machine's power: everything that was not synced is lost, and its peers get no reset. A machine
// without power stays down.
func (w *World) Crash(m *Machine) {
	if m.dark {
		return
	}
	m.dark, m.again = true, false
	lose := func() {
		m.Disk.PowerCut(w.Sched.Rand(fmt.Sprintf("world/power cut %d of %s", m.boots, m.Name)))
		w.Net.Dark(m.Name)
	}
	if m.Env.Dead() {
		lose()
		return
	}
	w.stop(m, lose)
}

// Kill ends a machine's node, like kill -9 or a failed sync: all data that it has written stay, synced or
// not, and its peers get a reset at once. A machine that is down stays down. The supervisor does not restart
// the node.
func (w *World) Kill(m *Machine) {
	m.again = false
	w.kill(m)
}

func (w *World) kill(m *Machine) {
	if !m.Env.Dead() && m.halt == nil {
		w.stop(m, func() { w.Net.Killed(m.Name) })
	}
}

// stop ends a node as soon as the current task waits, and then calls after. Any task may call it.
func (w *World) stop(m *Machine, after func()) {
	m.Node = nil
	env := m.Env
	m.halt = func() {
		if env.Dead() {
			return
		}
		m.halt = nil
		env.Kill()
		after()
	}
	w.Sched.After(0, m.halt)
}

// Start boots a machine unless its node is running. Tasks must not call it.
func (w *World) Start(m *Machine) {
	if m.halt != nil {
		m.halt()
	}
	if m.Env.Dead() {
		w.Boot(m)
	}
}

// SetPaused stops the machine's node like SIGSTOP, or resumes it. Tasks of the node must not call it.
func (m *Machine) SetPaused(on bool) {
	if on {
		m.Env.Pause()
	} else {
		m.Env.Resume()
	}
}

// FailSync makes further syncs of the machine's store fail, which stops its node; false ends that.
func (m *Machine) FailSync(on bool) {
	m.sync = nil
	if on {
		m.sync = errors.New("input/output error")
	}
}

// RotRow flips one bit of a row in the machine's store. It reports false if there is no row.
func (m *Machine) RotRow(r *rand.Rand) bool {
	return m.kv.FlipBitFrom([]byte{rowkey.First}, r.Uint64)
}

// RotRowKey flips one bit in the key of a row in the machine's store. It reports false if there is no row.
func (m *Machine) RotRowKey(r *rand.Rand) bool {
	return m.kv.FlipKeyBitFrom([]byte{rowkey.First}, r.Uint64)
}

// storeFailed ends a node whose store has failed. As in production, its supervisor restarts it only after a
// damaged key, which the start corrects.
func (w *World) storeFailed(m *Machine, env *sched.Env, err error) {
	if errors.Is(err, keysum.ErrDamaged) {
		w.again(m, env)
	} else {
		w.Kill(m)
	}
}

// LoseBlocks empties the machine's disk. Its node must be down, or stopping.
func (w *World) LoseBlocks(m *Machine) {
	if m.halt != nil {
		m.halt()
	}
	timing, sync := m.Disk.Timing, m.Disk.NoSync
	*m.Disk = *disk.NewImage()
	m.Disk.Timing, m.Disk.NoSync = timing, sync
}

// LoseStore turns the machine into a new one with the same key: without data, and in no cluster. Its node
// must be down, or stopping.
func (w *World) LoseStore(m *Machine) {
	w.LoseBlocks(m)
	m.kv = memkv.NewImage()
}

// Backup is a copy of a machine's store and disk, like the image of a virtual machine.
type Backup struct {
	kv   *memkv.Image
	disk *disk.Image
}

// Backup returns a copy of the data that are durable now. It does not affect the node.
func (m *Machine) Backup() Backup { return Backup{m.kv.Copy(), m.Disk.Copy()} }

// SetBack replaces all data of a machine by those of the backup. Its node must be down, or stopping.
func (w *World) SetBack(m *Machine, b Backup) {
	if m.halt != nil {
		m.halt()
	}
	m.kv = b.kv.Copy()
	m.Disk.Restore(b.disk)
}

// HeardSince reports whether every other machine has stored that it heard of a later state of m's store than
// the backup. Then every node that m may ask detects a rollback to this backup, also after restarts. It is
// false for a backup that lacks nothing yet, and for one from before m joined the cluster.
//
// Errors: those of the stores.
func (w *World) HeardSince(m *Machine, b Backup) (bool, error) {
	image := b.kv.Reader()
	was, err := node.StoreOf(image)
	if err != nil {
		return false, err
	}
	life, named, err := membership.Heard(image, m.ID)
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
		now, heard, err := membership.Heard(other.kv.Reader(), m.ID)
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

// again stops a node that asks for it, and starts it again, as a supervisor would.
func (w *World) again(m *Machine, env *sched.Env) {
	if env.Dead() || m.halt != nil {
		return
	}
	w.kill(m)
	m.again = true
	w.Sched.After(time.Second, func() {
		if m.Env == env && m.again {
			w.Start(m)
		}
	})
}

// Rejoin makes a machine that lost its store a member again, through any other machine, as soon as both are
// up and connected. It tries until ctx ends.
func (w *World) Rejoin(ctx context.Context, m *Machine) error {
	for {
		if err := w.Env.Sleep(ctx, time.Second); err != nil {
			return err
		}
		via := w.other(m)
		if m.Down() || via == nil {
			continue
		}
		err := w.join(ctx, m, via, w.role(m))
		if err == nil || errors.Is(err, membership.ErrInCluster) {
			return nil
		}
		if ctx.Err() != nil {
			return err
		}
	}
}

func (w *World) other(m *Machine) *Machine {
	for _, o := range w.Machines {
		if o != m && !o.Down() {
			return o
		}
	}
	return nil
}

// Down reports whether the machine has no running node.
func (m *Machine) Down() bool { return m.Node == nil }

// Trusted reports whether the machine's node is up and has verified that its store was not rolled back. Only
// then does it answer requests for its data.
func (m *Machine) Trusted() bool { return !m.Down() && m.Node.Cluster().Heartbeat().Boot > 0 }

// Whole reports whether the machine's node is up, in the cluster, and in sync with the newest layout.
func (m *Machine) Whole() bool {
	if m.Down() || m.Node.Cluster().LayoutNumber() == 0 {
		return false
	}
	_, far := m.Node.Cluster().PendingMigration()
	return !far
}

// SetWall sets how far the machine's wall clock is off, now and after restarts.
func (m *Machine) SetWall(d time.Duration) {
	m.wall = d
	m.Env.SetWallOffset(d)
}

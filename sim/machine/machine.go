package machine

import (
	"errors"
	"fmt"
	"time"

	"granary/core/lib/kv/memkv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/sim/disk"
	"granary/sim/sched"
)

// Process is the program that a machine runs.
type Process struct {
	// Start opens the program in a task of each new incarnation. If it fails while a fault affects the machine's
	// disk or store, the process exits. Any other error fails the run.
	Start func(env *sched.Env) error
	// Stopping is called when the process is about to be killed or to lose power. It must not block.
	Stopping func()
}

// Machine is a simulated host. It holds the state that survives a crash of its process.
type Machine struct {
	Name     string
	Zone     string
	ID       rt.NodeID
	Identity rpc.Identity
	Process  Process
	KV       *memkv.DiskImage // the metadata store; replaced by Cluster.LoseStore and Cluster.RollBack
	Disk     *disk.Image      // the block files
	Env      *sched.Env       // environment of the current or last incarnation

	boots          int
	wallOffset     time.Duration
	wallLag        time.Duration // how far pauses have set the wall clock back, until NTP corrects it
	sleep          SleepState
	asleepSince    time.Duration
	syncErr        error
	poweredOff     bool
	restartPending bool   // the process exited on its own and the supervisor will restart it
	pendingStop    func() // completes a scheduled stop; nil if none is pending
}

// Host is a *Machine, or a type that embeds one to add the state of its program.
type Host interface{ machine() *Machine }

func (m *Machine) machine() *Machine { return m }

// Boots returns the number of times that the machine's process has been started.
func (m *Machine) Boots() int { return m.boots }

// Boot creates a new incarnation of the machine and starts its process in a task.
func (c *Cluster) Boot(h Host) {
	m := h.machine()
	m.boots++
	m.poweredOff = false
	m.restartPending = false
	m.Disk.Interrupt = nil
	m.Env = c.Sched.NewEnv(m.ID, m.Name)
	m.SetWallOffset(m.wallOffset)
	env := m.Env
	env.Go("boot", func() {
		switch err := m.Process.Start(env); {
		case err != nil && (m.Disk.Dead || m.syncErr != nil):
			env.Warn("node failed to start", "error", err)
			c.Kill(m)
		case err != nil:
			c.Sched.Fail(fmt.Errorf("start of %s: %w", m.Name, err))
		}
	})
}

// BootIfDown boots a machine unless its process is running. It must not be called from one of the machine's
// tasks.
func (c *Cluster) BootIfDown(h Host) {
	m := h.machine()
	m.finishStop()
	if m.Env.Dead() {
		c.Boot(m)
	}
}

// Crash cuts a machine's power. Unsynced data may be lost, and peers receive no connection reset. It does
// nothing if the machine is already powered off.
func (c *Cluster) Crash(h Host) {
	m := h.machine()
	if m.poweredOff {
		return
	}
	m.poweredOff, m.restartPending = true, false
	lose := func() {
		m.Disk.PowerCut(c.Sched.Rand(fmt.Sprintf("world/power cut %d of %s", m.boots, m.Name)))
		c.Net.MarkPoweredOff(m.Name)
	}
	if m.Env.Dead() {
		lose()
		return
	}
	c.scheduleStop(m, lose)
}

// Kill terminates a machine's process like kill -9 or a fatal sync error. All written data survives, synced or
// not, and peers receive a connection reset immediately. The process is not restarted automatically, and a
// machine that is down stays down.
func (c *Cluster) Kill(h Host) {
	m := h.machine()
	m.restartPending = false
	if !m.Env.Dead() && m.pendingStop == nil {
		c.scheduleStop(m, func() { c.Net.MarkProcessKilled(m.Name) })
	}
}

// Restart stops the incarnation env of a machine and boots the machine again a second later, as a process
// supervisor would. It does nothing if that incarnation has stopped or is stopping.
func (c *Cluster) Restart(h Host, env *sched.Env) {
	m := h.machine()
	if env.Dead() || m.pendingStop != nil {
		return
	}
	c.Kill(m)
	m.restartPending = true
	c.Sched.After(time.Second, func() {
		if m.Env == env && m.restartPending {
			c.BootIfDown(m)
		}
	})
}

// scheduleStop kills m's process as soon as the current task blocks, and then calls after. It may be called
// from any task.
func (c *Cluster) scheduleStop(m *Machine, after func()) {
	m.Process.Stopping()
	env := m.Env
	m.pendingStop = func() {
		if env.Dead() {
			return
		}
		m.pendingStop = nil
		env.Kill()
		after()
	}
	c.Sched.After(0, m.pendingStop)
}

// finishStop completes a scheduled stop immediately.
func (m *Machine) finishStop() {
	if m.pendingStop != nil {
		m.pendingStop()
	}
}

// SetPaused suspends the machine's process like SIGSTOP, or resumes it. It must not be called from one of the
// machine's tasks.
func (m *Machine) SetPaused(on bool) {
	if on {
		m.Env.Pause()
	} else {
		m.Env.Resume()
	}
}

// SetWallOffset sets the offset of the machine's wall clock from true time. The offset persists across
// restarts.
func (m *Machine) SetWallOffset(d time.Duration) {
	m.wallOffset = d
	m.Env.SetWallOffset(d - m.wallLag)
}

// FailSync controls whether syncs of the machine's metadata store fail.
func (m *Machine) FailSync(on bool) {
	m.syncErr = nil
	if on {
		m.syncErr = errors.New("input/output error")
	}
}

// SyncError returns the result of a sync of the machine's metadata store, for memkv.Options.Sync.
func (m *Machine) SyncError() error { return m.syncErr }

// LoseBlocks deletes all blocks from the machine's disk. The process must be down or stopping.
func (c *Cluster) LoseBlocks(h Host) {
	m := h.machine()
	m.finishStop()
	timing, sync := m.Disk.Timing, m.Disk.NoSync
	*m.Disk = *disk.NewImage()
	m.Disk.Timing, m.Disk.NoSync = timing, sync
}

// LoseStore wipes the machine's metadata and blocks, leaving it with only its node key. The process must be
// down or stopping.
func (c *Cluster) LoseStore(h Host) {
	c.LoseBlocks(h)
	h.machine().KV = memkv.NewDiskImage()
}

// Backup is a snapshot of a machine's metadata store and disk, like a virtual machine image.
type Backup struct {
	KV   *memkv.DiskImage
	Disk *disk.Image
}

// Backup returns a snapshot of the machine's durable data. It does not affect the process.
func (m *Machine) Backup() Backup { return Backup{m.KV.Copy(), m.Disk.CopyDurable()} }

// RollBack restores a machine's metadata store and disk from b. The process must be down or stopping.
func (c *Cluster) RollBack(h Host, b Backup) {
	c.RollBackMetadata(h, b.KV)
	h.machine().Disk.Restore(b.Disk)
}

// RollBackMetadata restores a machine's metadata store from a copy, and leaves its disk as it is. The process must be
// down or stopping.
func (c *Cluster) RollBackMetadata(h Host, store *memkv.DiskImage) {
	m := h.machine()
	m.finishStop()
	m.KV = store.Copy()
}

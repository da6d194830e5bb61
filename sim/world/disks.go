package world

import (
	"fmt"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/block/local"
	"granary/sim/disk"
)

// Disks returns the machine's block disks: Disk, followed by those of Options.ExtraDisks.
func (m *Machine) Disks() []*disk.Image { return append([]*disk.Image{m.Disk}, m.extraDisks...) }

// onlineDisks returns the disks that the machine's node has not taken offline. An offline disk keeps its files until
// the node restarts.
func (m *Machine) onlineDisks() (online []*disk.Image) {
	for i, image := range m.Disks() {
		if m.Down() || len(m.extraDisks) == 0 || m.Node.Blocks().Local.MemberDisks()[i].IsOnline() {
			online = append(online, image)
		}
	}
	return online
}

// hasFile reports whether any of the machine's disks has a file of block h.
func (m *Machine) hasFile(h block.Hash) bool {
	return slices.ContainsFunc(m.Disks(), func(d *disk.Image) bool { return d.Peek(h) != nil })
}

// openDisks opens each of the machine's disks with open, and combines them if there are several.
func (m *Machine) openDisks(env rt.Env, open func(*disk.Image) (block.Disk, error)) (block.Disk, error) {
	if len(m.extraDisks) == 0 && !m.watchesDisks {
		return open(m.Disk)
	}
	var members []local.MemberDisk
	for i, image := range m.Disks() {
		d, err := open(image)
		member := local.MemberDisk{ID: m.diskID(i), Name: m.diskID(i), Disk: d, Weight: diskWeight}
		if image == m.draining {
			member.Weight = 0
		} else if m.space != nil {
			member.Weight = image.Capacity
		}
		if err != nil && image == m.Disk {
			return nil, err
		}
		if err != nil {
			member.Disk, member.DiskHealth = nil, local.UnopenedDisk(err, 0)
		}
		members = append(members, member)
	}
	return array.New(env, members)
}

const (
	// diskWeight is the weight of every disk in a machine's array.
	diskWeight = 1 << 40
	// diskProbeInterval is the time between two checks of whether a disk is connected.
	diskProbeInterval = time.Second
	// absentDiskGrace is much shorter than local.DiskGrace, so that some faults end within it and others outlast it.
	absentDiskGrace = 3 * time.Second
)

// diskID returns the ID and name of the disk with index i in Disks.
func (m *Machine) diskID(i int) string { return fmt.Sprintf("%s-%d", m.Name, i) }

// LastDisk returns the disk that DisconnectLastDisk affects.
func (m *Machine) LastDisk() *disk.Image { return m.Disks()[len(m.extraDisks)] }

// usesLastDisk reports whether the machine's node is up and has its last disk online.
func (m *Machine) usesLastDisk() bool {
	return !m.Down() && m.diskArray.MemberDisks()[len(m.extraDisks)].IsOnline()
}

// DisconnectLastDisk makes all I/O on the last of the machine's disks fail, until its Dead field is cleared. It does
// nothing if the machine has only one disk, or during a restore, which refuses to run without all disks.
func (m *Machine) DisconnectLastDisk() {
	if len(m.extraDisks) == 0 || m.restoredSnapshot == m.KV {
		return
	}
	m.LastDisk().Dead = true
	if !m.probesDisk && !m.Down() {
		m.startDiskProbe()
	}
	m.probesDisk = true
}

// startDiskProbe starts a task of the running node that takes the last disk offline when it is disconnected, and
// reopens it when it returns, as the daemon does.
func (m *Machine) startDiskProbe() {
	env := m.Env
	disks := m.diskArray
	image := m.LastDisk()
	id := m.diskID(len(m.extraDisks))
	env.Go("probe disk", func() {
		for env.Sleep(env.Background(), diskProbeInterval) == nil {
			if image.Dead {
				disks.MarkAbsent(id, block.ErrDisk, absentDiskGrace)
				continue
			}
			if m.usesLastDisk() {
				continue
			}
			if d, err := disk.Open(env, image); err == nil {
				disks.BringOnline(id, d, diskWeight)
				env.Sometimes("an offline disk returned", true)
			}
		}
	})
}

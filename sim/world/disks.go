package world

import (
	"fmt"
	"slices"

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
		if m.Down() || len(m.extraDisks) == 0 || m.Node.Blocks().Local.MemberDisks()[i].Failed == nil {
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
	if len(m.extraDisks) == 0 {
		return open(m.Disk)
	}
	var members []local.MemberDisk
	for i, image := range m.Disks() {
		d, err := open(image)
		if err != nil {
			return nil, err
		}
		name := fmt.Sprintf("%s-%d", m.Name, i)
		members = append(members, local.MemberDisk{ID: name, Name: name, Disk: d, Weight: 1 << 40})
	}
	return array.New(env, members)
}

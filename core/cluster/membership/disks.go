package membership

import "granary/core/rt"

// DiskState is what is wrong with the disks of a node, as its pings report it. Zero means nothing.
type DiskState uint8

const (
	// DisksFull means that the node refuses requests that need room.
	DisksFull DiskState = 1 << iota
	// DisksFailed means that a disk is out of use, or does not report its free space.
	DisksFailed
	// AtCapacity means that the node holds as much as its role allows, and refuses requests that need room.
	AtCapacity
)

// Full reports whether the node refuses requests that need room.
func (s DiskState) Full() bool { return s&(DisksFull|AtCapacity) != 0 }

// NoteCapacity stores whether this node is AtCapacity.
func (c *Cluster) NoteCapacity(reached bool) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.atCapacity = reached
}

// NoteDisks stores the disk state of a node: this node's own, to be sent with pings, or a peer's.
func (c *Cluster) NoteDisks(node rt.NodeID, s DiskState) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if s == 0 {
		delete(c.disks, node)
		return
	}
	c.disks[node] = s
}

// Disks returns the last known disk state of a node.
func (c *Cluster) Disks(node rt.NodeID) DiskState {
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.atCapacity && node == c.env.Self() {
		return c.disks[node] | AtCapacity
	}
	return c.disks[node]
}

package membership

import "granary/core/rt"

// DiskState is a bit set of the disk problems that a node reports in its pings. Zero means healthy.
type DiskState uint8

const (
	// DisksFull means that the node is out of free space and rejects requests that need more.
	DisksFull DiskState = 1 << iota
	// DisksFailed means that a disk is offline, is read-only, or does not report its free space.
	DisksFailed
	// AtCapacity means that the node has filled the capacity of its role and rejects requests that need more
	// space.
	AtCapacity
	// NoUsableDisk means that the node cannot write to its data directory or to any block disk. It implies
	// DisksFailed.
	NoUsableDisk
	// MetadataSlow means that the metadata disk has been unable to keep up with the writes for minutes.
	MetadataSlow
	// NoRoomForRows means that the node has also used up its allowance for the rows of other replicas, and so cannot
	// catch up with them.
	NoRoomForRows
)

// Full reports whether the node rejects requests that need more space.
func (s DiskState) Full() bool { return s&(DisksFull|AtCapacity) != 0 }

// AcceptsWrites reports whether the node can store new data, and so counts toward write quorums.
func (s DiskState) AcceptsWrites() bool { return !s.Full() && s&NoUsableDisk == 0 }

// SetSpaceState records which of AtCapacity and NoRoomForRows apply to this node.
func (c *Cluster) SetSpaceState(s DiskState) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.spaceState = s
}

// SetDiskState records a node's disk state: either this node's, which is then sent with pings, or a peer's.
func (c *Cluster) SetDiskState(node rt.NodeID, s DiskState) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if s == 0 {
		delete(c.disks, node)
		return
	}
	c.disks[node] = s
}

// DiskStateOf returns the last known disk state of a node.
func (c *Cluster) DiskStateOf(node rt.NodeID) DiskState {
	c.lock.Lock()
	defer c.lock.Unlock()
	if node == c.env.Self() {
		return c.disks[node] | c.spaceState
	}
	return c.disks[node]
}

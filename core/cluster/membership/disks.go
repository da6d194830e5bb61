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

// DiskTracker holds the disk states of this node and of its peers. It is safe for concurrent use.
type DiskTracker struct {
	env rt.Env

	lock       rt.Locker               // guards the fields below
	states     map[rt.NodeID]DiskState // only nodes that report a disk problem
	spaceState DiskState               // see SetSpaceState
}

// SetSpaceState records which of AtCapacity and NoRoomForRows apply to this node.
func (t *DiskTracker) SetSpaceState(s DiskState) {
	t.lock.Lock()
	defer t.lock.Unlock()
	t.spaceState = s
}

// SetDiskState records a node's disk state: either this node's, which is then sent with pings, or a peer's.
func (t *DiskTracker) SetDiskState(node rt.NodeID, s DiskState) {
	t.lock.Lock()
	defer t.lock.Unlock()
	if s == 0 {
		delete(t.states, node)
		return
	}
	t.states[node] = s
}

// DiskStateOf returns the last known disk state of a node.
func (t *DiskTracker) DiskStateOf(node rt.NodeID) DiskState {
	t.lock.Lock()
	defer t.lock.Unlock()
	if node == t.env.Self() {
		return t.states[node] | t.spaceState
	}
	return t.states[node]
}

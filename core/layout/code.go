package layout

import "granary/core/rt"

// ErasureCode describes how the replicas of one partition share an erasure-coded block. The block is cut into
// one fragment per replica, and any Data fragments restore it. The zero value means that the layout has no
// code.
type ErasureCode struct {
	// Data is the number of data fragments, k. It is 0 if there is no code, and otherwise at least 2.
	Data int
	// Holders lists all n replicas in node order, including those that are marked lost.
	Holders []FragmentHolder
}

// FragmentHolder is one replica of an erasure-coded partition.
type FragmentHolder struct {
	Node rt.NodeID
	// Position is the number of the fragment that the node stores, in [0, n).
	Position int
	// Domain identifies the node's failure domain within the partition. Failure domains are zones if no zone has
	// more than n - k of the replicas, and nodes otherwise.
	Domain int
}

// Enabled reports whether c is a code.
func (c ErasureCode) Enabled() bool { return c.Data > 1 }

// Position returns the number of the fragment that node stores. ok is false if there is no code, or if node is
// not a replica.
func (c ErasureCode) Position(node rt.NodeID) (position int, ok bool) {
	for _, h := range c.Holders {
		if h.Node == node {
			return h.Position, true
		}
	}
	return 0, false
}

// HasFragmentQuorum reports whether the nodes that satisfy has include a write quorum, and Data of them lie
// outside each failure domain. If each of these nodes stores its fragment or a full copy, the block survives the
// loss of any failure domain. It returns false if s has no code.
func (s QuorumSet) HasFragmentQuorum(has func(rt.NodeID) bool) bool {
	if !s.Code.Enabled() || !s.HasWriteQuorum(has) {
		return false
	}
	for _, failed := range s.Code.Holders {
		outside := 0
		for _, h := range s.Code.Holders {
			if h.Domain != failed.Domain && has(h.Node) {
				outside++
			}
		}
		if outside < s.Code.Data {
			return false
		}
	}
	return true
}

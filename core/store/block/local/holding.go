package local

import (
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/erasure"
	"granary/core/rt"
)

// Holding identifies the file that a replica has for a block: a full copy, which is the zero value, or one
// erasure-coded fragment.
type Holding struct {
	// Data is the number of fragments that restore the block, or 0 for a copy.
	Data int `cbor:"1,keyasint,omitempty"`
	// Position is the number of the fragment.
	Position int `cbor:"2,keyasint,omitempty"`
}

// IsCopy reports whether h is a full copy.
func (h Holding) IsCopy() bool { return h.Data == 0 }

// Covers reports whether a replica that has h also has other. A copy covers every fragment.
func (h Holding) Covers(other Holding) bool { return h.IsCopy() || h == other }

// String describes h for messages.
func (h Holding) String() string {
	if h.IsCopy() {
		return "a copy"
	}
	return fmt.Sprintf("fragment %d of a code with %d data fragments", h.Position, h.Data)
}

// HoldingOf classifies a block's stored form by its trailer, without verifying it.
func HoldingOf(stored []byte) Holding {
	f, _ := erasure.Peek(stored)
	return Holding{Data: f.Data, Position: f.Position}
}

// HoldingInSet returns what a replica set assigns to a node for an erasure-coded block.
func HoldingInSet(set layout.QuorumSet, node rt.NodeID) Holding {
	position, ok := set.Code.Position(node)
	if !ok {
		return Holding{}
	}
	return Holding{Data: set.Code.Data, Position: position}
}

// AssignedHolding returns what the newest live set that contains a node assigns to it for an erasure-coded block.
// isReplica is false if no live set contains the node.
func AssignedHolding(view migration.View, node rt.NodeID) (h Holding, isReplica bool) {
	for _, set := range slices.Backward(view.Live) {
		if slices.Contains(set.Nodes, node) {
			return HoldingInSet(set, node), true
		}
	}
	return Holding{}, false
}

// Redundancy returns the number of files that must be lost before a block cannot be restored from the given
// holdings. It is 0 if it cannot be restored now.
func Redundancy(holdings []Holding) int {
	copies, spare := 0, 0
	distinct := map[int]int{} // number of distinct positions, by k
	for i, h := range holdings {
		if h.IsCopy() {
			copies++
		} else if !slices.Contains(holdings[:i], h) {
			distinct[h.Data]++
			spare = max(spare, distinct[h.Data]-h.Data+1)
		}
	}
	return copies + spare
}

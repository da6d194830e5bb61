package plan

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// Input has what Make needs. Roles and Params are required.
type Input struct {
	// Previous is the live version, whose successor is planned; nil for a first layout.
	Previous *layout.Version
	Roles    []layout.Role
	Params   layout.Params
	// Next is the layout to describe, if layout.Assign did not make it: a rebalance, or a return to an
	// earlier version. Its roles and parameters replace the given ones.
	Next *layout.Version
	// Names are for people. A node without a name is shown by the first characters of its id.
	Names map[rt.NodeID]string
	// PartitionBytes has the size of a replica of each partition of Previous; empty if not measured.
	PartitionBytes []uint64
	// Bandwidth is how much a node sends and receives, in bytes per second, as measured.
	Bandwidth map[rt.NodeID]uint64
	// AnyBandwidth applies to nodes that Bandwidth lacks. Zero means unknown; if a node that sends or
	// receives is unknown, so is the time.
	AnyBandwidth uint64
	// ZoneBandwidth limits what all nodes of a zone together send to other zones, and receive from them, in
	// bytes per second. A zone that it lacks has no limit.
	ZoneBandwidth map[layout.ZoneName]uint64
	// Down has the nodes that do not answer now, so that no data can be copied from them.
	Down []rt.NodeID
	// Encrypted has the nodes that encrypt what they store.
	Encrypted []rt.NodeID
	// TransfersMax is how many replicas a node sends and receives in one transfer round. Zero is
	// DefaultTransfersMax.
	TransfersMax int
	// Step is the capacity, in bytes, that the report tries to add to limiting nodes. Zero is the greatest
	// power of ten that is at most a fifth of the largest of them.
	Step uint64
	// Interrupt is polled between the layouts and variants that Make computes. Once it returns an error, it
	// must keep doing so, and Make fails with it. Pass the Err method of a context. Nil never interrupts.
	Interrupt func() error
}

// interrupted returns the error of Interrupt.
func (in *Input) interrupted() error {
	if in.Interrupt == nil {
		return nil
	}
	return in.Interrupt()
}

// DefaultTransfersMax is how many transfers a node takes part in at once, each way.
const DefaultTransfersMax = layout.TransfersPerNode

func (in *Input) name(node rt.NodeID) string {
	if name := in.Names[node]; name != "" {
		return name
	}
	return node.Short()
}

func (in *Input) down(node rt.NodeID) bool { return slices.Contains(in.Down, node) }

func (in *Input) transfersMax() int {
	if in.TransfersMax > 0 {
		return in.TransfersMax
	}
	return DefaultTransfersMax
}

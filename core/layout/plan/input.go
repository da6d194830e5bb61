package plan

import (
	"cmp"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// ReportInput is the input of BuildReport. Only Roles and Params are required.
type ReportInput struct {
	// Previous is the live version whose successor is being planned, or nil for a first layout.
	Previous *layout.Version
	Roles    []layout.Role
	Params   layout.Params
	// Next, if set, is the layout to describe instead of the result of layout.Assign: a rebalance, or a
	// revert to an earlier version. Its roles and parameters override Roles and Params.
	Next *layout.Version
	// Names gives the display names of nodes. A node without a name is shown by its abbreviated ID.
	Names map[rt.NodeID]string
	// PartitionBytes is the measured size of one replica of each partition of Previous, or empty if unknown. It does
	// not include RowBytes.
	PartitionBytes []uint64
	// RowBytes is the size of one replica of the metadata and small objects in each partition, or empty if unknown. It
	// goes by the partitions of the new layout, because splitting a partition does not split a bucket. It requires
	// PartitionBytes.
	RowBytes []uint64
	// MetadataRoom is the space for further rows on each node. Nodes whose space is unknown are not listed.
	MetadataRoom map[rt.NodeID]MetadataRoom
	// Unmeasured lists the nodes that are online, but have contributed neither to RowBytes nor to MetadataRoom.
	Unmeasured []rt.NodeID
	// Bandwidth is the measured send and receive rate of each node, in bytes per second.
	Bandwidth map[rt.NodeID]uint64
	// AnyBandwidth applies to nodes missing from Bandwidth. Zero means unknown. The migration time is not
	// estimated if the bandwidth of any sender or receiver is unknown.
	AnyBandwidth uint64
	// Down lists the nodes that are offline and so cannot be a source of data.
	Down []rt.NodeID
	// Encrypted lists the nodes that encrypt data at rest.
	Encrypted []rt.NodeID
	// DiskBytes is the total size of each node's disks. Nodes whose size is unknown are not listed.
	DiskBytes map[rt.NodeID]uint64
	// Interrupt is polled between the layouts and variants that BuildReport computes, and BuildReport fails
	// with its error. Once it has returned an error it must keep doing so, like the Err method of a context.
	// If nil, BuildReport is never interrupted.
	Interrupt func() error
}

func (in *ReportInput) nodeName(node rt.NodeID) string { return cmp.Or(in.Names[node], node.Short()) }

func (in *ReportInput) isDown(node rt.NodeID) bool { return slices.Contains(in.Down, node) }

package nodeinfo

import (
	"slices"

	"granary/core/cluster/membership"
)

// DiskFault describes why a node cannot fully use its data directory or one of its data disks.
type DiskFault struct {
	Path  string
	Kind  DiskFaultKind
	Cause string
}

// DiskFaultKind distinguishes disk faults by their remedy.
type DiskFaultKind int

// The kinds of disk faults.
const (
	// DiskAbsent means that a data disk is missing or cannot be opened. The node uses it as soon as it can.
	DiskAbsent DiskFaultKind = iota
	// DiskBroken means that a data disk is offline because of I/O errors.
	DiskBroken
	// DiskReadOnly means that a data disk only serves reads.
	DiskReadOnly
	// DiskOutOfInodes means that a data disk cannot hold more files.
	DiskOutOfInodes
	// DiskFileUnreadable means that the node lacks the permission to read a file on a data disk.
	DiskFileUnreadable
	// DataDirLost means that the data directory has disappeared or failed.
	DataDirLost
	// DataDirReadOnly means that the data directory cannot be changed.
	DataDirReadOnly
)

// DiskState summarizes the state of the disks for gossip to other nodes.
func (p Process) DiskState() (s membership.DiskState) {
	if p.MetadataFull != "" || p.DataDiskFull() {
		s |= membership.DisksFull
	}
	if p.DiskError != "" || p.HasDiskFault(DiskAbsent, DiskBroken, DiskReadOnly, DiskFileUnreadable) {
		s |= membership.DisksFailed
	}
	if p.NoWritableDisk || p.HasDiskFault(DataDirLost, DataDirReadOnly) {
		s |= membership.DisksFailed | membership.NoUsableDisk
	}
	return s
}

// DataDiskFull reports whether the disks have no free space for blocks.
func (p Process) DataDiskFull() bool {
	return p.DiskError == "" && p.DiskTotal > 0 && p.DiskFree < 1<<20
}

// HasDiskFault reports whether any disk has a fault of one of the kinds.
func (p Process) HasDiskFault(kinds ...DiskFaultKind) bool {
	return slices.ContainsFunc(p.DiskFaults, func(d DiskFault) bool { return slices.Contains(kinds, d.Kind) })
}

// Disk describes one data disk of a node that has several.
type Disk struct {
	ID    string `json:"id"`
	Path  string `json:"path"`
	Total int64  `json:"total_bytes"`
	Free  int64  `json:"free_bytes"`
	// Share is the disk's placement weight, in bytes. 0 means that the disk is being drained.
	Share int64  `json:"share_bytes"`
	Error string `json:"error,omitempty"` // why the disk is offline
	// ReadOnly is set if the disk only serves reads.
	ReadOnly bool `json:"read_only,omitempty"`
}

package nodeinfo

import (
	"slices"
	"strings"

	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/store/block"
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
	// DiskBroken means that a data disk is offline because of I/O errors, until it passes a test.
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
	// DiskHung means that a data disk is offline until it responds again.
	DiskHung
	// DataDirHung means that the disk of the data directory does not respond.
	DataDirHung
	// DiskWritesFail means that the latest write to the last data disk in use has failed.
	DiskWritesFail
)

// AddDiskFault appends a fault to DiskFaults, unless cause is nil.
func (p *Process) AddDiskFault(path string, kind DiskFaultKind, cause error) {
	if cause != nil {
		text := strings.TrimPrefix(cause.Error(), block.ErrDiskReadOnly.Error()+": ")
		p.DiskFaults = append(p.DiskFaults, DiskFault{Path: path, Kind: kind, Cause: text})
	}
}

// FailedDisks lists the disks with a fault other than a lack of space.
func (p Process) FailedDisks() (list []health.FailedDisk) {
	for _, d := range p.DiskFaults {
		disk := health.FailedDisk{
			Path:   strings.ToValidUTF8(d.Path, "?"),
			IsHung: d.Kind == DiskHung || d.Kind == DataDirHung,
		}
		if d.Kind != DiskOutOfInodes && !slices.Contains(list, disk) {
			list = append(list, disk)
		}
	}
	return list
}

// DiskState summarizes the state of the disks for gossip to other nodes.
func (p Process) DiskState() (s membership.DiskState) {
	if p.MetadataFull != "" || p.DataDiskFull() {
		s |= membership.DisksFull
	}
	if p.DiskError != "" || len(p.FailedDisks()) > 0 {
		s |= membership.DisksFailed
	}
	if p.NoWritableDisk || p.HasDiskFault(DataDirLost, DataDirReadOnly, DataDirHung) {
		s |= membership.DisksFailed | membership.NoUsableDisk
	}
	return s
}

// FullDiskBytes is the free space below which a disk counts as full.
const FullDiskBytes = 1 << 20

// DataDiskFull reports whether the disks have no free space for blocks.
func (p Process) DataDiskFull() bool {
	return p.DiskError == "" && p.DiskTotal > 0 && p.DiskFree < FullDiskBytes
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

// FileSystem describes a file system on which a node stores data. Sizes are in bytes.
type FileSystem struct {
	MountPoint string
	// Used is the space that the files of all programs take, without the node's ballast file.
	Used int64
	// ConfiguredReserve is the value of data.reserve, or 0 if the default applies.
	ConfiguredReserve int64
	HoldsBlocks       bool
	// SnapshotCommand lists the file system's own snapshots. It is empty unless that is ZFS or Btrfs.
	SnapshotCommand string
}

package statusapi

import (
	"slices"

	"granary/core/api/admin/route"
	"granary/core/service/nodeinfo"
)

// DiskList describes where the responding node stores its data.
type DiskList struct {
	DataDir       string `json:"data_dir"` // holds the metadata, which includes small objects
	MetadataBytes int64  `json:"metadata_bytes"`
	// Disks lists the directories for blocks, in the order of the configuration.
	Disks []BlockDisk `json:"disks"`
	// DefaultCapacity is the capacity that suits the writable disks, in bytes: their size without the reserve.
	DefaultCapacity uint64 `json:"default_capacity_bytes"`
}

// BlockDisk is a directory in which a node stores blocks.
type BlockDisk struct {
	Path string `json:"path"`
	// Total and Free describe its file system, in bytes. They are 0 while the disk is offline.
	Total int64 `json:"total_bytes"`
	Free  int64 `json:"free_bytes"`
	// State is ok, draining, full, out-of-inodes, permission-denied, read-only, writes-fail, hung or offline.
	State DiskState `json:"state"`
	Cause string    `json:"cause,omitempty"` // the error behind the state, if there is one
}

// DiskState is the state of a block disk.
type DiskState string

// The states of a block disk.
const (
	DiskOK               DiskState = "ok"
	DiskDraining         DiskState = "draining"
	DiskFull             DiskState = "full"
	DiskOutOfInodes      DiskState = "out-of-inodes"
	DiskPermissionDenied DiskState = "permission-denied"
	DiskReadOnly         DiskState = "read-only"
	DiskWritesFail       DiskState = "writes-fail"
	DiskHung             DiskState = "hung"
	DiskOffline          DiskState = "offline"
)

// HasFailed reports whether a disk in this state may have to be replaced.
func (s DiskState) HasFailed() bool {
	return slices.Contains([]DiskState{DiskReadOnly, DiskWritesFail, DiskHung, DiskOffline}, s)
}

// diskStates has the state for each fault of a block disk.
var diskStates = map[nodeinfo.DiskFaultKind]DiskState{
	nodeinfo.DiskAbsent:         DiskOffline,
	nodeinfo.DiskBroken:         DiskOffline,
	nodeinfo.DiskHung:           DiskHung,
	nodeinfo.DiskWritesFail:     DiskWritesFail,
	nodeinfo.DiskReadOnly:       DiskReadOnly,
	nodeinfo.DiskOutOfInodes:    DiskOutOfInodes,
	nodeinfo.DiskFileUnreadable: DiskPermissionDenied,
}

// ListDisks serves GET /v1/disks.
func (h *Handler) ListDisks(r route.Request, _ route.NoBody) (DiskList, error) {
	f := h.ProcessInfo(r.Ctx)
	list := DiskList{
		DataDir:         f.DataDir,
		MetadataBytes:   f.MetadataBytes,
		DefaultCapacity: f.DiskCapacity,
	}

	disks := f.Disks
	if len(disks) == 0 {
		disks = []nodeinfo.Disk{{Path: f.BlockDir, Total: f.DiskTotal, Free: f.DiskFree, Share: 1}}
	}
	for _, d := range disks {
		disk := BlockDisk{Path: d.Path, Total: d.Total, Free: d.Free, State: DiskOK}
		if d.Share == 0 {
			disk.State = DiskDraining
		} else if d.Total > 0 && d.Free < nodeinfo.FullDiskBytes {
			disk.State = DiskFull
		}
		for _, fault := range f.DiskFaults {
			state, isOfBlockDisk := diskStates[fault.Kind]
			if isOfBlockDisk && (fault.Path == d.Path || len(disks) == 1) {
				disk.State = state
				disk.Cause = fault.Cause
			}
		}
		list.Disks = append(list.Disks, disk)
	}
	return list, nil
}

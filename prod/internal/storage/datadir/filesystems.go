package datadir

import (
	"fmt"
	"slices"
	"strings"

	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
	"granary/prod/internal/storage/datadir/fscheck"
	"granary/prod/internal/storage/datadir/internal/freespace"
	"granary/prod/internal/storage/diskfs"
)

// IdentifyFileSystems returns the IDs of the file systems of the data directory and the block disks. It skips the disks
// that the given faults show to be hung or absent, since the path of an absent disk leads to another file system.
func (st *Storage) IdentifyFileSystems(faults []nodeinfo.DiskFault) (ids []string) {
	paths := []string{st.dir.path}
	for _, m := range st.disk.MemberDisks() {
		paths = append(paths, m.Name)
	}
	unreachable := []nodeinfo.DiskFaultKind{nodeinfo.DiskAbsent, nodeinfo.DiskHung, nodeinfo.DataDirHung}
	for _, path := range paths {
		isAway := func(f nodeinfo.DiskFault) bool { return f.Path == path && slices.Contains(unreachable, f.Kind) }
		if slices.ContainsFunc(faults, isAway) {
			continue
		}
		if id, err := diskfs.IdentifyFileSystem(path); err == nil && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// measureFileSystems implements nodeinfo.Process.MeasureFileSystems. It returns nil unless it can measure the data
// directory and all block disks that are online.
func (st *Storage) measureFileSystems() (list []nodeinfo.FileSystem) {
	paths := []string{st.dir.path}
	for _, m := range st.disk.MemberDisks() {
		if m.IsOnline() {
			paths = append(paths, m.Name)
		}
	}

	for i, path := range paths {
		mountPoint, used, err := diskfs.MeasureFileSystem(path)
		if err != nil {
			return nil
		}
		index := slices.IndexFunc(list, func(fs nodeinfo.FileSystem) bool { return fs.MountPoint == mountPoint })
		if index < 0 {
			index = len(list)
			list = append(list, nodeinfo.FileSystem{
				MountPoint:        mountPoint,
				Used:              used,
				ConfiguredReserve: int64(st.opts.Config.Data.Reserve),
				SnapshotCommand:   diskfs.FindFileSystem(path).SnapshotCommand(),
			})
		}
		list[index].HoldsBlocks = i > 0
	}
	list[0].Used -= freespace.BallastSize(st.dir.path)
	return list
}

// fileSystemWarnings reports the directories that are on a union, and the block disks whose space is counted twice.
func (st *Storage) fileSystemWarnings() (list health.Warnings) {
	var onUnion []string
	if st.fileSystem.IsUnion() {
		onUnion = append(onUnion, st.dir.path)
	}
	firstInPool := map[string]string{}
	for _, m := range st.disk.MemberDisks() {
		var fs diskfs.FileSystem
		if disk := fileDisk(m); disk != nil {
			fs = disk.FileSystem()
		} else { // a union may lack the disk with the DISK file; a pool may be that of a bare mount point
			fs.Type = diskfs.LookUpMount(absolutePath(m.Name)).Type
		}
		if fs.IsUnion() {
			onUnion = append(onUnion, m.Name)
		}

		switch pool := fs.Pool; {
		case pool == "" || m.Weight == 0:
		case firstInPool[pool] == "":
			firstInPool[pool] = m.Name
		default:
			list.Add(health.Warning{
				Kind:    warning.DisksSharePool,
				Subject: m.Name,
				Title:   fmt.Sprintf("the disks at %s and %s share the space of one pool", firstInPool[pool], m.Name),
				Cause:   "The node counts that space twice, so it will be full sooner than the status predicts.",
				Remedy:  "Drain one of them, and lower the node's capacity: see docs/how-to/disks.md.",
			})
		}
	}

	if len(onUnion) > 0 {
		list.Add(health.Warning{
			Kind:   warning.DiskUnion,
			Title:  "this node keeps data on a union of disks, in " + strings.Join(onUnion, " and "),
			Cause:  fscheck.UnionDanger,
			Remedy: "Move it to the disks themselves: see \"Move a node off a union\" in docs/how-to/disks.md.",
		})
	}
	return list
}

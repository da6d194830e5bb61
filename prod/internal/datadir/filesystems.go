package datadir

import (
	"slices"

	"granary/core/api/admin/nodeinfo"
	"granary/prod/internal/diskfs"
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

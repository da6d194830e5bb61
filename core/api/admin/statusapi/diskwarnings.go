package statusapi

import (
	"strings"

	"granary/core/api/admin/internal/members"
	"granary/core/api/admin/nodeinfo"
	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/store/block/repair"
)

// hangRemedy is the advice for a disk that does not respond.
const hangRemedy = "check its cable, power supply or network mount, and the kernel log; the node uses it again as " +
	"soon as it responds; if it does not, see docs/how-to/disks.md"

// surveyFunc returns the reports of all nodes, which can take a round trip.
type surveyFunc func() (health.ClusterSurvey, error)

// peerDiskWarnings returns the warnings about the failed disks of another node.
func peerDiskWarnings(n membership.NodeStatus, getSurvey surveyFunc) (list health.Warnings) {
	if n.Disks&membership.DisksFailed == 0 {
		return nil
	}
	survey, _ := getSurvey() // without it, only the node can be named
	var paths []string
	for _, d := range survey.FailedDisks(n.ID) {
		if d.IsHung {
			list.Add(health.KindDiskHung, d.Path, "the disk at %s on node %s does not respond: "+hangRemedy, d.Path,
				members.DisplayName(n))
		} else {
			paths = append(paths, d.Path)
		}
	}
	subject := ""
	if len(paths) > 0 {
		subject = " about " + strings.Join(paths, ", ")
	}
	list.AddIf(len(paths) > 0 || len(list) == 0, "disk-failed", "",
		"a disk of node %s failed or is read-only: run granary status on that node for details%s",
		members.DisplayName(n), subject)
	return list
}

// diskWarnings returns warnings about the faults and the free space of this node's disks.
func diskWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
	blocks, writes := "its blocks are fetched from other nodes (see granary job list)", "new blocks go to other disks"
	delay := " once it has been offline for ten minutes"
	if f.NoWritableDisk {
		blocks, writes, delay = "other nodes serve its blocks", "this node cannot store new blocks", ""
	}
	if c.Layout == nil || c.Layout.Params.Replicas == 1 {
		blocks, delay = "objects with blocks on it cannot be read, because there is no other replica", ""
	}

	const adopt = "stop the node, run granary disk adopt %[1]s --yes, and start it again"
	const makeWritable = "check the file system and mount it read-write, or correct the owner and permissions"
	for _, d := range f.DiskFaults {
		switch d.Kind {
		case nodeinfo.DiskAbsent:
			list.Add("disk-failed", d.Path, "the disk at %[1]s is offline: %[2]s; %[3]s; check its path and its "+
				"permissions, and mount it: the node then uses it without a restart; if its DISK file is damaged, or "+
				"to replace it with an empty disk, "+adopt, d.Path, d.Cause, blocks+delay)
		case nodeinfo.DiskBroken:
			list.Add("disk-failed", d.Path, "the disk at %[1]s is offline after errors: %[2]s; %[3]s; check the disk "+
				"and restart the node; to replace it with an empty disk, "+adopt, d.Path, d.Cause, blocks)
		case nodeinfo.DiskHung:
			list.Add(health.KindDiskHung, d.Path, "the disk at %s does not respond: %s; %s; %s; "+hangRemedy, d.Path,
				d.Cause, writes, blocks+delay)
		case nodeinfo.DataDirHung:
			list.Add(health.KindDiskHung, d.Path, "the disk of the data directory %s does not respond, so this node "+
				"cannot store anything: %s; "+hangRemedy, d.Path, d.Cause)
		case nodeinfo.DiskWritesFail:
			list.Add("disk-failed", d.Path, "writes to the disk at %s fail: %s; check the disk and its file system, "+
				"or replace it as docs/how-to/disks.md describes; the next successful write clears this warning",
				d.Path, d.Cause)
		case nodeinfo.DiskReadOnly:
			list.Add("disk-read-only", d.Path, "the disk at %s is read-only: %s; its blocks are still served, but %s; "+
				makeWritable+"; no restart is needed", d.Path, d.Cause, writes)
		case nodeinfo.DiskOutOfInodes:
			list.Add("disk-out-of-inodes", d.Path, "the disk at %s is out of inodes, so it accepts no blocks despite "+
				"its free space (see df -i): delete files of other programs, enlarge the file system, or delete "+
				"objects and run granary gc --now --yes", d.Path)
		case nodeinfo.DiskFileUnreadable:
			list.Add("disk-permissions", d.Path, "the node may not read some blocks on the disk at %[1]s: %[2]s; give "+
				"the files to the node's user with chown -R and chmod -R u+rwX on %[1]s", d.Path, d.Cause)
		case nodeinfo.DataDirLost:
			list.Add("disk-failed", d.Path, "the disk at %s has failed, and the node cannot work without it: %s; "+
				"repair or replace the disk, and restart the node", d.Path, d.Cause)
		case nodeinfo.DataDirReadOnly:
			list.Add("disk-read-only", d.Path, "the data directory %s is read-only, so the node stops when a write "+
				"fails: %s; "+makeWritable, d.Path, d.Cause)
		}
	}
	return append(list, freeSpaceWarnings(f)...)
}

// drainWarnings returns a warning for each disk of this node that a drain has failed to empty.
func drainWarnings(drains []repair.Drain) (list health.Warnings) {
	for _, d := range drains {
		list.AddIf(d.State == repair.DrainIncomplete, "drain-incomplete", d.Name, "the disk at %s is being drained, "+
			"but still has blocks that are on no other disk of this node: keep it, make sure that the other disks "+
			"have free space, and run granary scrub start", d.Name)
	}
	return list
}

// freeSpaceWarnings returns warnings about this node's free space, unless a disk fault already explains them.
func freeSpaceWarnings(f nodeinfo.Process) (list health.Warnings) {
	list.AddIf(f.DiskError != "" && !f.NoWritableDisk, "free-space-unknown", "", "the free space is unknown: %s",
		f.DiskError)
	list.AddIf(f.MetadataFull != "" && !f.HasDiskFault(nodeinfo.DataDirLost), "disk-full", "metadata",
		"the metadata disk is full, so small objects and K2V items are rejected: %s", f.MetadataFull)
	list.AddIf(f.SnapshotsStarved, "disk-nearly-full", "snapshots", "the disk has no room for a metadata snapshot, "+
		"so this node has no recent one to restore: free up space")
	list.AddIf(f.DataDiskFull() && !f.HasDiskFault(nodeinfo.DiskOutOfInodes), "disk-full", "data",
		"the disk is full: uploads are rejected; reads and deletions still work; granary usage lists the remedies")
	list.AddIf(!f.DataDiskFull() && f.DiskError == "" && f.DiskTotal > 0 && f.DiskFree < f.DiskTotal/20,
		"disk-nearly-full", "", "the disk is nearly full: uploads will be rejected once only the reserve is left; "+
			"granary usage lists the remedies")
	return list
}

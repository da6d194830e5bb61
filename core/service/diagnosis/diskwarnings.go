package diagnosis

import (
	"fmt"

	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
	"granary/core/store/block/repair"
)

// hangRemedy is the advice for a disk that does not respond.
const hangRemedy = "Check its cable, power supply or network mount, and the kernel log. The node uses the disk " +
	"again as soon as it responds. If it does not, see docs/how-to/disks.md."

// diskWarnings returns warnings about the faults and the free space of this node's disks.
func diskWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
	blocks, writes := "Its blocks are fetched from other nodes", "new blocks go to other disks"
	delay := " once it has been offline for ten minutes"
	if f.NoWritableDisk {
		blocks = "The other nodes serve its blocks"
		writes = "this node cannot store new blocks"
		delay = ""
	}
	if !isReplicated(c) {
		blocks, delay = "Objects with blocks on it cannot be read, because there is no other replica", ""
	}

	const makeWritable = "Check the file system and mount it read-write, or correct the owner and permissions."
	for _, d := range f.DiskFaults {
		cause := health.Sentence("the node reports: " + d.Cause)
		w := health.Warning{Subject: d.Path, Cause: cause}
		switch d.Kind {
		case nodeinfo.DiskAbsent:
			w.Kind = warning.DiskFailed
			w.Title = fmt.Sprintf("the disk at %s is offline", d.Path)
			w.Cause = fmt.Sprintf("%s %s.", cause, blocks+delay)
			w.Remedy = fmt.Sprintf("Check its cable or file server, its path and permissions, and mount it. The node "+
				"then uses it without a restart.\n%s\nIf only its DISK file is damaged, stop the node, run "+
				"`granary disk adopt %s`, and start it again.", diskReplacementRemedy(c, d.Path),
				phrase.QuoteForShell(d.Path))
			w.Actions = []warning.Action{replaceDisk(d.Path)}
		case nodeinfo.DiskBroken:
			w.Kind = warning.DiskFailed
			w.Title = fmt.Sprintf("the disk at %s is offline after errors", d.Path)
			w.Cause = fmt.Sprintf("%s %s.", cause, blocks)
			w.Remedy = "Check the disk, and its cable or file server. The node uses it again once it passes a test, " +
				"but waits longer after each failure; to try it at once, restart the node.\n" +
				diskReplacementRemedy(c, d.Path)
			w.Actions = []warning.Action{replaceDisk(d.Path)}
		case nodeinfo.DiskHung:
			w.Kind = warning.DiskHung
			w.Title = fmt.Sprintf("the disk at %s does not respond", d.Path)
			w.Cause = fmt.Sprintf("%s Meanwhile, %s. %s.", cause, writes, blocks+delay)
			w.Remedy = hangRemedy
		case nodeinfo.DataDirHung:
			w.Kind = warning.DiskHung
			w.Title = fmt.Sprintf("the disk of the data directory %s does not respond", d.Path)
			w.Cause = cause + " This node cannot store anything."
			w.Remedy = hangRemedy
		case nodeinfo.DiskWritesFail:
			w.Kind = warning.DiskFailed
			w.Title = fmt.Sprintf("writes to the disk at %s fail", d.Path)
			w.Remedy = "Check the disk and its file system. The next successful write clears this warning.\n" +
				diskReplacementRemedy(c, d.Path)
			w.Actions = []warning.Action{replaceDisk(d.Path)}
		case nodeinfo.DiskReadOnly:
			w.Kind = warning.DiskReadOnly
			w.Title = fmt.Sprintf("the disk at %s is read-only", d.Path)
			w.Cause = fmt.Sprintf("%s Its blocks are still served, but %s.", cause, writes)
			w.Remedy = makeWritable + " No restart is needed."
		case nodeinfo.DiskOutOfInodes:
			w.Kind = warning.DiskOutOfInodes
			w.Title = fmt.Sprintf("the disk at %s is out of inodes", d.Path)
			w.Cause = "Its file system cannot create more files, so it accepts no blocks despite its free " +
				"space (see `df -i`)."
			w.Remedy = "Delete files of other programs, enlarge the file system, or delete objects and run " +
				"`granary gc --now --yes`."
		case nodeinfo.DiskFileUnreadable:
			w.Kind = warning.DiskPermissions
			w.Title = fmt.Sprintf("the node may not read some blocks on the disk at %s", d.Path)
			w.Remedy = fmt.Sprintf("Give the files in %s to the node's user, with `chown -R` and `chmod -R "+
				"u+rwX`.", d.Path)
		case nodeinfo.DataDirLost:
			w.Kind = warning.DiskFailed
			w.Title = fmt.Sprintf("the disk at %s has failed, and the node cannot work without it", d.Path)
			w.Remedy = "Repair the disk, and restart the node. If it cannot be repaired, see " +
				"docs/how-to/recover.md."
		case nodeinfo.DataDirReadOnly:
			w.Kind = warning.DiskReadOnly
			w.Title = fmt.Sprintf("the data directory %s is read-only", d.Path)
			w.Cause = cause + " The node stops as soon as a write fails."
			w.Remedy = makeWritable
		}
		list.Add(w)
	}
	return append(list, freeSpaceWarnings(f)...)
}

// diskReplacementRemedy returns the steps that replace the block disk at path.
func diskReplacementRemedy(c membership.Status, path string) string {
	remedy := "If the disk is dead, mount an empty one in its place, and run " + replaceDisk(path).Quoted()
	if !isReplicated(c) {
		// The caveat ends the same sentence, so that a shortened alert cannot have the command without it.
		remedy += ", but keep the old disk: without it, its objects can only be restored from a backup"
		if c.Before != nil && c.Before.Params.Replicas > 1 {
			remedy += ", or from the nodes that are leaving, so keep those online"
		}
	}
	return remedy + "."
}

// drainWarnings returns a warning for each disk of this node that a drain has failed to empty.
func drainWarnings(drains []repair.Drain) (list health.Warnings) {
	for _, d := range drains {
		if d.State == repair.DrainIncomplete {
			list.Add(health.Warning{
				Kind:    warning.DrainIncomplete,
				Subject: d.Name,
				Title:   fmt.Sprintf("the disk at %s has not been drained completely", d.Name),
				Cause:   "It still has blocks that are on no other disk of this node.",
				Remedy: "Keep the disk attached, make sure that the other disks have free space, and run " +
					"`granary scrub start`.",
			})
		}
	}
	return list
}

// freeSpaceWarnings returns warnings about this node's free space, unless a disk fault already explains them.
func freeSpaceWarnings(f nodeinfo.Process) (list health.Warnings) {
	if f.DiskError != "" && !f.NoWritableDisk {
		list.Add(health.Warning{
			Kind:   warning.FreeSpaceUnknown,
			Title:  "the free space is unknown",
			Cause:  health.Sentence("the error was: " + f.DiskError),
			Remedy: "Check that the disks are mounted, and that the node may read them.",
		})
	}
	if f.DataDiskFull() && !f.HasDiskFault(nodeinfo.DiskOutOfInodes) {
		list.Add(health.Warning{
			Kind:    warning.DiskFull,
			Subject: "data",
			Title:   "the disk is full",
			Cause:   "The node rejects new data, but reads and deletions still work.",
		})
	}
	if f.MetadataFull != "" && !f.HasDiskFault(nodeinfo.DataDirLost) {
		list.Add(health.Warning{
			Kind:    warning.DiskFull,
			Subject: "metadata",
			Title:   "the metadata disk is full",
			Cause:   fmt.Sprintf("Writes of small objects and K2V items are rejected (%s).", f.MetadataFull),
		})
	}
	if f.SnapshotsStarved {
		list.Add(health.Warning{
			Kind:    warning.DiskNearlyFull,
			Subject: "snapshots",
			Title:   "the disk has no room for a metadata snapshot",
			Cause:   "If the metadata of this node is damaged, there will be no recent snapshot to restore.",
		})
	}
	if !f.DataDiskFull() && f.DiskError == "" && f.DiskTotal > 0 && f.DiskFree < f.DiskTotal/20 {
		list.Add(health.Warning{
			Kind:  warning.DiskNearlyFull,
			Title: "the disk is nearly full",
			Cause: "Uploads will be rejected once only the reserve is left.",
		})
	}
	return list
}

func replaceDisk(path string) warning.Action {
	return warning.Action{Kind: warning.ReplaceDisk, Command: "granary disk replace " + phrase.QuoteForShell(path)}
}

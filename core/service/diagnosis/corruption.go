package diagnosis

import (
	"fmt"
	"strings"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
	"granary/core/store/table/repair"
)

// corruptionWarnings returns warnings if this node's metadata is corrupt, has an unsupported format, or may have
// been rolled back.
func (h *Service) corruptionWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
	if f.MetadataFaults > 0 {
		list.Add(health.Warning{
			Kind:  warning.MetadataDamaged,
			Title: "the metadata store of this node is damaged",
			Cause: fmt.Sprintf("The node has found %s in it.", phrase.Count(int64(f.MetadataFaults), "fault")),
			Remedy: "Check the disk. If this warning persists, stop the node and run `granary check`. Do so " +
				"before you delete objects that appear to be lost, because they may still be recoverable.",
		})
	}

	if j := h.Jobs.Find(repair.RowRepairJob); j != nil {
		if s := j.State(); s.Total > s.Done {
			list.Add(health.Warning{
				Kind: warning.RowsUnreadable,
				Title: fmt.Sprintf("%s of this node %s unreadable", phrase.Count(s.Total-s.Done, "metadata row"),
					phrase.Agree(s.Total-s.Done, "is", "are")),
				Cause: "The disk has returned damaged data or read errors. The rows will be repaired if an " +
					"intact replica exists.",
				Remedy: "Check the disk, and its cable or file server.",
			})
		}
	}

	lost := h.Tables.Repairer.CountLostRows()
	if lost > 0 {
		list.Add(health.Warning{
			Kind:  warning.RowsLost,
			Title: "some metadata of this node is lost",
			Cause: fmt.Sprintf("It is damaged, and no replica can repair at least %s.",
				phrase.Count(int64(lost), "row")),
			Remedy: "Run `granary lost list` to see which data is affected.\nIf files in metadata.db-values are " +
				"damaged, copy them back from a snapshot if you can. Otherwise stop the node and recover the " +
				"objects from its snapshots with `granary salvage`, or restore them from a backup.\nIf the data " +
				"cannot be recovered, overwrite or delete it, or give it up for good with " +
				"`granary lost discard`.",
		})
	}
	if err := h.Tables.Store.UnsupportedRowError(); err != nil {
		list.Add(health.Warning{
			Kind:   warning.RowsUnsupported,
			Title:  "this node has found rows that its version of granary cannot read",
			Cause:  fmt.Sprintf("It has left them unchanged. The error was: %v.", err),
			Remedy: "Install the newest version that the cluster has run.",
		})
	}

	if c.GossipError != nil {
		list.Add(health.Warning{
			Kind:   warning.DocumentUnsupported,
			Title:  "this node misses changes to the members and the layout",
			Cause:  fmt.Sprintf("It %v.", c.GossipError),
			Remedy: "Install the same version of granary on all nodes.",
		})
	}

	// Connected peers confirm within one round trip that this node's store was not rolled back, so only
	// disconnected peers are reported. One that is leaving the layout is usually dead, and cannot be brought back.
	// One that is too old has a warning of its own.
	unconfirmed := members.NamesWhere(c, func(n membership.NodeStatus) bool {
		return n.Unconfirmed && !n.Connected && !n.TooOld && n.Capacity > 0
	})
	if len(unconfirmed) > 0 {
		list.Add(health.Warning{
			Kind: warning.StoreUnconfirmed,
			Title: fmt.Sprintf("since it started, this node has not been confirmed by %s",
				strings.Join(unconfirmed, ", ")),
			Cause: "That matters only if its data directory was replaced with an older copy, because it may " +
				"then serve stale data.",
			Remedy: "Bring the offline nodes back online. For a dead one, this ends when it has been replaced.",
		})
	}
	return list
}

const corruptionCause = "The data did not match its checksum, so the disk may be failing."

// scrubWarnings returns warnings about this node's disks that have corrupted data. Repairs hide such a disk from
// clients, so the warnings last until a scrub finds it intact. It also warns of an overdue scrub.
func (h *Service) scrubWarnings() (list health.Warnings) {
	const remedy = "Check the disk and its cable, and replace the disk if this recurs. To clear this warning, " +
		"run `granary scrub start` on this node."
	list = h.readErrorWarnings()
	for _, d := range h.Blocks.CorruptDisks() {
		if d.Blocks == 0 {
			continue
		}
		disk := describeBlockDisk(d.Name)
		list.Add(health.Warning{
			Kind:    warning.DiskCorruption,
			Subject: d.Name,
			Title:   fmt.Sprintf("%s has returned %s", disk, phrase.Count(d.Blocks, "corrupt block")),
			Cause:   corruptionCause,
			Remedy:  remedy,
		})
	}

	since, isOverdue := h.Blocks.OverdueScrub()
	if isOverdue {
		list.Add(health.Warning{
			Kind:  warning.ScrubOverdue,
			Title: "the scrub of this node is overdue",
			Cause: fmt.Sprintf("The scrub that was due on %s has not finished, so damaged blocks may go "+
				"unnoticed.", since.Format(time.DateOnly)),
			Remedy: "Find the scrub in `granary job list`. Resume it, raise its speed limit, or keep the " +
				"machine running for longer.",
		})
	}

	rows, err := h.Tables.Repairer.CorruptRows()
	list.AddReadError(warning.MetadataCorruption, "", "the state of the row scrub is unreadable", err)
	if rows > 0 {
		list.Add(health.Warning{
			Kind: warning.MetadataCorruption,
			Title: fmt.Sprintf("the metadata disk of this node has returned %s",
				phrase.Count(rows, "corrupt row")),
			Cause:  corruptionCause,
			Remedy: remedy,
		})
	}
	return list
}

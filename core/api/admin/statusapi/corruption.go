package statusapi

import (
	"cmp"
	"strings"
	"time"

	"granary/core/api/admin/internal/members"
	"granary/core/api/admin/internal/phrase"
	"granary/core/api/admin/nodeinfo"
	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/store/table/repair"
)

// corruptionWarnings returns warnings if this node's metadata is corrupt, has an unsupported format, or may have
// been rolled back.
func (h *Handler) corruptionWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
	if f.MetadataFaults > 0 {
		list.Add("metadata-damaged", "", "the metadata store of this node is damaged (faults: %d): check the "+
			"disk; if this warning persists, stop the node and run granary check; do so before you delete "+
			"objects that appear to be lost, because they may still be recoverable", f.MetadataFaults)
	}

	if j := h.Jobs.Find(repair.RowRepairJob); j != nil {
		if s := j.State(); s.Total > s.Done {
			list.Add("rows-unreadable", "", "%d rows of this node fail their checksum, and will be repaired if "+
				"an intact replica exists: check the disk", s.Total-s.Done)
		}
	}

	lost := h.Tables.Repairer.CountLostRows()
	list.AddIf(lost > 0, "rows-lost", "", "no replica can repair at least %s of this node: see granary lost "+
		"list; copy damaged files in metadata.db-values back from a snapshot if you can, or stop the node and "+
		"recover the objects from its snapshots with granary salvage; "+
		"otherwise overwrite or delete the lost data, or give it up for good with granary lost discard --yes",
		phrase.Count(int64(lost), "row"))
	if err := h.Tables.Store.UnsupportedRowError(); err != nil {
		list.Add("rows-unsupported", "", "since it started, this node has found rows that its version of granary "+
			"cannot read, and has left them unchanged: install the newest version that the cluster has run (%v)",
			err)
	}

	if c.GossipError != nil {
		list.Add("document-unsupported", "", "this node %v", c.GossipError)
	}

	// Connected peers confirm within one round trip that this node's store was not rolled back, so only
	// disconnected peers are reported.
	unconfirmed := members.NamesWhere(c, func(n membership.NodeStatus) bool { return n.Unconfirmed && !n.Connected })
	if len(unconfirmed) > 0 {
		list.Add("store-unconfirmed", "", "since it started, this node has not been confirmed by %s: if its data "+
			"directory was rolled back, it may serve stale data until they are back online",
			strings.Join(unconfirmed, ", "))
	}
	return list
}

// scrubWarnings returns warnings about this node's disks that have corrupted data. Repairs hide such a disk from
// clients, so the warnings last until a scrub finds it intact. It also warns of an overdue scrub.
func (h *Handler) scrubWarnings() (list health.Warnings) {
	const remedy = "check the disk and its cable, and replace it if this recurs; to clear this warning, run granary " +
		"scrub start on this node"
	for _, d := range h.Blocks.CorruptDisks() {
		disk := "the data disk of this node"
		if d.Name != "" {
			disk = "the disk at " + d.Name
		}
		list.Add("disk-corruption", d.Name, "%s has returned %s: %s", disk,
			phrase.Count(d.Blocks, "corrupt block"), remedy)
	}

	since, isOverdue := h.Blocks.OverdueScrub()
	list.AddIf(isOverdue, "scrub-overdue", "", "the scrub of this node that was due on %s has not finished, so "+
		"damaged blocks may go unnoticed: see granary job list, and resume the job, raise its speed limit, or keep "+
		"the machine running for longer", since.Format(time.DateOnly))

	rows, err := h.Tables.Repairer.CorruptRows()
	list.AddIf(err != nil, "metadata-corruption", "", "the state of the row scrub is unreadable: %v", err)
	list.AddIf(rows > 0, "metadata-corruption", "", "the metadata disk of this node has returned %s: %s",
		phrase.Count(rows, "corrupt row"), remedy)
	return list
}

// peerCorruptionWarnings returns a warning for each other node that reports corrupt blocks.
func peerCorruptionWarnings(nodes []Node) (list health.Warnings) {
	for _, n := range nodes {
		var reported health.Warnings
		reported.AddIf(n.CorruptBlocks > 0 && !n.Self, "disk-corruption", "", "a disk of node %s has returned "+
			"corrupt blocks: run granary status on that node for details", cmp.Or(n.Name, n.ID))
		list = append(list, reported.ObservedBy(n.ID)...)
	}
	return list
}

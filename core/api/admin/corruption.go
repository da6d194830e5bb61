package admin

import (
	"strings"

	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/store/table/repair"
)

// corruptionWarnings returns warnings if this node's metadata is corrupt or may have been rolled back.
func (h *Handler) corruptionWarnings(f ProcessInfo, c membership.Status) (list health.Warnings) {
	if f.MetadataFaults > 0 {
		list.Add("metadata-damaged", "", "the metadata store of this node is damaged (faults: %d): check the "+
			"disk; if this warning persists, stop the node and run granary check", f.MetadataFaults)
	}
	if h.Jobs != nil {
		if j := h.Jobs.Find(repair.RowRepairJob); j != nil {
			if s := j.State(); s.Total > s.Done {
				list.Add("rows-damaged", "", "%d rows of this node fail their checksum and await repair "+
					"from other nodes: check the disk", s.Total-s.Done)
			}
		}
	}
	// Connected peers confirm within one round trip that this node's store was not rolled back, so only
	// disconnected peers are reported.
	unconfirmed := nodeNamesWhere(c, func(n membership.NodeStatus) bool { return n.Unconfirmed && !n.Connected })
	if len(unconfirmed) > 0 {
		list.Add("store-unconfirmed", "", "since it started, this node has not been confirmed by %s: if its data "+
			"directory was rolled back, it may serve stale data until they are back online",
			strings.Join(unconfirmed, ", "))
	}
	return list
}

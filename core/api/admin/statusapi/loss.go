package statusapi

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"granary/core/api/admin/internal/members"
	"granary/core/cluster/membership"
	"granary/core/service/health"
)

// unavailableCountMax is the number of unavailable blocks at which the status stops counting.
const unavailableCountMax = 10_000

const lostObjectsText = "has found objects whose content is on no node: granary lost list names them; restore or " +
	"delete them, and run granary verify --full if this warning then persists"

// The warning blocks-unavailable has one of these texts. Its kind stays the same during a check, so that a restart does
// not resolve the alert about a real loss.
const (
	unavailableBlocksText = "blocks that objects need are on no reachable node: bring any offline node or disk back " +
		"online; otherwise upload or delete the objects that granary lost list shows as lost"
	recheckedBlocksText = "blocks that objects need are being checked after a change of the available nodes or " +
		"disks, and may be intact: wait, or run granary lost list, which searches all disks"
	unfetchedBlocksText = "blocks that objects need cannot be fetched while transfers between nodes fail, and may " +
		"be intact on other nodes: repair the network, then run granary status again"
)

func describeUnavailableBlocks(isRechecking, transfersFail bool) string {
	if transfersFail {
		return unfetchedBlocksText
	}
	if isRechecking {
		return recheckedBlocksText
	}
	return unavailableBlocksText
}

// isAboutRecheck reports whether a warning is about unavailable blocks that are being checked.
func isAboutRecheck(w health.Warning) bool { return strings.HasSuffix(w.Text, recheckedBlocksText) }

// isAboutFailedFetch reports whether a warning is about unavailable blocks that failing transfers may explain.
func isAboutFailedFetch(w health.Warning) bool { return strings.HasSuffix(w.Text, unfetchedBlocksText) }

// lossWarnings returns warnings about the blocks and objects that this node has found on no node.
func (h *Handler) lossWarnings(c membership.Status) (list health.Warnings, err error) {
	limit := h.Env.BatchLimit("status: unavailable blocks counted", unavailableCountMax)
	unavailable, err := h.Blocks.CountUnavailableUpTo(limit)
	count := fmt.Sprint(unavailable)
	if unavailable == limit {
		count = "at least " + count
	}

	// Alerts pass a status without a survey, which lists no failing links.
	transfersFail := unavailable > 0 && (hasFailingTransfers(c, h.Env.Self()) || h.Health.HasFailedTransferTest())
	list.AddIf(unavailable > 0, "blocks-unavailable", "", "%s %s", count,
		describeUnavailableBlocks(h.Blocks.IsRechecking(), transfersFail))
	list.AddIf(h.Losses.Tracker.HasLostObjects(), "objects-unreadable", "", "this node %s", lostObjectsText)
	return list, err
}

// appendPeerFaults adds the unreadable data that other nodes report. All replicas usually report the same loss, so it
// skips the kinds of warning that the list already has.
func (h *Handler) appendPeerFaults(ctx context.Context, list health.Warnings, c membership.Status) health.Warnings {
	survey, err := h.Health.Survey(ctx)
	if err != nil {
		return list // the request has ended, or the node has left the cluster
	}
	for _, n := range c.Nodes {
		if n.ID == h.Env.Self() {
			continue
		}
		faults := describeFaults(members.DisplayName(n), survey.DataFaults(n.ID), survey.IsRechecking(n.ID),
			hasFailingTransfers(c, n.ID))
		for _, w := range faults.ObservedBy(n.ID.String()) {
			if !slices.ContainsFunc(list, func(known health.Warning) bool { return known.Kind == w.Kind }) {
				list = append(list, w)
			}
		}
	}
	return list
}

func describeFaults(node string, f health.DataFaults, isRechecking, transfersFail bool) (list health.Warnings) {
	const remedy = ": run granary status on that node for advice"
	list.AddIf(f.BlocksUnavailable, "blocks-unavailable", "", "node %s reports that %s", node,
		describeUnavailableBlocks(isRechecking, transfersFail))
	list.AddIf(f.ObjectsLost, "objects-unreadable", "", "node %s %s", node, lostObjectsText)
	list.AddIf(f.RowsLost, "rows-lost", "", "no replica can repair some rows of node %s"+remedy, node)
	list.AddIf(f.RowsUnreadable, "rows-unreadable", "", "rows of node %s fail their checksum"+remedy, node)
	list.AddIf(f.RowsUnsupported, "rows-unsupported", "", "node %s has rows in an unsupported format"+remedy, node)
	list.AddIf(f.MetadataDamaged, "metadata-damaged", "", "the metadata store of node %s is damaged"+remedy, node)
	return list
}

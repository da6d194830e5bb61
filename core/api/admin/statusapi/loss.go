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

const (
	lostObjectsCause  = "The objects are still listed, but reading them fails."
	lostObjectsRemedy = "Run `granary lost list` to see their names, and restore them from a backup or delete " +
		"them. If this warning then persists, run `granary verify --full`."
)

// The title of the warning blocks-unavailable ends with one of these texts. Its kind stays the same during a check, so
// that a restart does not resolve the alert about a real loss.
const (
	unavailableBlocksText = "blocks that objects need are on no reachable node"
	recheckedBlocksText   = "blocks that objects need are being checked"
	unfetchedBlocksText   = "blocks that objects need cannot be fetched"
)

// unavailableBlocksWarning returns a warning whose title begins with prefix, such as the number of blocks.
func unavailableBlocksWarning(prefix string, isRechecking, transfersFail bool) health.Warning {
	w := health.Warning{Kind: "blocks-unavailable"}
	switch {
	case transfersFail:
		w.Title = prefix + " " + unfetchedBlocksText
		w.Cause = "Transfers between nodes are failing. The blocks may be intact on other nodes."
		w.Remedy = "Repair the network, and then run `granary status` again."
	case isRechecking:
		w.Title = prefix + " " + recheckedBlocksText
		w.Cause = "They were missing before the available nodes or disks changed, and may be intact."
		w.Remedy = "Wait, or run `granary lost list`, which searches all disks."
	default:
		w.Title = prefix + " " + unavailableBlocksText
		w.Cause = "The objects that contain these blocks cannot be read."
		w.Remedy = "Bring any offline node or disk back online. If the blocks are gone for good, restore, " +
			"upload or delete the objects that `granary lost list` shows as lost."
	}
	return w
}

// isAboutRecheck reports whether a warning is about unavailable blocks that are being checked.
func isAboutRecheck(w health.Warning) bool { return strings.HasSuffix(w.Title, recheckedBlocksText) }

// isAboutFailedFetch reports whether a warning is about unavailable blocks that failing transfers may explain.
func isAboutFailedFetch(w health.Warning) bool {
	return strings.HasSuffix(w.Title, unfetchedBlocksText)
}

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
	if unavailable > 0 {
		list.Add(unavailableBlocksWarning(count, h.Blocks.IsRechecking(), transfersFail))
	}
	if h.Losses.Tracker.HasLostObjects() {
		list.Add(health.Warning{
			Kind:   "objects-unreadable",
			Title:  "this node has found objects whose content is on no node",
			Cause:  lostObjectsCause,
			Remedy: lostObjectsRemedy,
		})
	}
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
	if f.BlocksUnavailable {
		list.Add(unavailableBlocksWarning("node "+node+" reports that", isRechecking, transfersFail))
	}
	if f.ObjectsLost {
		list.Add(health.Warning{
			Kind:   "objects-unreadable",
			Title:  fmt.Sprintf("node %s has found objects whose content is on no node", node),
			Cause:  lostObjectsCause,
			Remedy: lostObjectsRemedy,
		})
	}
	if f.RowsLost {
		list.Add(health.Warning{
			Kind:   "rows-lost",
			Title:  fmt.Sprintf("some metadata of node %s is lost", node),
			Cause:  "It is damaged, and no replica can repair it.",
			Remedy: askNodeRemedy,
		})
	}
	if f.DiskReadErrors {
		list.Add(health.Warning{
			Kind:   "disk-read-errors",
			Title:  fmt.Sprintf("a disk of node %s has failed to read data", node),
			Cause:  readErrorCause,
			Remedy: askNodeRemedy,
		})
	}
	if f.RowsAwaitDisk {
		list.Add(health.Warning{
			Kind:   "rows-read-errors",
			Title:  fmt.Sprintf("some metadata of node %s is unavailable because of read errors", node),
			Cause:  readErrorCause,
			Remedy: askNodeRemedy,
		})
	} else if f.RowsUnreadable {
		list.Add(health.Warning{
			Kind:   "rows-unreadable",
			Title:  fmt.Sprintf("metadata rows of node %s are unreadable", node),
			Cause:  "Its disk has returned damaged data or read errors.",
			Remedy: askNodeRemedy,
		})
	}
	if f.RowsUnsupported {
		list.Add(health.Warning{
			Kind:   "rows-unsupported",
			Title:  fmt.Sprintf("node %s has rows in an unsupported format", node),
			Cause:  "A newer version of granary may have written them.",
			Remedy: askNodeRemedy,
		})
	}
	if f.MetadataDamaged {
		list.Add(health.Warning{
			Kind:   "metadata-damaged",
			Title:  fmt.Sprintf("the metadata store of node %s is damaged", node),
			Cause:  "The node has found faults in it.",
			Remedy: askNodeRemedy,
		})
	}
	return list
}

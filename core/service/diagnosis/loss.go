package diagnosis

import (
	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/warning"
)

// unavailableCountMax is the number of unavailable blocks at which the status stops counting.
const unavailableCountMax = 10_000

const (
	lostObjectsCause  = "The objects are still listed, but reading them fails."
	lostObjectsRemedy = "Run `granary lost list` to see their names, and restore them from a backup or delete " +
		"them. If this warning then persists, run `granary verify --full`."
)

// unavailableBlocksWarning returns a warning whose title begins with blocks, such as "3 blocks". count is their number,
// or 0 if that is unknown.
func unavailableBlocksWarning(blocks string, count int64, isRechecking, transfersFail bool) health.Warning {
	w := health.Warning{Kind: warning.BlocksUnavailable}
	subject, verb := blocks+" that objects need ", phrase.Agree(count, "is", "are")
	switch {
	case transfersFail:
		w.Variant = warning.VariantTransfersFailing
		w.Title = subject + "cannot be fetched"
		w.Cause = "Transfers between nodes are failing. The blocks may be intact on other nodes."
		w.Remedy = "Repair the network, and then run `granary status` again."
	case isRechecking:
		w.Variant = warning.VariantRechecking
		w.Title = subject + verb + " being checked"
		w.Cause = "The data was missing before the available nodes or disks changed, and may be intact."
		w.Remedy = "Wait, or run `granary lost list`, which searches all disks."
	default:
		w.Title = subject + verb + " on no reachable node"
		w.Cause = "The objects that contain this data cannot be read."
		w.Remedy = "Bring any offline node or disk back online. If the blocks are gone for good, restore, " +
			"upload or delete the objects that `granary lost list` shows as lost."
	}
	return w
}

// lossWarnings returns warnings about the blocks and objects that this node has found on no node.
func (h *Service) lossWarnings(c membership.Status) (list health.Warnings, err error) {
	limit := h.Env.BatchLimit("status: unavailable blocks counted", unavailableCountMax)
	unavailable, err := h.Blocks.CountUnavailableUpTo(limit)
	count := phrase.Count(int64(unavailable), "block")
	if unavailable == limit {
		count = "at least " + count
	}

	// Alerts and peers pass a status without a survey, which lists no failing links.
	transfersFail := unavailable > 0 && (hasFailingTransfers(c, h.Env.Self()) || h.Health.HasFailedTransferTest())
	if unavailable > 0 {
		list.Add(unavailableBlocksWarning(count, int64(unavailable), h.Blocks.IsRechecking(), transfersFail))
	}
	if h.Losses.Tracker.HasLostObjects() {
		list.Add(health.Warning{
			Kind:   warning.ObjectsUnreadable,
			Title:  "this node has found objects whose content is on no node",
			Cause:  lostObjectsCause,
			Remedy: lostObjectsRemedy,
		})
	}
	return list, err
}

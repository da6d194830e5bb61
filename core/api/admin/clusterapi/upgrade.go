package clusterapi

import "granary/core/api/admin/route"

// UpgradeResult holds the cluster's feature level before and after finishing an upgrade.
type UpgradeResult struct {
	From uint32 `json:"from"`
	To   uint32 `json:"to"`
}

// FinishUpgrade serves POST /v1/upgrade/finish.
func (h *Handler) FinishUpgrade(r route.Request, _ route.NoBody) (UpgradeResult, error) {
	from := h.Cluster.Status().Level
	to, err := h.Cluster.Upgrader().FinishUpgrade(r.Ctx)
	return UpgradeResult{uint32(from), uint32(to)}, err
}

package layoutapi

import (
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/plan"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
)

// plannerInputWithDiskSizes is plannerInput plus the sizes of the disks of the nodes that respond.
func (h *Handler) plannerInputWithDiskSizes(r route.Request, c membership.Status) plan.ReportInput {
	in := plannerInput(h.Env.Self(), c)
	in.DiskBytes, _ = h.Health.DiskSizes(r.Ctx) // fails only if the request has ended
	return in
}

// stagedCapacityWarnings returns a warning for each staged capacity that is far above the size of the node's disks.
func (h *Handler) stagedCapacityWarnings(r route.Request, c membership.Status) []plan.Notice {
	if c.Layout != nil && len(c.Pending) == 0 {
		return nil
	}
	in := h.plannerInputWithDiskSizes(r, c)
	return in.CheckCapacities(c.Roles)
}

// CheckInitialCapacity returns an error if this node would create or join a cluster with a capacity far above the
// size of its disks, unless that is confirmed. A layout plan comes too late for this question, because the first
// layout is applied automatically.
func CheckInitialCapacity(role layout.Role, f nodeinfo.Process, confirmed []string) error {
	in := plan.ReportInput{
		Names:     map[rt.NodeID]string{role.Node: "this node"},
		DiskBytes: map[rt.NodeID]uint64{role.Node: uint64(f.DiskTotal)},
	}
	warnings := in.CheckCapacities([]layout.Role{role})
	return requireConfirmation(warnings, confirmed)
}

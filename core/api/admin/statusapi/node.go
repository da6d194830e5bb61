package statusapi

import (
	"slices"

	"granary/core/api/admin/route"
	"granary/core/service/diagnosis"
)

// GetNode serves GET /v1/nodes/{node}.
func (h *Handler) GetNode(r route.Request, _ route.NoBody) (diagnosis.Node, error) {
	c := h.Diagnosis.ClusterStatus(r.Ctx)
	found, err := route.FindNode(c, r.HTTP.PathValue("node"))
	if err != nil {
		return diagnosis.Node{}, err
	}
	list := h.Diagnosis.DescribeNodes(h.ProcessInfo(r.Ctx), c)
	return list[slices.IndexFunc(list, func(n diagnosis.Node) bool { return n.ID == found.ID.String() })], nil
}

// ListNodes serves GET /v1/nodes.
func (h *Handler) ListNodes(r route.Request, _ route.NoBody) ([]diagnosis.Node, error) {
	return h.Diagnosis.DescribeNodes(h.ProcessInfo(r.Ctx), h.Diagnosis.ClusterStatus(r.Ctx)), nil
}

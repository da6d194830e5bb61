package statusapi

import (
	"slices"

	"granary/core/api/admin/internal/members"
	"granary/core/api/admin/route"
)

// GetNode serves GET /v1/nodes/{node}.
func (h *Handler) GetNode(r route.Request, _ route.NoBody) (Node, error) {
	c := h.Health.Status(r.Ctx)
	found, err := members.Find(c, r.HTTP.PathValue("node"))
	if err != nil {
		return Node{}, err
	}
	list := h.describeNodes(h.ProcessInfo(r.Ctx), c)
	return list[slices.IndexFunc(list, func(n Node) bool { return n.ID == found.ID.String() })], nil
}

package clusterapi

import (
	"net/http"

	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/diagnosis"
)

// StopCheckQuery selects the nodes to stop. Without a node or a zone, it selects the responding node.
type StopCheckQuery struct {
	Node string `query:"node" json:"-"` // node name, ID or ID prefix
	Zone string `query:"zone" json:"-"` // selects all nodes in this zone
}

// CheckStop reports whether a node, or all nodes of a zone, can stop now without failing requests. It
// defaults to the local node. If the check passes, a POST also reserves stop permits, which keep conflicting
// nodes from stopping.
func (h *Handler) CheckStop(r route.Request, q StopCheckQuery) (diagnosis.StopCheck, error) {
	c := h.Status.Diagnosis.ClusterStatus(r.Ctx)
	nodes, err := h.nodesToStop(c, q.Node, q.Zone)
	if err != nil {
		return diagnosis.StopCheck{}, err
	}
	out := diagnosis.EvaluateStop(h.ProcessInfo(r.Ctx), c, nodes)
	if !out.OKToStop || c.Layout == nil {
		return out, nil
	}
	d, err := h.Permits.RequestStop(r.Ctx, nodes, r.HTTP.Method == http.MethodPost)
	return out.WithPermitDecision(c, d), err
}

// RestartNode restarts a node if both the local node and the target node consider it safe to stop.
func (h *Handler) RestartNode(r route.Request, _ route.NoBody) (diagnosis.StopCheck, error) {
	c := h.Status.Diagnosis.ClusterStatus(r.Ctx)
	nodes, err := h.nodesToStop(c, r.HTTP.PathValue("node"), "")
	if err != nil {
		return diagnosis.StopCheck{}, err
	}
	out := diagnosis.EvaluateStop(h.ProcessInfo(r.Ctx), c, nodes)
	if !out.OKToStop {
		return out, nil
	}
	d, err := h.Permits.Restart(r.Ctx, nodes[0])
	return out.WithPermitDecision(c, d), err
}

// CheckRestart has a node check that it would start again with its installed program and current configuration.
func (h *Handler) CheckRestart(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	nodes, err := h.nodesToStop(h.Cluster.Status(), r.HTTP.PathValue("node"), "")
	if err != nil {
		return route.EmptyResponse{}, err
	}
	return route.EmptyResponse{}, h.Permits.CheckStart(r.Ctx, nodes[0])
}

// nodesToStop returns the named node, the nodes of the named zone, or the local node if both are empty.
func (h *Handler) nodesToStop(c membership.Status, node, zone string) (nodes []rt.NodeID, err error) {
	switch {
	case len(c.ID) == 0:
		return nil, membership.ErrNoCluster
	case node != "" && zone != "":
		return nil, route.BadRequest("specify either a node or a zone, not both")
	case node != "":
		n, err := route.FindNode(c, node)
		return []rt.NodeID{n.ID}, err
	case zone == "":
		return []rt.NodeID{h.Env.Self()}, nil
	}

	for _, n := range c.Nodes {
		if n.Zone == layout.NormalizeZoneName(zone) && !n.Removed {
			nodes = append(nodes, n.ID)
		}
	}

	if len(nodes) == 0 {
		return nil, &route.Error{
			Status:  http.StatusNotFound,
			Code:    "no_such_zone",
			Message: "no node is in zone " + zone,
			Hint:    "see granary status",
		}
	}
	return nodes, nil
}

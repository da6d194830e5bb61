package clusterapi

import (
	"errors"
	"net/http"

	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/members"
)

// ConnectRequest gives the responding node the new address of another member.
type ConnectRequest struct {
	// Address is the host and port at which the member accepts connections from other nodes.
	Address string `json:"address"`
}

// ConnectResult describes the member to which the responding node has connected.
type ConnectResult struct {
	// Advertised is the address that the member advertises, at which all nodes dial it from now on.
	Advertised string `json:"advertised"`
}

// ConnectNode serves POST /v1/nodes/{node}/connect.
func (h *Handler) ConnectNode(r route.Request, in ConnectRequest) (ConnectResult, error) {
	n, err := route.FindNode(h.Cluster.Status(), r.HTTP.PathValue("node"))
	connect := h.Cluster.Joiner().ConnectAt
	if err != nil {
		id, isFullID := rt.ParseNodeID(r.HTTP.PathValue("node"))
		if !isFullID {
			return ConnectResult{}, err
		}

		// This admits a machine. A node that needs it is cut off, and so can check neither for a revocation of the
		// caller's credential nor for object lock.
		if route.TokenOf(r.HTTP).Name != "" {
			return ConnectResult{}, route.NotLocal(
				"node "+id.Short()+" is unknown here, and cannot be introduced over the network",
				"run the command on this node's own machine, without --admin")
		}
		n.ID = id
		connect = h.Cluster.Joiner().ConnectToNewMember
	}
	advertised, err := connect(r.Ctx, n.ID, in.Address)

	switch {
	case err == nil, errors.Is(err, membership.ErrNotMember), errors.Is(err, membership.ErrBadMember),
		errors.Is(err, membership.ErrNoCluster):
		return ConnectResult{advertised}, err
	case errors.Is(err, rpc.ErrIdentity):
		return ConnectResult{}, &route.Error{
			Status:  http.StatusBadGateway,
			Code:    "wrong_node",
			Message: "the node at " + in.Address + " is not " + members.DisplayName(n) + ": " + err.Error(),
			Hint:    "granary status on that machine shows its name and address",
		}
	}
	return ConnectResult{}, &route.Error{
		Status:  http.StatusBadGateway,
		Code:    "node_unreachable",
		Message: "cannot connect to node " + members.DisplayName(n) + ": " + err.Error(),
		Hint: "check that it is running and that its peer port is open; if it has no open port, run this command " +
			"on it instead, with the address of a node that has one",
	}
}

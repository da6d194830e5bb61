package clusterapi

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/service/diagnosis"
	"granary/core/service/members"
)

// RemoveNode serves DELETE /v1/nodes/{node}.
func (h *Handler) RemoveNode(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	status := h.Cluster.Status()
	n, err := route.FindNode(status, r.HTTP.PathValue("node"))
	if err != nil {
		return route.EmptyResponse{}, err
	}
	return route.EmptyResponse{}, h.Delays.RunProtected(r, protectedNodeOperation("remove node %s", n), func() error {
		// RemoveEmptyMember checks this too, but the survey is valid only if it begins after the migration.
		for _, v := range []*layout.Version{status.Layout, status.Before} {
			if v != nil && v.IsStorageNode(n.ID) {
				return fmt.Errorf("node %s stores data in layout version %d: %w", n.ID.Short(), v.Number,
					membership.ErrHasData)
			}
		}
		// A replica that has dropped its references reports no missing blocks, although its successor may lack them.
		if status.Before != nil && !n.Lost && h.Cluster.Routing().WasStorageNode(n.ID) {
			return &route.Error{
				Status:  http.StatusConflict,
				Code:    "node_has_data",
				Message: fmt.Sprintf("node %s may hold blocks that the migration needs", members.DisplayName(n)),
				Hint:    "retry after the migration; if the node is permanently lost, use granary node remove --now",
			}
		}
		if err := h.checkBlocksHandedOver(r, n); err != nil {
			return err
		}
		return h.Cluster.Remover().RemoveEmptyMember(r.Ctx, n.ID)
	})
}

// checkBlocksHandedOver returns an error if a node without partitions may hold blocks that the cluster still needs.
func (h *Handler) checkBlocksHandedOver(r route.Request, n membership.NodeStatus) error {
	survey, err := h.Health.Survey(r.Ctx)
	if errors.Is(err, membership.ErrNoLayout) {
		return nil
	}
	if err != nil {
		return err
	}
	if !survey.DependsOnFormerReplica(n) {
		return nil
	}
	return &route.Error{
		Status:  http.StatusConflict,
		Code:    "node_has_data",
		Message: fmt.Sprintf("node %s may hold blocks that their new replicas still lack", members.DisplayName(n)),
		Hint: "keep it online, and follow granary status until the other nodes are online and have all blocks; " +
			"failed uploads count until they are collected (granary gc --now --yes), and lost objects until they are " +
			"deleted (granary lost list); if the node is permanently lost, use granary node remove --now",
	}
}

// RemoveNodeNow serves POST /v1/nodes/{node}/remove-now.
func (h *Handler) RemoveNodeNow(r route.Request, _ route.NoBody) (RemovalResult, error) {
	status := h.Cluster.Status()
	n, err := route.FindNode(status, r.HTTP.PathValue("node"))
	if err != nil {
		return RemovalResult{}, err
	}

	var removal membership.RemovalResult
	err = h.Delays.RunProtected(r, protectedNodeOperation("remove node %s with its copies", n), func() (err error) {
		removal, err = h.Cluster.Remover().RemoveNow(r.Ctx, n.ID)
		return err
	})
	if err != nil {
		return RemovalResult{}, err
	}

	out := RemovalResult{NotNotified: []string{}, Layout: removal.Layout}
	for _, other := range status.Nodes {
		if slices.Contains(removal.Unnotified, other.ID) {
			out.NotNotified = append(out.NotNotified, members.DisplayName(other))
		}
	}
	switch {
	case errors.Is(removal.Delay, membership.ErrMigrating):
		out.DelayReason = "a layout migration is in progress; the cluster applies the next layout automatically " +
			"when it finishes"
	case errors.Is(removal.Delay, membership.ErrUnsuitable):
		out.DelayReason = "the remaining nodes cannot hold the data: add a node (granary node invite) if none " +
			"has joined yet, then run granary layout apply"
	case removal.Delay != nil:
		out.DelayReason = "the cluster will retry: " + removal.Delay.Error()
	}
	return out, nil
}

// AcceptNodeLoss serves POST /v1/nodes/{node}/accept-loss.
func (h *Handler) AcceptNodeLoss(r route.Request, in AcceptLossRequest) (route.EmptyResponse, error) {
	n, err := route.FindNode(h.Cluster.Status(), r.HTTP.PathValue("node"))
	if err != nil {
		return route.EmptyResponse{}, err
	}
	if !in.Yes {
		e := route.BadRequest("data held only by node %s would be lost permanently, and recent writes, deletions and "+
			"revocations may be undone: confirmation is required", members.DisplayName(n))
		e.Hint = diagnosis.DescribeLossBenefit(h.Cluster.Status(), n.ID)
		return route.EmptyResponse{}, e
	}
	return route.EmptyResponse{}, h.Delays.RunProtected(r, protectedNodeOperation("accept the loss of node %s", n),
		func() error { return h.Cluster.MarkNodeLost(r.Ctx, n.ID) })
}

// protectedNodeOperation describes an operation on a node for RunProtected. text must contain a %s for the
// node's name.
func protectedNodeOperation(text string, n membership.NodeStatus) lockapi.Operation {
	return lockapi.Operation{Text: fmt.Sprintf(text, members.DisplayName(n)), Arguments: n.ID.String()}
}

// RemovalResult is the outcome of the immediate removal of a node that stored data.
type RemovalResult struct {
	// NotNotified names the nodes that could not be informed. They keep trusting the removed node until they
	// are back online.
	NotNotified []string `json:"not_notified"`
	Layout      uint64   `json:"layout_version"`
	// DelayReason explains why the layout has not yet reassigned the node's data. It is empty if it has.
	DelayReason string `json:"delay_reason,omitempty"`
}

// AcceptLossRequest is a request to mark a node as permanently lost.
type AcceptLossRequest struct {
	// Yes confirms that data held only by this node may be lost.
	Yes bool `json:"yes"`
}

package admin

import (
	"fmt"
	"net/http"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/rt"
	"granary/core/service/restart"
)

// StopCheckQuery selects the nodes to stop. Without a node or a zone, it selects the responding node.
type StopCheckQuery struct {
	Node string `query:"node" json:"-"` // node name, ID or ID prefix
	Zone string `query:"zone" json:"-"` // selects all nodes in this zone
}

// handleStopCheck reports whether a node, or all nodes of a zone, can stop now without failing requests. It
// defaults to the local node. If the check passes, a POST also reserves stop permits, which keep conflicting
// nodes from stopping.
func (h *Handler) handleStopCheck(r request, q StopCheckQuery) (StopCheck, error) {
	c := h.statusWithMissingBlocks(r.ctx)
	nodes, err := h.nodesToStop(c, q.Node, q.Zone)
	if err != nil {
		return StopCheck{}, err
	}
	out := h.checkStop(r, c, nodes)
	if !out.OKToStop || c.Layout == nil || h.Permits == nil {
		return out, nil
	}
	d, err := h.Permits.RequestStop(r.ctx, nodes, r.http.Method == http.MethodPost)
	return out.withPermitDecision(c, d), err
}

// restartNode restarts a node if both the local node and the target node consider it safe to stop.
func (h *Handler) restartNode(r request, _ NoBody) (StopCheck, error) {
	c := h.statusWithMissingBlocks(r.ctx)
	nodes, err := h.nodesToStop(c, r.http.PathValue("node"), "")
	if err != nil {
		return StopCheck{}, err
	}
	if h.Permits == nil {
		return StopCheck{}, errMissingComponent("cannot restart nodes")
	}
	out := h.checkStop(r, c, nodes)
	if !out.OKToStop {
		return out, nil
	}
	d, err := h.Permits.Restart(r.ctx, nodes[0])
	return out.withPermitDecision(c, d), err
}

// checkRestart has a node check that it would start again with its installed program and current configuration.
func (h *Handler) checkRestart(r request, _ NoBody) (EmptyResponse, error) {
	nodes, err := h.nodesToStop(h.Cluster.Status(), r.http.PathValue("node"), "")
	if err != nil {
		return EmptyResponse{}, err
	}
	if h.Permits == nil {
		return EmptyResponse{}, errMissingComponent("cannot restart nodes")
	}
	return EmptyResponse{}, h.Permits.CheckStart(r.ctx, nodes[0])
}

// nodesToStop returns the named node, the nodes of the named zone, or the local node if both are empty.
func (h *Handler) nodesToStop(c membership.Status, node, zone string) (nodes []rt.NodeID, err error) {
	switch {
	case len(c.ID) == 0:
		return nil, membership.ErrNoCluster
	case node != "" && zone != "":
		return nil, badRequest("specify either a node or a zone, not both")
	case node != "":
		n, err := h.findNode(c, node)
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
		return nil, &Error{Status: http.StatusNotFound, Code: "no_such_zone",
			Message: "no node is in zone " + zone, Hint: "see granary status"}
	}
	return nodes, nil
}

// checkStop reports whether the given nodes can stop safely, assuming that no other node stops.
func (h *Handler) checkStop(r request, c membership.Status, nodes []rt.NodeID) StopCheck {
	stopping := func(id rt.NodeID) bool { return slices.Contains(nodes, id) }
	out := StopCheck{Nodes: nodeNamesWhere(c, func(n membership.NodeStatus) bool { return stopping(n.ID) })}
	switch names := connectingNodes(h.ProcessInfo(r.ctx), c); {
	case len(names) > 0:
		out.Impact, out.Until = "it is not yet known which requests", "this node is connected to "+joinNames(names)
		return out
	case c.Layout == nil:
		out.OKToStop = true // no requests are served and no data is stored yet
		return out
	}
	effect := c.Needs.FailuresWithout(stopping)
	if out.OKToStop = effect.IsZero(); !out.OKToStop {
		out.Impact, out.Until = effect.Text(len(c.Needs.Partitions)), stopPrecondition(c, stopping)
		if c.Needs.QuorumFailuresWithout(stopping).IsZero() {
			out.Until, out.Remedy = relayPrecondition(c, stopping)
		}
	}
	return out
}

// withPermitDecision updates a successful check with the outcome of the request for stop permits, which keep
// other nodes from stopping at the same time. OKToStop becomes false if they were denied.
func (s StopCheck) withPermitDecision(c membership.Status, d restart.StopDecision) StopCheck {
	if s.OKToStop = d.Stops.IsZero(); s.OKToStop {
		return s
	}
	s.Impact, s.Until = d.Stops.Text(len(c.Needs.Partitions)), allConnected
	others := nodeNamesWhere(c, func(n membership.NodeStatus) bool { return slices.Contains(d.Others, n.ID) })
	if len(others) > 0 {
		s.Until = fmt.Sprintf("the stop permit of %s has ended, which happens on restart or after %.0f minutes",
			joinNames(others), restart.PermitTTL.Minutes())
	}
	return s
}

// stopPrecondition describes the condition under which the nodes could stop safely. It returns "" if they
// never can with the current layout.
func stopPrecondition(c membership.Status, stopping func(rt.NodeID) bool) string {
	if !outage.ForLayout(c.Layout).FailuresWithout(stopping).IsZero() {
		return ""
	}
	var list []string
	wait := func(names []string, one, more string) {
		if len(names) == 1 {
			list = append(list, names[0]+one)
		} else if len(names) > 1 {
			list = append(list, joinNames(names)+more)
		}
	}
	wait(nodeNamesWhere(c, func(n membership.NodeStatus) bool {
		return isStorageNode(n) && !n.Connected && !stopping(n.ID)
	}), " is online", " are online")
	wait(nodeNamesWhere(c, func(n membership.NodeStatus) bool {
		return isStorageNode(n) &&
			n.Synced < c.Layout.Number
	}), " has finished syncing", " have finished syncing")
	wait(nodeNamesWhere(c, func(n membership.NodeStatus) bool {
		return isStorageNode(n) && n.Disks.Full()
	}), " has free disk space", " have free disk space")
	wait(nodeNamesWhere(c, func(n membership.NodeStatus) bool {
		return isStorageNode(n) && n.Disks&membership.NoUsableDisk != 0
	}), " has a working disk", " have working disks")
	lacks := func(n outage.PartitionQuorums) bool { return len(n.Complete)+len(n.Partial) > 0 }
	if slices.ContainsFunc(c.Needs.Partitions, lacks) {
		list = append(list, "missing blocks are fetched")
	}
	if c.Change != nil {
		list = append(list, fmt.Sprintf("the migration to layout version %d has finished", c.Change.To))
	}
	if len(list) == 0 {
		return "the nodes that are marked lost are replaced"
	}
	return joinNames(list)
}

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

// stopCheck says whether a node, or all nodes of a zone, may stop now. Without a query it is about this node.
// By POST, they get permits with a yes.
func (h *Handler) stopCheck(r request, _ none) (StopCheck, error) {
	c, query := h.surveyed(r.ctx), r.http.URL.Query()
	nodes, err := h.toStop(c, query.Get("node"), query.Get("zone"))
	if err != nil {
		return StopCheck{}, err
	}
	out := h.mayStop(r, c, nodes)
	if !out.May || c.Layout == nil || h.Permits == nil {
		return out, nil
	}
	d, err := h.Permits.Ask(r.ctx, nodes, r.http.Method == http.MethodPost)
	return out.decided(c, d), err
}

// restartNode restarts a node if it may stop, as this node and that one see it.
func (h *Handler) restartNode(r request, _ none) (StopCheck, error) {
	c := h.surveyed(r.ctx)
	nodes, err := h.toStop(c, r.http.PathValue("node"), "")
	if err != nil {
		return StopCheck{}, err
	}
	if h.Permits == nil {
		return StopCheck{}, errAbsent("restarts no nodes")
	}
	out := h.mayStop(r, c, nodes)
	if !out.May {
		return out, nil
	}
	d, err := h.Permits.Restart(r.ctx, nodes[0])
	return out.decided(c, d), err
}

// toStop returns a node, or those of a zone, or without both this one.
func (h *Handler) toStop(c membership.Status, node, zone string) (nodes []rt.NodeID, err error) {
	switch {
	case len(c.ID) == 0:
		return nil, membership.ErrNoCluster
	case node != "" && zone != "":
		return nil, badRequest("a node and a zone: want one of them")
	case node != "":
		n, err := h.find(c, node)
		return []rt.NodeID{n.ID}, err
	case zone == "":
		return []rt.NodeID{h.Env.Self()}, nil
	}
	for _, n := range c.Nodes {
		if n.Zone == layout.ZoneOf(zone) && !n.Removed {
			nodes = append(nodes, n.ID)
		}
	}
	if len(nodes) == 0 {
		return nil, &Error{Status: http.StatusNotFound, Code: "no_such_zone",
			Message: "no node is in zone " + zone, Hint: "see granary status"}
	}
	return nodes, nil
}

// mayStop says whether nodes may stop, if no others do.
func (h *Handler) mayStop(r request, c membership.Status, nodes []rt.NodeID) StopCheck {
	lost := func(id rt.NodeID) bool { return slices.Contains(nodes, id) }
	out := StopCheck{Nodes: namesWhere(c, func(n membership.NodeStatus) bool { return lost(n.ID) })}
	switch names := connecting(h.Facts(r.ctx), c); {
	case len(names) > 0:
		out.Stops, out.Until = "it is not known yet what", "this node is connected with "+listNames(names)
		return out
	case c.Layout == nil:
		out.May = true // nothing is served, and nothing stored
		return out
	}
	effect := c.Needs.Without(lost)
	if out.May = effect.Nothing(); !out.May {
		out.Stops, out.Until = effect.Text(len(c.Needs.Parts)), until(c, lost)
	}
	return out
}

// decided returns a yes as it is after the decision about permits.
func (s StopCheck) decided(c membership.Status, d restart.Decision) StopCheck {
	if s.May = d.Stops.Nothing(); s.May {
		return s
	}
	s.Stops, s.Until = d.Stops.Text(len(c.Needs.Parts)), "all nodes are connected with each other"
	others := namesWhere(c, func(n membership.NodeStatus) bool { return slices.Contains(d.Others, n.ID) })
	if len(others) > 0 {
		s.Until = fmt.Sprintf("the permit of %s to stop has ended: with its restart, or after %.0f minutes",
			listNames(others), restart.PermitTime.Minutes())
	}
	return s
}

// until says when nodes may stop; empty if never with this layout.
func until(c membership.Status, lost func(rt.NodeID) bool) string {
	if !outage.Of(c.Layout).Without(lost).Nothing() {
		return ""
	}
	var list []string
	wait := func(names []string, one, more string) {
		if len(names) == 1 {
			list = append(list, names[0]+one)
		} else if len(names) > 1 {
			list = append(list, listNames(names)+more)
		}
	}
	wait(namesWhere(c, func(n membership.NodeStatus) bool {
		return stores(n) && !n.Connected && !lost(n.ID)
	}), " is up", " are up")
	wait(namesWhere(c, func(n membership.NodeStatus) bool { return stores(n) && n.Synced < c.Layout.Number }),
		" has all of its data", " have all of their data")
	wait(namesWhere(c, func(n membership.NodeStatus) bool {
		return stores(n) && n.Disks.Full()
	}), " has room on its disks", " have room on their disks")
	lacks := func(n outage.Needs) bool { return len(n.Whole)+len(n.Partial) > 0 }
	if slices.ContainsFunc(c.Needs.Parts, lacks) {
		list = append(list, "missing blocks are fetched")
	}
	if c.Change != nil {
		list = append(list, fmt.Sprintf("the migration to layout version %d has ended", c.Change.To))
	}
	if len(list) == 0 {
		return "the nodes that are marked lost are replaced"
	}
	return listNames(list)
}

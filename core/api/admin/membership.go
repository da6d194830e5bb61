package admin

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/service/health"
)

// nodeIDPrefixMin is the minimum length of a node ID prefix that is accepted in place of the full ID.
const nodeIDPrefixMin = 4

func (h *Handler) listNodes(r request, _ NoBody) ([]Node, error) {
	list := h.describeNodes(h.ProcessInfo(r.ctx), h.statusWithMissingBlocks(r.ctx))
	if list == nil {
		list = []Node{}
	}
	return list, nil
}

// DuplicateNameWarnings returns a warning for each name that several nodes share, ordered by name.
func DuplicateNameWarnings(nodes []Node) (warnings health.Warnings) {
	ids, offline := map[string][]string{}, map[string]string{}
	for _, n := range nodes {
		if n.Name != "" && !n.Removed {
			ids[n.Name] = append(ids[n.Name], fmt.Sprintf("%.8s", n.ID))
			if !n.Connected && !n.Connecting {
				offline[n.Name] = n.ID
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(ids)) {
		remedy := "give each a unique name under [node] in its granary.toml, and restart it"
		if id := offline[name]; id != "" {
			remedy = fmt.Sprintf("if the offline one has been replaced, run granary node remove %.8s once no layout "+
				"uses it; otherwise %s", id, remedy)
		}
		warnings.AddIf(len(ids[name]) > 1, "duplicate-name", name,
			"nodes %s share the name %s, so commands need their IDs: %s", joinNames(ids[name]), name, remedy)
	}
	return warnings
}

// findNode returns the node with the given ID, ID prefix or name. If several nodes match, removed nodes are
// ignored, so that their names can be reused.
func (h *Handler) findNode(c membership.Status, nameOrID string) (membership.NodeStatus, error) {
	var found []membership.NodeStatus
	for _, n := range c.Nodes {
		id := n.ID.String()
		isPrefix := len(nameOrID) >= nodeIDPrefixMin && strings.HasPrefix(id, strings.ToLower(nameOrID))
		if nameOrID == id || n.Member.Name == nameOrID || isPrefix {
			found = append(found, n)
		}
	}
	if len(found) > 1 {
		found = slices.DeleteFunc(found, func(n membership.NodeStatus) bool { return n.Removed })
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return membership.NodeStatus{}, &Error{Status: http.StatusNotFound, Code: "no_such_node",
			Message: "no node has the ID or name " + nameOrID, Hint: "see granary status"}
	}
	return membership.NodeStatus{}, &Error{Status: http.StatusConflict, Code: "ambiguous_node",
		Message: "more than one node matches " + nameOrID,
		Hint:    "use the node's ID, or a longer prefix of it: see granary status"}
}

func (h *Handler) removeNode(r request, _ NoBody) (EmptyResponse, error) {
	n, err := h.findNode(h.Cluster.Status(), r.http.PathValue("node"))
	if err != nil {
		return EmptyResponse{}, err
	}
	return EmptyResponse{}, h.runProtected(r, protectedNodeOperation("remove node %s", n),
		func() error { return h.Cluster.RemoveEmptyMember(r.ctx, n.ID) })
}

func (h *Handler) removeNodeNow(r request, _ NoBody) (RemovalResult, error) {
	status := h.Cluster.Status()
	n, err := h.findNode(status, r.http.PathValue("node"))
	if err != nil {
		return RemovalResult{}, err
	}
	var removal membership.RemovalResult
	err = h.runProtected(r, protectedNodeOperation("remove node %s with its copies", n), func() (err error) {
		removal, err = h.Cluster.RemoveNow(r.ctx, n.ID)
		return err
	})
	if err != nil {
		return RemovalResult{}, err
	}
	out := RemovalResult{NotNotified: []string{}, Layout: removal.Layout}
	for _, other := range status.Nodes {
		if slices.Contains(removal.Unnotified, other.ID) {
			out.NotNotified = append(out.NotNotified, displayName(other))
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

func (h *Handler) acceptNodeLoss(r request, in AcceptLossRequest) (EmptyResponse, error) {
	n, err := h.findNode(h.Cluster.Status(), r.http.PathValue("node"))
	if err != nil {
		return EmptyResponse{}, err
	}
	if !in.Yes {
		e := badRequest("data held only by node %s would be lost permanently, and recent writes, deletions and "+
			"revocations may be undone: confirmation is required", displayName(n))
		e.Hint = "losing one node of three does not require this: run granary layout remove, then granary " +
			"layout apply"
		return EmptyResponse{}, e
	}
	return EmptyResponse{}, h.runProtected(r, protectedNodeOperation("accept the loss of node %s", n),
		func() error { return h.Cluster.MarkNodeLost(r.ctx, n.ID) })
}

func (h *Handler) inviteNode(r request, _ NoBody) (JoinToken, error) {
	if h.ProcessInfo(r.ctx).Dev {
		return JoinToken{}, errDevStore()
	}
	var t membership.JoinToken
	err := h.runProtected(r, protectedOperation{text: "invite a machine"}, func() (err error) {
		t, err = h.Cluster.NewJoinToken(r.ctx)
		return err
	})
	if err != nil {
		return JoinToken{}, err
	}
	return JoinToken{Token: t.String(), Address: t.Addr, Expires: h.Env.Wall().Add(membership.TokenTTL)}, nil
}

// zoneNameMax is the maximum length of a zone name, in bytes.
const zoneNameMax = 64

// checkZone checks that a zone name is a short line of UTF-8 without control characters or surrounding
// whitespace.
func checkZone(zone string) error {
	if len(zone) > zoneNameMax || !utf8.ValidString(zone) || strings.TrimSpace(zone) != zone ||
		strings.ContainsFunc(zone, unicode.IsControl) {
		return badRequest("zone %.80q: want at most %d bytes of text, without control characters or surrounding "+
			"whitespace", zone, zoneNameMax)
	}
	return nil
}

// initialRole returns the zone and capacity with which this node creates or joins a cluster. Values missing
// from the request come from the configuration.
func (h *Handler) initialRole(r request, o InitialRole) (layout.Role, error) {
	f := h.ProcessInfo(r.ctx)
	switch {
	case f.Dev:
		return layout.Role{}, errDevStore()
	case o.Gateway && o.Capacity > 0:
		return layout.Role{}, badRequest("a gateway node cannot have a capacity")
	}
	o.Zone = cmp.Or(o.Zone, f.Zone)
	if o.Zone == "" {
		e := badRequest("no zone specified")
		e.Hint = "set this node's failure domain with --zone ZONE, or with node.zone in the configuration"
		return layout.Role{}, e
	}
	if err := checkZone(o.Zone); err != nil {
		return layout.Role{}, err
	}
	if !o.Gateway && o.Capacity == 0 {
		if o.Capacity = f.Capacity; o.Capacity == 0 {
			e := badRequest("no capacity specified, and the disk size is unknown: %s", f.DiskError)
			e.Hint = "set this node's capacity with --capacity 500G, or with node.capacity in the configuration"
			return layout.Role{}, e
		}
	}
	role := layout.Role{Node: h.Env.Self(), Zone: layout.NormalizeZoneName(o.Zone), Capacity: o.Capacity}
	return role, checkInitialCapacity(role, f, o.Confirm)
}

func (h *Handler) initCluster(r request, in InitRequest) (Status, error) {
	role, err := h.initialRole(r, in.InitialRole)
	if err != nil {
		return Status{}, err
	}
	defaults := layout.DefaultParams()
	params := layout.Params{Replicas: cmp.Or(in.Replicas, defaults.Replicas), MinZones: in.MinZones,
		MinRegions: in.MinRegions, Partitions: cmp.Or(in.Partitions, defaults.Partitions),
		Tolerance: in.Tolerance}
	if in.Code != "" {
		var replicas *int
		if in.Replicas != 0 {
			replicas = &in.Replicas
		}
		if params, err = withCode(params, &in.Code, replicas); err != nil {
			return Status{}, err
		}
	}
	if err := checkInitialCode(params, in.Confirm); err != nil {
		return Status{}, err
	}
	if err := h.Cluster.Bootstrap(r.ctx, params, role); err != nil {
		return Status{}, err
	}
	h.Env.Info("cluster created", "replicas", params.Replicas, "zone", role.Zone)
	return h.finishJoin(r)
}

// finishJoin calls OnJoin after the node has created or joined a cluster, and returns the new status.
func (h *Handler) finishJoin(r request) (Status, error) {
	if h.OnJoin != nil {
		if err := h.OnJoin(); err != nil {
			return Status{}, fmt.Errorf("the node has joined the cluster, but its settings could not be saved: %w", err)
		}
	}
	return h.getStatus(r, StatusQuery{})
}

func (h *Handler) joinCluster(r request, in JoinRequest) (Status, error) {
	role, err := h.initialRole(r, in.InitialRole)
	if err != nil {
		return Status{}, err
	}
	token, err := membership.ParseToken(in.Token)
	if err != nil {
		return Status{}, err
	}
	if err := h.Cluster.JoinWith(r.ctx, token, role); err != nil {
		return Status{}, err
	}
	h.Env.Info("joined a cluster", "through", token.Addr, "zone", role.Zone)
	s, err := h.finishJoin(r)
	if err == nil {
		s.PortCheck = h.checkOwnPort(r, token.Node)
	}
	return s, err
}

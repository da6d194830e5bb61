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
)

// prefixMin is the least length of a prefix of a node id that identifies a node.
const prefixMin = 4

func (h *Handler) listNodes(r request, _ none) ([]Node, error) {
	list := h.nodes(h.Facts(r.ctx), h.Cluster.Status())
	if list == nil {
		list = []Node{}
	}
	return list, nil
}

// SharedNames returns a warning for each name that several members have, in the order of names.
func SharedNames(nodes []Node) (warnings []string) {
	ids := map[string][]string{}
	for _, n := range nodes {
		if n.Name != "" && !n.Removed {
			ids[n.Name] = append(ids[n.Name], fmt.Sprintf("%.8s", n.ID))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(ids)) {
		if len(ids[name]) > 1 {
			warnings = append(warnings, fmt.Sprintf("nodes %s share the name %s, so commands need their "+
				"ids: give each its own name under [node] in its granary.toml, and restart it",
				listNames(ids[name]), name))
		}
	}
	return warnings
}

// find returns the member with an id, a prefix of an id, or a name. Members that were removed leave their
// names to others.
func (h *Handler) find(c membership.Status, what string) (membership.NodeStatus, error) {
	var found []membership.NodeStatus
	for _, n := range c.Nodes {
		id := n.ID.String()
		begins := len(what) >= prefixMin && strings.HasPrefix(id, strings.ToLower(what))
		if what == id || n.Member.Name == what || begins {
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
			Message: "no node has the id or name " + what, Hint: "see granary status"}
	}
	return membership.NodeStatus{}, &Error{Status: http.StatusConflict, Code: "ambiguous_node",
		Message: "more than one node is called " + what, Hint: "use more of its id: see granary status"}
}

func (h *Handler) removeNode(r request, _ none) (Done, error) {
	n, err := h.find(h.Cluster.Status(), r.http.PathValue("node"))
	if err != nil {
		return Done{}, err
	}
	return Done{}, h.protect(r, nodeOperation("remove node %s", n),
		func() error { return h.Cluster.Remove(r.ctx, n.ID) })
}

func (h *Handler) removeNow(r request, _ none) (Removal, error) {
	status := h.Cluster.Status()
	n, err := h.find(status, r.http.PathValue("node"))
	if err != nil {
		return Removal{}, err
	}
	var removal membership.Removal
	err = h.protect(r, nodeOperation("remove node %s with its copies", n), func() (err error) {
		removal, err = h.Cluster.RemoveNow(r.ctx, n.ID)
		return err
	})
	if err != nil {
		return Removal{}, err
	}
	out := Removal{Unheard: []string{}, Layout: removal.Layout}
	for _, other := range status.Nodes {
		if slices.Contains(removal.Unheard, other.ID) {
			out.Unheard = append(out.Unheard, nameOf(other))
		}
	}
	switch {
	case errors.Is(removal.Delay, membership.ErrUnsettled):
		out.Waits = "a migration is going on; the cluster makes the next layout itself when it has ended"
	case errors.Is(removal.Delay, membership.ErrUnsuitable):
		out.Waits = "the other nodes of the layout cannot hold it: let another join (granary node invite) " +
			"unless one has, then granary layout apply"
	case removal.Delay != nil:
		out.Waits = "the cluster tries again: " + removal.Delay.Error()
	}
	return out, nil
}

func (h *Handler) acceptLoss(r request, in AcceptLoss) (Done, error) {
	n, err := h.find(h.Cluster.Status(), r.http.PathValue("node"))
	if err != nil {
		return Done{}, err
	}
	if !in.Yes {
		e := badRequest("what node %s alone holds would be lost, for good: say yes to that", nameOf(n))
		e.Hint = "one node of three that is gone needs no such word: granary layout remove, then layout apply"
		return Done{}, e
	}
	return Done{}, h.protect(r, nodeOperation("accept the loss of node %s", n),
		func() error { return h.Cluster.AcceptLoss(r.ctx, n.ID) })
}

func (h *Handler) invite(r request, _ none) (JoinToken, error) {
	if h.Facts(r.ctx).Dev {
		return JoinToken{}, errDev()
	}
	var t membership.Token
	err := h.protect(r, operation{text: "invite a machine"}, func() (err error) {
		t, err = h.Cluster.NewToken(r.ctx)
		return err
	})
	if err != nil {
		return JoinToken{}, err
	}
	return JoinToken{Token: t.String(), Address: t.Addr, Expires: h.Env.Wall().Add(membership.TokenTTL)}, nil
}

// zoneMax bounds a zone's name, in bytes.
const zoneMax = 64

// checkZone accepts one short line of text, without control characters or space around it.
func checkZone(zone string) error {
	if len(zone) > zoneMax || !utf8.ValidString(zone) || strings.TrimSpace(zone) != zone ||
		strings.ContainsFunc(zone, unicode.IsControl) {
		return badRequest("zone %.80q: want at most %d bytes of text, without space around it or control "+
			"characters", zone, zoneMax)
	}
	return nil
}

// role returns the role of this node, as requested or configured.
func (h *Handler) role(r request, o Offer) (layout.Role, error) {
	f := h.Facts(r.ctx)
	switch {
	case f.Dev:
		return layout.Role{}, errDev()
	case o.Gateway && o.Capacity > 0:
		return layout.Role{}, badRequest("a gateway has no capacity")
	}
	if o.Zone == "" {
		o.Zone = f.Zone
	}
	if o.Zone == "" {
		e := badRequest("no zone given")
		e.Hint = "name the failure domain of this node: --zone ZONE, or node.zone in the " +
			"configuration"
		return layout.Role{}, e
	}
	if err := checkZone(o.Zone); err != nil {
		return layout.Role{}, err
	}
	if !o.Gateway && o.Capacity == 0 {
		if o.Capacity = f.Capacity; o.Capacity == 0 {
			e := badRequest("no capacity given, and the disk's is not known: %s", f.DiskError)
			e.Hint = "say what the node offers: --capacity 500G, or node.capacity in the configuration"
			return layout.Role{}, e
		}
	}
	return layout.Role{Node: h.Env.Self(), Zone: layout.ZoneOf(o.Zone), Capacity: o.Capacity}, nil
}

func (h *Handler) init(r request, in Init) (Status, error) {
	role, err := h.role(r, in.Offer)
	if err != nil {
		return Status{}, err
	}
	usual := layout.DefaultParams()
	params := layout.Params{Replicas: cmp.Or(in.Replicas, usual.Replicas), MinZones: in.MinZones,
		MinRegions: in.MinRegions, Partitions: cmp.Or(in.Partitions, usual.Partitions),
		Tolerance: in.Tolerance}
	if err := h.Cluster.Found(r.ctx, params, role); err != nil {
		return Status{}, err
	}
	h.Env.Info("cluster founded", "replicas", params.Replicas, "zone", role.Zone)
	return h.member(r)
}

// member answers when this node has become a member.
func (h *Handler) member(r request) (Status, error) {
	if h.Joined != nil {
		if err := h.Joined(); err != nil {
			return Status{}, fmt.Errorf("the node is a member now, but forgets its settings: %w", err)
		}
	}
	return h.status(r, none{})
}

func (h *Handler) join(r request, in Join) (Status, error) {
	role, err := h.role(r, in.Offer)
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
	return h.member(r)
}

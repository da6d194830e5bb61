package members

import (
	"net/http"
	"slices"
	"strings"

	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/rt"
)

// IsStorageNode reports whether a node is assigned partitions and is neither lost nor removed.
func IsStorageNode(n membership.NodeStatus) bool { return n.Partitions > 0 && !n.Lost && !n.Removed }

// NamesWhere returns the display names of the nodes that match.
func NamesWhere(c membership.Status, match func(membership.NodeStatus) bool) (names []string) {
	for _, n := range c.Nodes {
		if match(n) {
			names = append(names, DisplayName(n))
		}
	}
	return names
}

// Namer returns a function that maps a node ID to its display name.
func Namer(c membership.Status) func(rt.NodeID) string {
	return func(id rt.NodeID) string {
		for _, n := range c.Nodes {
			if n.ID == id {
				return DisplayName(n)
			}
		}
		return id.Short()
	}
}

// Name returns the name of the node with the given ID, or "" if it has none.
func Name(c membership.Status, id rt.NodeID) string {
	for _, n := range c.Nodes {
		if n.ID == id {
			return n.Member.Name
		}
	}
	return ""
}

// nodeIDPrefixMin is the minimum length of a node ID prefix that is accepted in place of the full ID.
const nodeIDPrefixMin = 4

// QualifiedName returns the name of a node with its short ID, which tells it from others of that name.
func QualifiedName(n membership.NodeStatus) string { return n.Member.Name + "-" + n.ID.Short() }

// Find returns the node with the given ID, ID prefix, name or qualified name. If several nodes match, removed nodes are
// ignored, so that their names can be reused.
func Find(c membership.Status, nameOrID string) (membership.NodeStatus, error) {
	var found []membership.NodeStatus
	for _, n := range c.Nodes {
		id := n.ID.String()
		isPrefix := len(nameOrID) >= nodeIDPrefixMin && strings.HasPrefix(id, strings.ToLower(nameOrID))
		if n.Member.Name == nameOrID || QualifiedName(n) == nameOrID || nameOrID == id || isPrefix {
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
		return membership.NodeStatus{}, &route.Error{
			Status:  http.StatusNotFound,
			Code:    "no_such_node",
			Message: "no node has the ID or name " + nameOrID,
			Hint:    "see granary status",
		}
	}

	return membership.NodeStatus{}, &route.Error{
		Status:  http.StatusConflict,
		Code:    "ambiguous_node",
		Message: "more than one node matches " + nameOrID,
		Hint:    "use the node's ID, or a longer prefix of it: see granary status",
	}
}

// DisplayName returns the name of a node, or its short ID if it has none.
func DisplayName(n membership.NodeStatus) string {
	if n.Member.Name != "" {
		return n.Member.Name
	}
	return n.ID.Short()
}

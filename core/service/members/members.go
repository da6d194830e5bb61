package members

import (
	"cmp"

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
	return func(id rt.NodeID) string { return cmp.Or(Name(c, id), id.Short()) }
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

// QualifiedName returns the name of a node with its short ID, which tells it from others of that name.
func QualifiedName(n membership.NodeStatus) string { return n.Member.Name + "-" + n.ID.Short() }

// DisplayName returns the name of a node, or its short ID if it has none.
func DisplayName(n membership.NodeStatus) string { return cmp.Or(n.Member.Name, n.ID.Short()) }

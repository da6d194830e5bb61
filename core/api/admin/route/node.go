package route

import (
	"net/http"
	"slices"
	"strings"

	"granary/core/cluster/membership"
	"granary/core/service/members"
)

// nodeIDPrefixMin is the minimum length of a node ID prefix that is accepted in place of the full ID.
const nodeIDPrefixMin = 4

// FindNode returns the node with the given ID, ID prefix, name or qualified name. If several nodes match, removed
// nodes are ignored, so that their names can be reused.
func FindNode(c membership.Status, nameOrID string) (membership.NodeStatus, error) {
	var found []membership.NodeStatus
	for _, n := range c.Nodes {
		id := n.ID.String()
		isPrefix := len(nameOrID) >= nodeIDPrefixMin && strings.HasPrefix(id, strings.ToLower(nameOrID))
		if n.Member.Name == nameOrID || members.QualifiedName(n) == nameOrID || nameOrID == id || isPrefix {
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
		return membership.NodeStatus{}, NoSuchNode("no node has the ID or name "+nameOrID, "see granary status")
	}

	return membership.NodeStatus{}, &Error{
		Status:  http.StatusConflict,
		Code:    "ambiguous_node",
		Message: "more than one node matches " + nameOrID,
		Hint:    "use the node's ID, or a longer prefix of it: see granary status",
	}
}

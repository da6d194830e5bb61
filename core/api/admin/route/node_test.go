package route

import (
	"testing"

	"granary/core/cluster/membership"
	"granary/core/rt"
)

// TestSharedName checks that a name of two nodes is refused, unless one of them was removed.
func TestSharedName(t *testing.T) {
	same := membership.MemberInfo{Name: "same"}
	c := membership.Status{Nodes: []membership.NodeStatus{{Member: same}, {ID: rt.NodeID{2}, Member: same}}}
	if _, err := FindNode(c, "same"); err == nil || ToError(err).Code != "ambiguous_node" {
		t.Errorf("got %v, want ambiguous_node", err)
	}
	c.Nodes[0].Removed = true
	if n, err := FindNode(c, "same"); err != nil || n.ID != c.Nodes[1].ID {
		t.Errorf("got %v, %v, want the node that was not removed", n.ID, err)
	}
}

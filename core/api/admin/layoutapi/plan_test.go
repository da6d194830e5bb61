package layoutapi

import (
	"testing"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
)

// TestMeasuredBandwidth checks that the observed send rates are used as the peers' bandwidths, and the
// highest rate as the local node's.
func TestMeasuredBandwidth(t *testing.T) {
	status := twoNodes()
	for i, n := range status.Nodes {
		if n.ID != self {
			status.Nodes[i].Bandwidth = 7e6
		}
	}
	in := plannerInput(self, status)
	if in.Bandwidth[other] != 7e6 || in.Bandwidth[self] != 7e6 {
		t.Errorf("speeds %v", in.Bandwidth)
	}
}

// TestUniqueNodeNames checks that unnamed nodes and nodes with the same name can be distinguished.
func TestUniqueNodeNames(t *testing.T) {
	status := twoNodes()
	status.Nodes[1].Member.Name = "here"
	names := uniqueNodeNames(status)
	if names[self] != "here-"+self.Short() || names[other] != "here-"+other.Short() {
		t.Errorf("names %q", names)
	}
	status.Nodes[1].Member.Name = ""
	if names := uniqueNodeNames(status); names[self] != "here" || names[other] != "" {
		t.Errorf("names %q", names)
	}
}

func TestNewErasureCodeReducesRedundancy(t *testing.T) {
	plain, coded := &layout.Version{Params: layout.DefaultParams()}, &layout.Version{Params: layout.DefaultParams()}
	coded.Params.Data = 2
	if preservesRedundancy(plain, coded) || !preservesRedundancy(coded, plain) || !preservesRedundancy(coded, coded) {
		t.Error("only a new code must wait for the object lock delay")
	}
}

var self, other = rt.NodeID{1}, rt.NodeID{2}

func twoNodes() membership.Status {
	return membership.Status{Nodes: []membership.NodeStatus{
		{ID: self, Member: membership.MemberInfo{Name: "here"}, Connected: true},
		{ID: other, Member: membership.MemberInfo{Name: "there"}, Connected: true},
	}}
}

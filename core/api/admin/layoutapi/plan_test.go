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

// Fewer replicas lower the minimums that they could not satisfy, but never one that the request sets. The minimum of
// zones becomes "as many as possible", so that the replicas are spread again when the cluster grows.
func TestMinimumsFollowReplicas(t *testing.T) {
	for _, tc := range []struct {
		request        StageParamsRequest
		zones, regions int
	}{
		{StageParamsRequest{Replicas: new(5)}, 4, 2},
		{StageParamsRequest{Replicas: new(2)}, 0, 2},
		{StageParamsRequest{Replicas: new(1)}, 0, 1},
		{StageParamsRequest{Code: new("2+1")}, 0, 2},
		{StageParamsRequest{Replicas: new(2), MinZones: new(3)}, 3, 2},
	} {
		got, err := tc.request.ApplyTo(layout.Params{Replicas: 4, MinZones: 4, MinRegions: 2})
		if err != nil || got.MinZones != tc.zones || got.MinRegions != tc.regions {
			t.Errorf("got %+v, %v, want %d zones and %d regions", got, err, tc.zones, tc.regions)
		}
	}
}

package migration

import (
	"slices"
	"testing"

	"granary/core/layout"
	"granary/core/rt"
)

// routingAfterLoss returns the state in which the given nodes are lost, and the others have transferred their registers
// and are in sync with version 2.
func routingAfterLoss(l Layouts, lost ...int) *RoutingState {
	return NewRoutingState(l, func(id rt.NodeID) NodeProgress {
		if slices.Contains(lost, int(id[0])) {
			return NodeProgress{Generation: 1, Since: 1, Synced: 1, Lost: true}
		}
		return NodeProgress{Generation: 1, Since: 1, Synced: 2, RegistersTransferred: 2}
	}, nil)
}

// assignZones returns a first layout in which node i is in the zone with the letter zones[i].
func assignZones(t *testing.T, zones string, params layout.Params) *layout.Version {
	var roles []layout.Role
	for i, zone := range zones {
		roles = append(roles, layout.Role{Node: modelNodeID(i), Zone: layout.ZoneName(zone), Capacity: 1 << 30})
	}
	v, err := layout.Assign(roles, params, nil)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// The previous layout is retired only after read fences, so a survivor must raise its fence even without a vote.
func TestSurvivorWithoutVoteFencesPreviousLayout(t *testing.T) {
	for _, c := range []struct {
		name, zones string
		lost        []int
	}{
		{name: "its zone has lost its vote", zones: "aacadb", lost: []int{0, 1, 2, 4}},
		{name: "all previous nodes are lost", zones: "abc", lost: []int{0, 1, 2}},
	} {
		before := assignZones(t, c.zones, layout.Params{Replicas: 3, Partitions: 4})
		after := modelLayout{3, 3, 1}.assign(t, before)
		r := routingAfterLoss(Layouts{Layout: after, Before: before, Stable: 1}, c.lost...)
		if step := r.FenceableStep(modelNodeID(3), nil, nil); step != layout.LastStep {
			t.Errorf("%s: the survivor fences step %d, want all", c.name, step)
		}
	}
}

// With a 2+1 code, one surviving replica cannot restore a block without the fragment of a former replica.
func TestFormerReplicaKeepsLastFragments(t *testing.T) {
	l := Layouts{Layout: assignZones(t, "abc", layout.Params{Replicas: 3, Data: 2, Partitions: 4}), Stable: 1}
	for _, lost := range [][]int{{0}, {0, 1}} {
		_, partitions := routingAfterLoss(l, lost...).DroppableRanges(modelNodeID(3))
		if (partitions == 0) != (len(lost) == 2) {
			t.Errorf("after the loss of %d replicas, %d partitions may be dropped", len(lost), partitions)
		}
	}
}

package plan

import (
	"testing"

	"granary/core/layout"
	"granary/core/rt"
)

// Three nodes of 1 TB get three more of 12 TB, which receive 12/13 of what the cluster can hold.
func TestUnmeasuredMovesFitThePreviousLayout(t *testing.T) {
	var roles []layout.Role
	for i, capacity := range []uint64{1e12, 1e12, 1e12, 12e12, 12e12, 12e12} {
		zone := layout.ZoneName("abc"[i%3 : i%3+1])
		roles = append(roles, layout.Role{Node: rt.NodeID{byte(i + 1)}, Zone: zone, Capacity: capacity})
	}
	params := layout.DefaultParams()
	previous, err := layout.Assign(roles[:3], params, nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		r, err := BuildReport(ReportInput{Roles: roles, Params: params, Previous: previous})
		if err != nil {
			t.Fatal(err)
		}
		if moved := r.Migration.Bytes; moved < 2.7e12 || moved > 3e12 {
			t.Errorf("with %d partitions, %d bytes move, want 2.7 to 3 TB", params.Partitions, moved)
		}
		params.Partitions *= 2
	}
}

package layout

import (
	"fmt"
	"testing"
)

// TestFitFollowsEveryPath lets a cluster with three replicas in three regions take every path of eight steps among one
// to four nodes.
func TestFitFollowsEveryPath(t *testing.T) {
	var roles []Role
	for i := range 4 {
		name := fmt.Sprintf("region%d/zone", i)
		roles = append(roles, Role{Node: NodeIDFromName(name), Zone: ZoneName(name), Capacity: 1 << 30})
	}
	chosen := Params{Replicas: 3, MinRegions: 3, Partitions: 4}

	var walk func(p Params, path []int)
	walk = func(p Params, path []int) {
		nodes := path[len(path)-1]
		if _, err := Assign(roles[:nodes], p, nil); err != nil {
			t.Fatalf("%v: %+v: %v", path, p, err)
		}
		if (nodes >= 3 && p != chosen) || (nodes < 3 && p.WantedReplicas != 3) {
			t.Fatalf("%v: got %+v", path, p)
		}
		if len(path) > 8 {
			return
		}
		if nodes > 1 {
			walk(p.FitTo(roles[:nodes-1]), append(path, nodes-1))
		}
		if nodes < 4 {
			staged := StagedChanges{}.WithParams(1, p)
			for _, r := range roles[:nodes+1] {
				staged = staged.WithRole(1, r)
			}
			_, next := staged.DesiredRoles(nil)
			if nodes == 1 && next.Replicas != 1 {
				t.Fatalf("%v: a second node has led to %+v", path, next)
			}
			walk(next, append(path, nodes+1))
		}
	}
	walk(chosen, []int{3})
}

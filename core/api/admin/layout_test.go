package admin_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/core/api/admin/layoutapi"
)

// TestStagedRoles checks how changes of roles are staged, reported and reverted.
func TestStagedRoles(t *testing.T) {
	w := newCluster(t)
	id := w.Machines[1].ID.String()
	role := func(zone string, capacity uint64, tags ...string) *layoutapi.Role {
		return &layoutapi.Role{Node: id, Name: "there", Zone: zone, Capacity: capacity, Tags: tags, Partitions: 8}
	}
	for _, c := range []struct {
		operation, body string
		want            *layoutapi.Role
	}{
		{operation: "assign", body: `{"node":"there","capacity_bytes":5,"tags":["ssd"]}`, want: role("lyon", 5, "ssd")},
		{operation: "assign", body: `{"node":"` + id[:5] + `","gateway":true,"zone":"x"}`, want: role("x", 0)},
		{operation: "remove", body: `{"node":"there"}`},
	} {
		var l layoutapi.Layout
		w.must("POST", "/v1/layout/"+c.operation, c.body, &l)
		want := []layoutapi.RoleChange{{Node: id, Name: "there", From: role("lyon", 99e9), To: c.want}}
		if d := cmp.Diff(want, l.Staged); d != "" {
			t.Errorf("%s (-want +got):\n%s", c.body, d)
		}
	}
	var l layoutapi.Layout
	w.must("POST", "/v1/layout/revert", "", &l)
	if len(l.Staged) > 0 {
		t.Errorf("staged after reverting: %+v", l.Staged)
	}
}

// TestStagedParams checks that the live and staged layout parameters are reported separately.
func TestStagedParams(t *testing.T) {
	w := newCluster(t)
	var l layoutapi.Layout
	w.must("POST", "/v1/layout/params", `{"min_zones":1,"tolerance":100}`, &l)
	before := layoutapi.Params{Replicas: 2, Partitions: 8}
	after := layoutapi.Params{Replicas: 2, MinZones: 1, Partitions: 8, Tolerance: 100}
	if l.Version != 1 || l.Params != before || l.StagedParams == nil || *l.StagedParams != after {
		t.Errorf("got %+v, staged %+v", l, l.StagedParams)
	}
}

// TestApply checks that no version is created without staged changes, that a new version derives from them and
// appears in the history, and that the roles of an earlier version can be staged again.
func TestApply(t *testing.T) {
	const oldCapacity, newCapacity = 99e9, 198e9
	w := newCluster(t)

	// Nothing is staged.
	var unchanged layoutapi.ApplyResult
	w.must("POST", "/v1/layout/apply", "", &unchanged)
	if want := (layoutapi.ApplyResult{Version: 1, Unchanged: true}); unchanged != want {
		t.Errorf("with nothing staged: got %+v, want %+v", unchanged, want)
	}
	if number := w.layout().Number; number != 1 {
		t.Errorf("with nothing staged, the cluster adopted version %d", number)
	}

	// Both nodes get a new capacity.
	var applied layoutapi.ApplyResult
	w.stageCapacity(newCapacity).must("POST", "/v1/layout/apply", `{"version":2}`, &applied)
	if want := (layoutapi.ApplyResult{Version: 2}); applied != want {
		t.Errorf("with a staged change: got %+v, want %+v", applied, want)
	}
	adopted := w.layout()
	if adopted.Number != 2 || adopted.Roles[0].Capacity != newCapacity {
		t.Errorf("adopted %+v, want version 2 with the new capacity", adopted)
	}

	var history []layoutapi.LayoutHistoryEntry
	text := w.must("GET", "/v1/layout/history", "", &history)
	expect := func(property string, holds bool) {
		t.Helper()
		if !holds {
			t.Errorf("the history does not show that %s: %s", property, text)
		}
	}
	first := history[0]
	expect("the first version is retired", !first.Live)
	expect("the first version placed every replica", first.Moves == 16)
	second := history[1]
	expect("the second version is live", second.Live)
	expect("it is the adopted one", second.Version == 2 && second.Hash == adopted.Hash().String())
	expect("it was created just now", w.endsIn(second.Created, 0))
	expect("it kept the parameters", second.Params == layoutapi.Params{Replicas: 2, Partitions: 8})
	expect("its usable capacity grew", second.Usable == newCapacity)
	if len(second.Changes) != 2 {
		t.Fatalf("the second version has %d changes, want one for each node: %s", len(second.Changes), text)
	}
	expect("a change names its node", second.Changes[0].Name != "")
	expect("a change has the new capacity", second.Changes[0].To.Capacity == newCapacity)

	var reverted layoutapi.Layout
	w.must("POST", "/v1/layout/revert", `{"to":1}`, &reverted)
	if len(reverted.Staged) != 2 || reverted.Staged[0].To.Capacity != oldCapacity {
		t.Errorf("staged after reverting to version 1: %+v", reverted.Staged)
	}
}

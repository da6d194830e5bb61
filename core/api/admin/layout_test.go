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
	w := newCluster(t)
	var applied layoutapi.ApplyResult
	w.must("POST", "/v1/layout/apply", "", &applied)
	if applied != (layoutapi.ApplyResult{Version: 1, Unchanged: true}) || w.layout().Number != 1 {
		t.Errorf("with nothing staged: %+v", applied)
	}
	applied = layoutapi.ApplyResult{}
	w.stageCapacity(198e9).must("POST", "/v1/layout/apply", `{"version":2}`, &applied)
	v := w.layout()
	if applied != (layoutapi.ApplyResult{Version: 2}) || v.Number != 2 || v.Roles[0].Capacity != 198e9 {
		t.Errorf("%+v, adopted %+v", applied, v)
	}

	var history []layoutapi.LayoutHistoryEntry
	text := w.must("GET", "/v1/layout/history", "", &history)
	first, last := history[0], history[1]
	if first.Live || first.Moves != 16 || !last.Live || last.Version != 2 || last.Hash != v.Hash().String() ||
		!w.endsIn(last.Created, 0) || last.Params != (layoutapi.Params{Replicas: 2, Partitions: 8}) ||
		last.Usable != 198e9 || len(last.Changes) != 2 || last.Changes[0].Name == "" ||
		last.Changes[0].To.Capacity != 198e9 {
		t.Errorf("history %s", text)
	}

	var l layoutapi.Layout
	w.must("POST", "/v1/layout/revert", `{"to":1}`, &l)
	if len(l.Staged) != 2 || l.Staged[0].To.Capacity != 99e9 {
		t.Errorf("staged after reverting to version 1: %+v", l.Staged)
	}
}

package admin

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/api/admin/layoutapi"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
)

func TestLayout(t *testing.T) {
	w := newWorld()
	role := layout.Role{Node: other, Zone: "lyon", Capacity: 5}
	w.cluster.status.Pending = []layout.RoleChange{{Node: other, From: nil, To: &role}}
	var l layoutapi.Layout
	w.must(t, "GET", "/v1/layout", "", &l)
	want := []layoutapi.RoleChange{{Node: other.String(), Name: "there",
		To: &layoutapi.Role{Node: other.String(), Name: "there", Zone: "lyon", Capacity: 5}}}
	if d := cmp.Diff(want, l.Staged); d != "" {
		t.Errorf("staged (-want +got):\n%s", d)
	}
}

// TestStagedParams checks that the live and staged layout parameters are reported separately.
func TestStagedParams(t *testing.T) {
	w := newWorld()
	w.cluster.live()
	var l layoutapi.Layout
	w.must(t, "POST", "/v1/layout/params", `{"min_zones":1,"tolerance":100}`, &l)
	before := layoutapi.Params{Replicas: 2, Partitions: 8}
	after := layoutapi.Params{Replicas: 2, MinZones: 1, Partitions: 8, Tolerance: 100}
	if l.Version != 1 || l.Params != before || l.StagedParams == nil || *l.StagedParams != after {
		t.Errorf("got %+v, staged %+v", l, l.StagedParams)
	}
}

func TestRetireAndRevert(t *testing.T) {
	w := newWorld()
	w.must(t, "POST", "/v1/layout/remove", `{"node":"there"}`, nil)
	if w.cluster.retired != other {
		t.Errorf("retired %v", w.cluster.retired)
	}
	w.must(t, "POST", "/v1/layout/revert", `{"to":3}`, nil)
	if w.cluster.to != 3 {
		t.Errorf("reverted to %d", w.cluster.to)
	}
	w.must(t, "POST", "/v1/layout/revert", "", nil)
	if w.cluster.to != 0 {
		t.Errorf("reverted to %d, want what is live", w.cluster.to)
	}
}

func TestLayoutHistory(t *testing.T) {
	w := newWorld()
	w.cluster.live()
	role := layout.Role{Node: other, Zone: "lyon", Capacity: 5}
	w.cluster.past = []migration.PastVersion{{Number: 1, Hash: layout.Hash{0xab}, Made: hlc.At(epoch),
		Params: layout.Params{Replicas: 2, Partitions: 8}, Usable: 80, Moves: 16,
		Changes: []layout.RoleChange{{Node: other, To: &role}}}}
	var list []layoutapi.LayoutHistoryEntry
	w.must(t, "GET", "/v1/layout/history", "", &list)
	to := layoutapi.Role{Node: other.String(), Name: "there", Zone: "lyon", Capacity: 5}
	want := []layoutapi.LayoutHistoryEntry{{Version: 1, Hash: layout.Hash{0xab}.String(),
		Created: epoch.Truncate(time.Millisecond),
		Live:    true, Params: layoutapi.Params{Replicas: 2, Partitions: 8}, Usable: 80, Moves: 16,
		Changes: []layoutapi.RoleChange{{Node: other.String(), Name: "there", To: &to}}}}
	if d := cmp.Diff(want, list); d != "" {
		t.Errorf("history (-want +got):\n%s", d)
	}
}

// TestApply checks that the adopted version derives from the staged changes, and that no version is created
// without any.
func TestApply(t *testing.T) {
	w := newWorld()
	w.cluster.live()
	var applied layoutapi.ApplyResult
	w.must(t, "POST", "/v1/layout/apply", "", &applied)
	if want := (layoutapi.ApplyResult{Version: 1, Unchanged: true}); applied != want || w.cluster.adopted != nil {
		t.Errorf("with nothing staged: %+v, adopted %v", applied, w.cluster.adopted)
	}
	w.cluster.want(func(r *layout.Role) { r.Capacity *= 2 })
	applied = layoutapi.ApplyResult{}
	w.must(t, "POST", "/v1/layout/apply", `{"version":2}`, &applied)
	if v := w.cluster.adopted; applied != (layoutapi.ApplyResult{Version: 2}) || v == nil || v.Number != 2 ||
		v.Parent != w.cluster.status.Layout.Hash() || v.Roles[0].Capacity != 198e9 {
		t.Errorf("%+v, adopted %+v", applied, v)
	}
}

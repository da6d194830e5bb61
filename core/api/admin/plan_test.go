package admin

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/plan"
)

// halved is a world whose live layout would be halved by what is staged.
func halved() *world {
	w := newWorld()
	w.cluster.live()
	w.cluster.want(func(r *layout.Role) { r.Capacity /= 2 })
	return w
}

// TestPlan checks that the plan for staged changes uses node names and applies no layout.
func TestPlan(t *testing.T) {
	w := halved()
	var p layoutapi.Plan
	w.must(t, "GET", "/v1/layout/plan?bandwidth=1000000", "", &p)
	if p.Number != 2 || p.Unchanged || p.Usable.Before != 99e9 || p.Usable.After != 49.5e9 || !p.Confirm {
		t.Errorf("got %+v", p)
	}
	if p.Nodes[0].Name != "there" || p.Nodes[1].Name != "here" {
		t.Errorf("nodes %+v", p.Nodes)
	}
	if w.cluster.adopted != nil {
		t.Error("a plan made a version")
	}
	w.cluster.want(nil)
	p = layoutapi.Plan{}
	w.must(t, "GET", "/v1/layout/plan", "", &p)
	if !p.Unchanged {
		t.Errorf("nothing is staged, and the plan is %+v", p)
	}
}

// TestApplyRequiresConfirmation checks that a layout with unconfirmed warnings is never applied, and that the
// error gives the reason, the remedy and the confirmation codes.
func TestApplyRequiresConfirmation(t *testing.T) {
	w := halved()
	var e route.Error
	status, text := w.do(t, "POST", "/v1/layout/apply", "", &e)
	if status != http.StatusConflict || e.Code != "confirmation_required" || w.cluster.adopted != nil {
		t.Fatalf("%d %s", status, text)
	}
	if !slices.ContainsFunc(e.Notices, func(n plan.Notice) bool { return n.Code == plan.UsableCapacityReduced }) ||
		!strings.Contains(e.Message, "usable capacity falls from 99 GB to 49.5 GB") ||
		!strings.Contains(e.Hint, "--confirm usable_capacity_reduced") {
		t.Errorf("%+v", e)
	}
	if status, _ := w.do(t, "POST", "/v1/layout/apply", `{"confirm":["idle_node"]}`, nil); status != 409 {
		t.Errorf("confirmed by another code: %d", status)
	}
	for _, body := range []string{`{"confirm":["idle_node","usable_capacity_reduced"]}`, `{"yes":true}`} {
		w.cluster.adopted = nil
		w.must(t, "POST", "/v1/layout/apply", body, nil)
		if w.cluster.adopted == nil {
			t.Errorf("%s applies nothing", body)
		}
	}
}

// TestReducedFaultToleranceRequiresConfirmation checks that a layout that no longer survives the loss of a
// zone needs confirmation, that the error describes the impact, and that reverting needs no confirmation.
func TestReducedFaultToleranceRequiresConfirmation(t *testing.T) {
	w := clusterOf(t, 3, "paris", "lyon", "lille")
	move := func(from, to layout.ZoneName) {
		w.cluster.want(func(r *layout.Role) {
			if r.Zone == from {
				r.Zone = to
			}
		})
	}
	move("lille", "paris")
	var e route.Error
	w.do(t, "POST", "/v1/layout/apply", "", &e)
	const why = "the loss of any node; without zone paris, everything stops. Now it survives the loss of any zone"
	if !strings.Contains(e.Message, why) || !strings.Contains(e.Hint, "--confirm fault_tolerance_reduced") ||
		w.cluster.adopted != nil {
		t.Errorf("%+v", e)
	}
	w.must(t, "POST", "/v1/layout/apply", `{"confirm":["fault_tolerance_reduced"]}`, nil)
	w.cluster.status.Layout = w.cluster.adopted
	w.cluster.status.Nodes[2].Zone = "lille"
	w.cluster.want(nil)
	w.must(t, "POST", "/v1/layout/apply", "", nil)
}

func TestExplain(t *testing.T) {
	w := halved()
	var e layoutapi.LayoutExplanation
	w.must(t, "GET", "/v1/layout/explain", "", &e)
	if e.Number != 1 || !strings.Contains(e.Text, "The layout holds 99 GB") {
		t.Errorf("the live layout is explained as %d: %s", e.Number, e.Text)
	}
	w.must(t, "GET", "/v1/layout/explain/there", "", &e)
	if !strings.HasPrefix(e.Text, "there, in zone lyon, has a capacity of 99 GB") {
		t.Errorf("a node is explained: %s", e.Text)
	}
	w = newWorld()
	w.cluster.want(nil)
	e = layoutapi.LayoutExplanation{}
	w.must(t, "GET", "/v1/layout/explain", "", &e)
	if e.Number != 1 || !strings.Contains(e.Text, "The layout holds 99 GB") {
		t.Errorf("before the first layout: %s", e.Text)
	}
}

// TestSimulate checks that a simulation starts from the live or staged layout, and neither stages nor applies
// changes.
func TestSimulate(t *testing.T) {
	w := halved()
	w.cluster.status.Nodes = append(w.cluster.status.Nodes,
		membership.NodeStatus{ID: [32]byte{3}, Member: membership.MemberInfo{Name: "idle"}, Zone: "nice"})
	for body, want := range map[string]layoutapi.LayoutSimulation{
		`{}`:              {Usable: 99e9},
		`{"staged":true}`: {Usable: 49.5e9},
		`{"resize":[{"node":"there","capacity_bytes":8000}]}`:                  {Usable: 8000},
		`{"remove":["there"],"replicas":1}`:                                    {Usable: 99e9},
		`{"add":[{"name":"idle","zone":"nice","capacity_bytes":99000000000}]}`: {Usable: 132e9, Moves: 4},
		`{"add":[{"name":"new","zone":"nice","capacity_bytes":99000000000}],"min_zones":2,"partitions":16}`: {
			Usable: 144e9, Moves: 10},
	} {
		var s layoutapi.LayoutSimulation
		w.must(t, "POST", "/v1/layout/simulate", body, &s)
		if s.Usable != want.Usable || want.Moves != 0 && s.Moves != want.Moves {
			t.Errorf("%s: usable %d, %d moves, want %d, %d", body, s.Usable, s.Moves, want.Usable, want.Moves)
		}
		if len(s.Table) == 0 || s.Report == nil || len(s.Prices) != len(s.Nodes) {
			t.Errorf("%s: %+v", body, s)
		}
	}
	if w.cluster.adopted != nil || w.cluster.role.Capacity != 0 {
		t.Error("a simulation changed something")
	}
}

// TestSimulateEncrypted checks that adding a member without a key ends encryption, while adding a
// hypothetical node does not.
func TestSimulateEncrypted(t *testing.T) {
	w := halved()
	for i := range w.cluster.status.Nodes {
		w.cluster.status.Nodes[i].Member.Encrypted = true
	}
	w.cluster.status.Nodes = append(w.cluster.status.Nodes,
		membership.NodeStatus{ID: [32]byte{3}, Member: membership.MemberInfo{Name: "idle"}, Zone: "nice"})
	for name, ends := range map[string]bool{"idle": true, "new": false} {
		code, text := w.do(t, "POST", "/v1/layout/simulate",
			`{"add":[{"name":"`+name+`","zone":"nice","capacity_bytes":99000000000}]}`, nil)
		if code != 200 || strings.Contains(text, "unencrypted_node") != ends {
			t.Errorf("with %s: %d %s", name, code, text)
		}
	}
}

// TestSimulationFieldsAreStable pins the JSON fields that external programs read.
func TestSimulationFieldsAreStable(t *testing.T) {
	w := halved()
	var fields map[string]json.RawMessage
	w.must(t, "POST", "/v1/layout/simulate", `{}`, &fields)
	for _, name := range []string{"usable", "bound", "partition_size", "limiting", "prices", "moves",
		"table"} {
		if _, ok := fields[name]; !ok {
			t.Errorf("no field %q", name)
		}
	}
}

package admin_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/layout/plan"
)

// TestPlan checks that the plan for staged changes uses node names and applies no layout.
func TestPlan(t *testing.T) {
	w := halved(t)
	var p layoutapi.Plan
	w.must("GET", "/v1/layout/plan?bandwidth=1000000", "", &p)
	if p.Number != 2 || p.Unchanged || p.Usable.Before != 99e9 || p.Usable.After != 49.5e9 || !p.Confirm {
		t.Errorf("got %+v", p)
	}
	if p.Nodes[0].Name != "there" || p.Nodes[1].Name != "here" {
		t.Errorf("nodes %+v", p.Nodes)
	}
	if w.layout().Number != 1 {
		t.Error("a plan made a version")
	}
	w.must("POST", "/v1/layout/revert", "", nil)
	p = layoutapi.Plan{}
	w.must("GET", "/v1/layout/plan", "", &p)
	if !p.Unchanged {
		t.Errorf("nothing is staged, and the plan is %+v", p)
	}
}

// TestApplyRequiresConfirmation checks that a layout with unconfirmed warnings is never applied, and that the
// error gives the reason, the remedy and the confirmation codes.
func TestApplyRequiresConfirmation(t *testing.T) {
	w := halved(t)
	var e route.Error
	status, text := w.do("POST", "/v1/layout/apply", "", &e)
	if status != http.StatusConflict || e.Code != "confirmation_required" || w.layout().Number != 1 {
		t.Fatalf("%d %s", status, text)
	}
	if !slices.ContainsFunc(e.Notices, func(n plan.Notice) bool { return n.Code == plan.UsableCapacityReduced }) ||
		!strings.Contains(e.Message, "usable capacity falls from 99 GB to 49.5 GB") ||
		!strings.Contains(e.Hint, "--confirm usable_capacity_reduced") {
		t.Errorf("%+v", e)
	}
	if status, _ := w.do("POST", "/v1/layout/apply", `{"confirm":["idle_node"]}`, nil); status != 409 {
		t.Errorf("confirmed by another code: %d", status)
	}
	for _, body := range []string{`{"confirm":["idle_node","usable_capacity_reduced"]}`, `{"yes":true}`} {
		w := halved(t)
		w.must("POST", "/v1/layout/apply", body, nil)
		if w.layout().Number != 2 {
			t.Errorf("%s applies nothing", body)
		}
	}
}

// TestReducedFaultToleranceRequiresConfirmation checks that a layout that no longer survives the loss of a
// zone needs confirmation, that the error describes the impact, and that reverting needs no confirmation.
func TestReducedFaultToleranceRequiresConfirmation(t *testing.T) {
	w := startNodes(t, options(3, "a@paris", "b@lyon", "c@lille")).form()
	w.must("POST", "/v1/layout/assign", `{"node":"c","zone":"paris"}`, nil)
	var e route.Error
	w.do("POST", "/v1/layout/apply", "", &e)
	const why = "the loss of any node; without zone paris, everything stops. Now it survives the loss of any zone"
	if !strings.Contains(e.Message, why) || !strings.Contains(e.Hint, "--confirm fault_tolerance_reduced") ||
		w.layout().Number != 1 {
		t.Errorf("%+v", e)
	}
	w.must("POST", "/v1/layout/apply", `{"confirm":["fault_tolerance_reduced"]}`, nil)
	w.check(w.Sched.RunUntil(time.Hour, w.LayoutSettled))
	w.must("POST", "/v1/layout/assign", `{"node":"c","zone":"lille"}`, nil)
	w.must("POST", "/v1/layout/apply", "", nil)
}

func TestExplain(t *testing.T) {
	w := halved(t)
	var e layoutapi.LayoutExplanation
	w.must("GET", "/v1/layout/explain", "", &e)
	if e.Number != 1 || !strings.Contains(e.Text, "The layout holds 99 GB") {
		t.Errorf("the live layout is explained as %d: %s", e.Number, e.Text)
	}
	w.must("GET", "/v1/layout/explain/there", "", &e)
	if !strings.HasPrefix(e.Text, "there, in zone lyon, has a capacity of 99 GB") {
		t.Errorf("a node is explained: %s", e.Text)
	}

	// The first layout is applied automatically, but not at once.
	w = startNodes(t, twoNodes())
	w.must("POST", "/v1/init", `{"replicas":1,"partitions":8}`, nil)
	e = layoutapi.LayoutExplanation{}
	w.must("GET", "/v1/layout/explain", "", &e)
	if w.layout() != nil || e.Number != 1 || !strings.Contains(e.Text, "The layout holds 99 GB") {
		t.Errorf("before the first layout: %s", e.Text)
	}
}

// withIdleMember is like halved, but has a third member without a role. Only that one has no encrypted disks.
func withIdleMember(t *testing.T) *cluster {
	o := options(2, "here@paris", "there@lyon", "idle@nice")
	o.Gateways = []string{"idle"}
	w := startNodes(t, o, "here", "there").form()
	w.must("POST", "/v1/layout/remove", `{"node":"idle"}`, nil)
	w.must("POST", "/v1/layout/apply", "", nil)
	return w.stageCapacity(49.5e9)
}

// TestSimulate checks that a simulation starts from the live or staged layout, and neither stages nor applies
// changes.
func TestSimulate(t *testing.T) {
	w := withIdleMember(t)
	before := w.must("GET", "/v1/layout", "", nil)
	for body, want := range map[string]layoutapi.LayoutSimulation{
		`{}`:              {Usable: 99e9},
		`{"staged":true}`: {Usable: 49.5e9},
		`{"resize":[{"node":"there","capacity_bytes":8000}]}`:                  {Usable: 8000},
		`{"remove":["there"],"replicas":1}`:                                    {Usable: 99e9},
		`{"add":[{"name":"idle","zone":"nice","capacity_bytes":99000000000}]}`: {Usable: 132e9, Moves: 4},
		`{"add":[{"name":"new","zone":"nice","capacity_bytes":99000000000}],"min_zones":2,"partitions":16}`: {
			Usable: 144e9,
			Moves:  10,
		},
	} {
		var s layoutapi.LayoutSimulation
		w.must("POST", "/v1/layout/simulate", body, &s)
		if s.Usable != want.Usable || (want.Moves != 0 && s.Moves != want.Moves) {
			t.Errorf("%s: usable %d, %d moves, want %d, %d", body, s.Usable, s.Moves, want.Usable, want.Moves)
		}
		if len(s.Table) == 0 || s.Report == nil || len(s.Prices) != len(s.Nodes) {
			t.Errorf("%s: %+v", body, s)
		}
	}
	if w.must("GET", "/v1/layout", "", nil) != before {
		t.Error("a simulation changed something")
	}
}

// TestSimulateEncrypted checks that adding a member without a key ends encryption, while adding a
// hypothetical node does not.
func TestSimulateEncrypted(t *testing.T) {
	w := withIdleMember(t)
	for name, ends := range map[string]bool{"idle": true, "new": false} {
		code, text := w.do("POST", "/v1/layout/simulate",
			`{"add":[{"name":"`+name+`","zone":"nice","capacity_bytes":99000000000}]}`, nil)
		if code != 200 || strings.Contains(text, "unencrypted_node") != ends {
			t.Errorf("with %s: %d %s", name, code, text)
		}
	}
}

// TestSimulationFieldsAreStable pins the JSON fields that external programs read.
func TestSimulationFieldsAreStable(t *testing.T) {
	w := halved(t)
	var fields map[string]json.RawMessage
	w.must("POST", "/v1/layout/simulate", `{}`, &fields)
	for _, name := range []string{"usable", "bound", "partition_size", "limiting", "prices", "moves",
		"table"} {
		if _, ok := fields[name]; !ok {
			t.Errorf("no field %q", name)
		}
	}
}

// TestApplyNamesItsPlan checks that a change that is staged after a review is not applied unseen.
func TestApplyNamesItsPlan(t *testing.T) {
	w := halved(t)
	apply := func(p layoutapi.Plan) (int, string) {
		return w.do("POST", "/v1/layout/apply", `{"version":2,"yes":true,"plan":"`+p.ID+`"}`, nil)
	}
	var reviewed, current layoutapi.Plan
	w.must("GET", "/v1/layout/plan", "", &reviewed)
	w.stageCapacity(10e9)
	if status, text := apply(reviewed); !strings.Contains(text, "layout_changed") || w.layout().Number != 1 {
		t.Fatalf("the outdated plan: %d %s", status, text)
	}

	w.must("GET", "/v1/layout/plan?bandwidth=1000", "", &current)
	w.at = 1 // every node derives the same ID
	if status, text := apply(current); status != http.StatusOK {
		t.Fatalf("the current plan: %d %s", status, text)
	}
}

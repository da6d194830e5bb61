package admin_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
)

// uneven returns a cluster that has grown from four to six equal nodes. Its layout version 2 moved as little data as
// possible, so the nodes share their partitions unevenly.
func uneven(t *testing.T) *cluster {
	o := options(2, "a@lyon", "b@paris", "c@lyon", "d@paris", "e@nice", "f@nice")
	o.Partitions, o.Gateways = 32, []string{"e", "f"}
	w := startNodes(t, o).form()
	for _, name := range o.Gateways {
		w.must("POST", "/v1/layout/assign", `{"node":"`+name+`","capacity_bytes":99000000000}`, nil)
	}
	w.must("POST", "/v1/layout/apply", `{"yes":true}`, nil)
	w.check(w.Sched.RunUntil(time.Hour, w.LayoutSettled))
	return w
}

// TestRebalance checks that a rebalance stays within its budget, supports dry runs and leaves staged changes
// alone.
func TestRebalance(t *testing.T) {
	w := uneven(t).stageCapacity(198e9)
	before := w.layout()
	budget := 4 * before.Size
	var done layoutapi.RebalanceResult
	dry := fmt.Sprintf(`{"budget_bytes":%d,"dry_run":true}`, budget)
	w.must("POST", "/v1/layout/rebalance", dry, &done)
	moves := done.Report.Migration.Replicas
	if done.Version != 3 || done.Unchanged || moves < 1 || moves > 4 || w.layout().Number != 2 {
		t.Fatalf("%+v, %d moves, adopted %v", done.ApplyResult, moves, w.layout())
	}
	w.must("POST", "/v1/layout/rebalance", fmt.Sprintf(`{"budget_bytes":%d,"yes":true}`, budget), &done)
	if v := w.layout(); v.Number != 3 || v.Roles[0].Capacity != 99e9 || v.CountMovesFrom(before) != moves {
		t.Errorf("adopted %+v", v)
	}
}

// TestRebalanceRefuses checks the conditions under which a rebalance is rejected.
func TestRebalanceRefuses(t *testing.T) {
	w := newCluster(t)
	for _, c := range []struct {
		body string
		w    *cluster
		code string
	}{
		{body: `{"budget_bytes":1}`, w: w, code: "bad_request"},
		{body: `{}`, w: w, code: "bad_request"},
		{body: `{"budget_bytes":"500G"}`, w: w, code: "bad_request"},
		{body: `{"budget_bytes":1000000000000,"version":7}`, w: w, code: "layout_changed"},
		{body: `{"budget_bytes":1}`, w: forming(t), code: "not_ready"},
	} {
		var e route.Error
		status, text := c.w.do("POST", "/v1/layout/rebalance", c.body, &e)
		if status == http.StatusOK || e.Code != c.code {
			t.Errorf("%s: %d %s", c.body, status, text)
		}
	}
	var e route.Error
	w.do("POST", "/v1/layout/rebalance", `{"budget_bytes":1}`, &e)
	if want := "partition, which can hold 12375000000"; !strings.Contains(e.Message, want) || e.Hint == "" {
		t.Errorf("%+v", e)
	}
	var done layoutapi.RebalanceResult
	w.must("POST", "/v1/layout/rebalance", `{"budget_bytes":100000000000}`, &done)
	if !done.Unchanged || done.Version != 1 || w.layout().Number != 1 {
		t.Errorf("nothing to gain: %+v", done.ApplyResult)
	}
}

package admin

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
)

// uneven is a world of twelve equal nodes in two zones, whose live table pairs nodes unevenly.
func uneven(t *testing.T) *world {
	t.Helper()
	w := newWorld()
	s := &w.cluster.status
	s.Nodes, s.Roles = nil, nil
	s.Params = layout.Params{Replicas: 2, Partitions: 64}
	for i := range 12 {
		zone := layout.ZoneName([]string{"lyon", "paris"}[i%2])
		s.Nodes = append(s.Nodes, membership.NodeStatus{ID: [32]byte{byte(i + 1)}, Zone: zone, Capacity: 1e12,
			Member: membership.MemberInfo{Name: fmt.Sprint("n", i)}, Connected: true})
	}
	w.cluster.want(nil)
	v := &layout.Version{Number: 1, Params: s.Params, Roles: s.Roles, Algorithm: layout.Algorithm}
	for p := range 64 {
		pair := p % 6
		v.Table = append(v.Table, uint16(2*pair), uint16(2*pair+1))
	}
	v.Size = uint64(1e12) / 11
	if err := v.Validate(); err != nil {
		t.Fatal(err)
	}
	s.Layout = v
	w.cluster.want(nil)
	return w
}

// TestRebalance checks that a rebalance stays within its budget, supports dry runs and leaves staged changes
// alone.
func TestRebalance(t *testing.T) {
	w := uneven(t)
	w.cluster.want(func(r *layout.Role) { r.Capacity *= 2 })
	budget := 4 * w.cluster.status.Layout.Size
	var done layoutapi.RebalanceResult
	dry := fmt.Sprintf(`{"budget_bytes":%d,"dry_run":true}`, budget)
	w.must(t, "POST", "/v1/layout/rebalance", dry, &done)
	moves := done.Report.Migration.Replicas
	if done.Version != 2 || done.Unchanged || moves < 1 || moves > 4 || w.cluster.adopted != nil {
		t.Fatalf("%+v, %d moves, adopted %v", done.ApplyResult, moves, w.cluster.adopted)
	}
	w.must(t, "POST", "/v1/layout/rebalance", fmt.Sprintf(`{"budget_bytes":%d,"yes":true}`, budget), &done)
	v := w.cluster.adopted
	if v == nil || v.Number != 2 || v.Roles[0].Capacity != 1e12 || v.CountMovesFrom(w.cluster.status.Layout) != moves {
		t.Errorf("adopted %+v", v)
	}
}

// TestRebalanceRefuses checks the conditions under which a rebalance is rejected.
func TestRebalanceRefuses(t *testing.T) {
	for _, c := range []struct {
		body string
		w    *world
		code string
	}{
		{body: `{"budget_bytes":1}`, w: uneven(t), code: "bad_request"},
		{body: `{}`, w: uneven(t), code: "bad_request"},
		{body: `{"budget_bytes":"500G"}`, w: uneven(t), code: "bad_request"},
		{body: `{"budget_bytes":1000000000000,"version":7}`, w: uneven(t), code: "layout_changed"},
		{body: `{"budget_bytes":1}`, w: newWorld(), code: "not_ready"},
	} {
		var e route.Error
		status, text := c.w.do(t, "POST", "/v1/layout/rebalance", c.body, &e)
		if status == http.StatusOK || e.Code != c.code || c.w.cluster.adopted != nil {
			t.Errorf("%s: %d %s", c.body, status, text)
		}
	}
	w := uneven(t)
	var e route.Error
	w.do(t, "POST", "/v1/layout/rebalance", `{"budget_bytes":1}`, &e)
	if want := "partition, which can hold 90909090909"; !strings.Contains(e.Message, want) || e.Hint == "" {
		t.Errorf("%+v", e)
	}
	even := newWorld()
	even.cluster.live()
	var done layoutapi.RebalanceResult
	even.must(t, "POST", "/v1/layout/rebalance", `{"budget_bytes":100000000000}`, &done)
	if !done.Unchanged || done.Version != 1 || even.cluster.adopted != nil {
		t.Errorf("nothing to gain: %+v", done.ApplyResult)
	}
}

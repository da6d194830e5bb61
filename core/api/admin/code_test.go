package admin

import (
	"net/http"
	"strings"
	"testing"

	"granary/core/api/admin/layoutapi"
	"granary/core/layout"
)

func TestErasureCodeNeedsConfirmation(t *testing.T) {
	w := newWorld()
	w.cluster.live()
	w.cluster.status.Roles = append(w.cluster.status.Roles,
		layout.Role{Node: layout.NodeIDFromName("third"), Zone: "nantes", Capacity: 1 << 40})
	for _, body := range []string{`{"code":"2+3"}`, `{"code":"2+1","replicas":4}`} {
		if status, text := w.do(t, "POST", "/v1/layout/params", body, nil); status != http.StatusBadRequest {
			t.Errorf("%s: %d %s", body, status, text)
		}
	}
	var l layoutapi.Layout
	w.must(t, "POST", "/v1/layout/params", `{"code":"2+1"}`, &l)
	if p := l.StagedParams; p == nil || p.Code != "2+1" || p.Replicas != 3 {
		t.Fatalf("staged %+v", p)
	}
	status, text := w.do(t, "POST", "/v1/layout/apply", `{"confirm":["usable_capacity_reduced"]}`, nil)
	if status != http.StatusConflict || !strings.Contains(text, "no_spare_fragment") {
		t.Errorf("without confirmation: %d %s", status, text)
	}
	w.must(t, "POST", "/v1/layout/apply", `{"confirm":["usable_capacity_reduced","no_spare_fragment"]}`, nil)
}

// TestFirstLayoutGetsNoUnconfirmedCode covers the layout that the cluster applies by itself.
func TestFirstLayoutGetsNoUnconfirmedCode(t *testing.T) {
	for _, tt := range []struct {
		path, body string
		status     int
	}{
		{path: "/v1/layout/params", body: `{"code":"2+1"}`, status: http.StatusBadRequest},
		{path: "/v1/init", body: `{"code":"2+1","min_zones":3}`, status: http.StatusConflict},
		{path: "/v1/init", body: `{"code":"2+1","confirm":["no_spare_fragment"]}`, status: http.StatusConflict},
		{path: "/v1/init", body: `{"code":"2+1","min_zones":3,"confirm":["no_spare_fragment"]}`, status: http.StatusOK},
		{path: "/v1/init", body: `{"code":"2+2","min_zones":4}`, status: http.StatusOK},
	} {
		if status, text := newWorld().do(t, "POST", tt.path, tt.body, nil); status != tt.status {
			t.Errorf("%s %s: %d %s, want %d", tt.path, tt.body, status, text, tt.status)
		}
	}
}

package admin_test

import (
	"net/http"
	"strings"
	"testing"

	"granary/core/api/admin/layoutapi"
)

func TestErasureCodeNeedsConfirmation(t *testing.T) {
	w := startNodes(t, options(2, "here@paris", "there@lyon", "third@nantes")).form()
	for _, body := range []string{`{"code":"2+3"}`, `{"code":"2+1","replicas":4}`} {
		if status, text := w.do("POST", "/v1/layout/params", body, nil); status != http.StatusBadRequest {
			t.Errorf("%s: %d %s", body, status, text)
		}
	}
	var l layoutapi.Layout
	w.must("POST", "/v1/layout/params", `{"code":"2+1"}`, &l)
	if p := l.StagedParams; p == nil || p.Code != "2+1" || p.Replicas != 3 {
		t.Fatalf("staged %+v", p)
	}
	status, text := w.do("POST", "/v1/layout/apply", `{"confirm":["usable_capacity_reduced"]}`, nil)
	if status != http.StatusConflict || !strings.Contains(text, "no_spare_fragment") {
		t.Errorf("without confirmation: %d %s", status, text)
	}
	w.must("POST", "/v1/layout/apply", `{"confirm":["usable_capacity_reduced","no_spare_fragment"]}`, nil)
}

// TestFirstLayoutGetsNoUnconfirmedCode covers the layout that the cluster applies by itself.
func TestFirstLayoutGetsNoUnconfirmedCode(t *testing.T) {
	if status, text := forming(t).do("POST", "/v1/layout/params", `{"code":"2+1"}`, nil); status != 400 {
		t.Errorf("staging a code: %d %s", status, text)
	}
	for _, tt := range []struct {
		body   string
		status int
	}{
		{body: `{"code":"2+1","min_zones":3}`, status: http.StatusConflict},
		{body: `{"code":"2+1","confirm":["no_spare_fragment"]}`, status: http.StatusConflict},
		{body: `{"code":"2+1","min_zones":3,"confirm":["no_spare_fragment"]}`, status: http.StatusOK},
		{body: `{"code":"2+2","min_zones":4}`, status: http.StatusOK},
	} {
		if status, text := startNodes(t, twoNodes()).do("POST", "/v1/init", tt.body, nil); status != tt.status {
			t.Errorf("%s: %d %s, want %d", tt.body, status, text, tt.status)
		}
	}
}

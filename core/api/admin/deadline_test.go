package admin_test

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestSimulationsAreBounded: a layout simulation ends with its request, and cannot add any number of nodes.
func TestSimulationsAreBounded(t *testing.T) {
	w := newCluster(t)
	w.run(func(ctx context.Context) {
		ended, cancel := w.Machines[0].Env.WithCancel(ctx)
		cancel()
		r := httptest.NewRequestWithContext(ended, "POST", "/v1/layout/simulate", strings.NewReader("{}"))
		rec := httptest.NewRecorder()
		w.api().WithoutAuth().ServeHTTP(rec, r)
		if !strings.Contains(rec.Body.String(), context.Canceled.Error()) {
			t.Errorf("a simulation whose request has ended: %s", rec.Body)
		}
	})
	for path, body := range map[string]string{
		"simulate":      `{"add":[` + strings.Repeat("{},", 1000) + `{}]}`,
		"capacity-plan": `{"target_bytes":1,"new_nodes":{"a":1000,"b":1}}`,
	} {
		if _, text := w.do("POST", "/v1/layout/"+path, body, nil); !strings.Contains(text, "want at most 1000") {
			t.Errorf("too many new nodes: %s", text)
		}
	}
}

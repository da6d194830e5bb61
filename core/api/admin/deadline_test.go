package admin

import (
	"context"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"

	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
)

// TestSimulationsAreBounded: a layout simulation ends with its request, and cannot add any number of nodes.
func TestSimulationsAreBounded(t *testing.T) {
	w := newWorld()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	r := route.Request{Ctx: ended, HTTP: httptest.NewRequest("POST", "/v1/layout/simulate", nil)}
	if _, err := w.api.subjects.layout.SimulateLayout(r, layoutapi.SimulateRequest{}); !errors.Is(err,
		context.Canceled) {
		t.Errorf("a simulation whose request has ended: %v", err)
	}
	_, errAdd := w.api.subjects.layout.SimulateLayout(r,
		layoutapi.SimulateRequest{Add: make([]layoutapi.HypotheticalNode, 1001)})
	_, errBuy := w.api.subjects.layout.PlanCapacity(r,
		layoutapi.CapacityPlanRequest{Target: 1, NewNodes: map[string]int{"a": 1000, "b": 1}})
	for _, err := range []error{errAdd, errBuy} {
		if err == nil || !strings.Contains(err.Error(), "want at most 1000") {
			t.Errorf("too many new nodes: %v", err)
		}
	}
}

package admin

import (
	"context"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestSimulationsAreBounded: a layout simulation ends with its request, and cannot add any number of nodes.
func TestSimulationsAreBounded(t *testing.T) {
	w := newWorld()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	r := request{ctx: ended, http: httptest.NewRequest("POST", "/v1/layout/simulate", nil)}
	if _, err := w.api.simulateLayout(r, SimulateRequest{}); !errors.Is(err, context.Canceled) {
		t.Errorf("a simulation whose request has ended: %v", err)
	}
	_, errAdd := w.api.simulateLayout(r, SimulateRequest{Add: make([]HypotheticalNode, newNodesMax+1)})
	_, errBuy := w.api.planCapacity(r,
		CapacityPlanRequest{Target: 1, NewNodes: map[string]int{"a": newNodesMax, "b": 1}})
	for _, err := range []error{errAdd, errBuy} {
		if err == nil || !strings.Contains(err.Error(), "want at most 1000") {
			t.Errorf("too many new nodes: %v", err)
		}
	}
}

package diskcmd

import (
	"encoding/json"
	"net/http"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
)

// A node restarts without a permit only if it needs a disk during an outage, and both are still true at that time.
func TestRestartWithoutPermit(t *testing.T) {
	statusOf := func(isOutage bool, self diagnosis.Node) statusapi.Status {
		self.ID = "self"
		return statusapi.Status{
			Node:           statusapi.LocalNode{ID: self.ID},
			Cluster:        &diagnosis.ClusterStatus{Replicas: 3},
			FaultTolerance: &diagnosis.FaultTolerance{Stopped: isOutage},
			Nodes:          []diagnosis.Node{self, {Full: true}},
		}
	}
	full := diagnosis.Node{Full: true}
	for name, tc := range map[string]struct {
		now         statusapi.Status
		needsPermit bool
	}{
		"full":             {now: statusOf(true, full)},
		"failed disk":      {now: statusOf(true, diagnosis.Node{Disks: "failed"})},
		"healthy node":     {now: statusOf(true, diagnosis.Node{}), needsPermit: true},
		"outage has ended": {now: statusOf(false, full), needsPermit: true},
	} {
		hasAsked := false
		node := http.NewServeMux()
		node.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) {
			json.NewEncoder(w).Encode(tc.now)
		})
		node.HandleFunc("POST /v1/stop-permits", func(w http.ResponseWriter, _ *http.Request) {
			hasAsked = true
			json.NewEncoder(w).Encode(diagnosis.StopCheck{OKToStop: true})
		})
		a := &app.App{Ctx: t.Context()}
		a.AdminHandler = node
		server, err := a.NewAdminClient()
		if err != nil {
			t.Fatal(err)
		}

		c := &chore{a: a, server: server, status: statusOf(true, full)}
		if err := c.reserveStop(); err != nil || hasAsked != tc.needsPermit {
			t.Errorf("%s: asked for a permit: %t, error: %v", name, hasAsked, err)
		}
	}
}

package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
)

// TestClusterReports checks that a report of the whole cluster holds each node's own state, and names every node
// that it lacks, whether the node is starting, has just failed or is known to be offline.
func TestClusterReports(t *testing.T) {
	w, _ := newBucket(t, 1)
	other := w.Machines[1]
	var jobs monitorapi.ClusterJobs
	check := func(paused, unreachable string) {
		t.Helper()
		jobs = monitorapi.ClusterJobs{}
		sendAdminRequest(t, w, 0, "GET", "/v1/cluster/jobs", "", &jobs)
		var gotPaused, gotUnreachable string
		for _, n := range jobs.Nodes {
			for _, j := range n.Jobs {
				if j.Paused {
					gotPaused += n.Name
				}
			}
		}
		for _, n := range jobs.Unreachable {
			gotUnreachable += fmt.Sprint(n.Name, ": ", n.Error)
		}
		if len(jobs.Nodes)+len(jobs.Unreachable) != 3 || gotPaused != paused ||
			(gotUnreachable == "") != (unreachable == "") || !strings.HasPrefix(gotUnreachable, unreachable) {
			t.Fatalf("paused on %q, want %q; unreachable %q, want %q", gotPaused, paused, gotUnreachable, unreachable)
		}
	}
	sendAdminRequest(t, w, 2, "GET", "/livez", "", nil) // a simulated node creates its admin API on first use
	check("", other.Name+": ")
	sendAdminRequest(t, w, 1, "GET", "/livez", "", nil)
	check("", "")

	pause := func(job string, want int) {
		t.Helper()
		code, body := sendAdminRequest(t, w, 0, "POST", "/v1/jobs/"+job+"/pause?node="+other.Name, "", nil)
		if code != want {
			t.Fatalf("pause %s: %d %s, want %d", job, code, body, want)
		}
	}
	job := jobs.Nodes[0].Jobs[0].Name
	pause("none", 404)
	pause(job, 200)
	check(other.Name, "")

	w.mustRun(t, 5*time.Second)
	crashed := w.Machines[0].Env.Wall()
	w.Crash(other)
	check("", other.Name+": ")
	w.mustRun(t, 3*time.Minute)
	check("", other.Name+": offline")
	pause(job, 503)

	var s statusapi.Status
	sendAdminRequest(t, w, 0, "GET", "/v1/status", "", &s)
	if s.Health.State != diagnosis.Degraded {
		t.Errorf("health: %+v", s.Health)
	}
	for _, n := range s.Nodes {
		if n.Connected != n.LastContact.IsZero() || (!n.Connected && n.LastContact.Sub(crashed).Abs() > time.Minute) {
			t.Errorf("%s: last contact %v; %s crashed at %v", n.Name, n.LastContact, other.Name, crashed)
		}
	}
}

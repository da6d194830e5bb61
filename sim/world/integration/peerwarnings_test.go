package integration

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
	"granary/sim/sched"
	"granary/sim/world"
)

// timeStatus returns a status, and the simulated time that it took.
func (c *client) timeStatus(query string) (statusapi.Status, time.Duration) {
	c.t.Helper()
	began := c.w.Sched.Now()
	s := answerOf[statusapi.Status](c, "GET", "/v1/status?brief"+query, "")
	return s, c.w.Sched.Now() - began
}

func addSnapshotWarning(p *nodeinfo.Process) {
	p.Warnings.Add(health.Warning{Kind: warning.SnapshotFailed, Title: "the last metadata snapshot failed"})
}

// A warning that only one node can observe appears in every status, names that node, and ends everywhere at once.
func TestEveryStatusHasEveryWarning(t *testing.T) {
	w, c := withGateway(t)
	observer := w.Machines[1]
	w.EditProcessInfo = func(_ context.Context, m *world.Machine, p *nodeinfo.Process) {
		if m == observer {
			addSnapshotWarning(p)
		}
	}
	for i, m := range w.Machines {
		want := "the last metadata snapshot failed"
		if m != observer {
			want = "node " + observer.Name + ": " + want
		}
		s, _ := c.from(i).timeStatus("")
		if len(s.Warnings) != 1 || s.Warnings[0].Title != want || s.Warnings[0].Node != observer.ID.String() {
			t.Errorf("%s warns %+v, want %q", m.Name, s.Warnings, want)
		}
	}

	if s, _ := c.timeStatus("&probe"); len(s.Warnings) > 0 {
		t.Errorf("a probe has asked the peers: %v", s.Warnings)
	}
	w.EditProcessInfo = nil
	if s, _ := c.timeStatus(""); len(s.Warnings) > 0 {
		t.Errorf("the warning outlasts its cause: %v", s.Warnings)
	}
}

func TestSlowPeerDoesNotDelayStatus(t *testing.T) {
	const delay = 5 * time.Second
	for _, mutant := range sched.MutantsToTest("status: waits for a slow peer") {
		w, c := withGateway(t, mutant)
		slow := w.Machines[1]
		w.EditProcessInfo = func(ctx context.Context, m *world.Machine, p *nodeinfo.Process) {
			if m == slow {
				_ = m.Env.Sleep(ctx, delay)
				addSnapshotWarning(p)
			}
		}

		s, took := c.timeStatus("")
		if isDelayed := took > delay/10; isDelayed != (mutant != "") {
			t.Errorf("with mutant %q, the status took %v", mutant, took)
		}
		if mutant != "" {
			continue
		}
		for _, n := range s.Nodes {
			if n.WarningsIncomplete != (n.ID == slow.ID.String()) {
				t.Errorf("the warnings of %s are incomplete: %v", n.Name, n.WarningsIncomplete)
			}
		}

		// The late response serves the next status.
		w.mustRun(t, delay)
		if s, took = c.timeStatus(""); !s.Warnings.HasKind(warning.SnapshotFailed) || took > delay/10 {
			t.Errorf("after %v, the next status warns: %v", took, s.Warnings)
		}
	}
}

// One acknowledgement covers all nodes, and ends their alerts. A change on one node brings back only its warning.
func TestAcknowledgement(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("status: an acknowledgement outlasts its cause") {
		c, nodes := newAlertChecker(t, 1, mutant)
		addresses := map[*world.Machine]string{}
		c.w.EditProcessInfo = func(_ context.Context, m *world.Machine, p *nodeinfo.Process) {
			p.S3Plain = true
			p.S3Listen = addresses[m] + ":3900"
		}
		expectShown := func(want ...*world.Machine) {
			for i, m := range c.w.Machines {
				s, _ := c.s3.from(i).timeStatus("")
				shown := slices.DeleteFunc(s.Warnings, func(w health.Warning) bool {
					return w.PartOf != "" || w.Severity == warning.Note
				})
				isUnexpected := func(w health.Warning) bool {
					return !slices.ContainsFunc(want, func(m *world.Machine) bool { return m.ID.String() == w.Node })
				}
				if len(shown) != min(1, len(want)) || slices.ContainsFunc(shown, isUnexpected) {
					c.faultf("%s shows: %v", m.Name, shown)
				}
			}
		}
		expectShown(nodes...)
		c.expectTitles(time.Minute, "warning: plain http")

		const path = "/v1/warnings/plain-http/acknowledgement"
		c.call(0, "PUT", path, "")
		c.expectTitles(time.Minute, "resolved: plain http")
		expectShown()

		addresses[nodes[2]] = "203.0.113.7"
		expectShown(nodes[2])
		c.expectTitles(time.Minute, "warning: plain http")

		c.call(1, "DELETE", path, "")
		c.w.mustRun(t, time.Second)
		expectShown(nodes...)

		c.setDiskLost(nodes[0], true)
		for kind, want := range map[string]string{"disk-failed": "cannot be", "single-relay": "nothing to"} {
			_, text := sendAdminRequest(t, c.w, 0, "PUT", "/v1/warnings/"+kind+"/acknowledgement", "", nil)
			if !strings.Contains(text, want+" acknowledge") {
				t.Errorf("acknowledging %s: %s", kind, text)
			}
		}
		c.finish(mutant)
	}
}

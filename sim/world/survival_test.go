package world

import (
	"testing"
	"time"

	"granary/core/layout/outage"
	"granary/core/store/table"
)

// TestSurvivalIsTrue: what a node says of losses is what clients see when they happen, and when the nodes are
// back. It is ready as long as it serves.
func TestSurvivalIsTrue(t *testing.T) {
	w, c := newBucket(t, 1)
	c.expect(200, "PUT", "/photos/a", []byte("a"))
	asked := w.Machines[0]
	is := func(want outage.Survives, everything bool) {
		t.Helper()
		s := asked.Node.Cluster().Status().Needs.Survey()
		all := s.Now.Reads == s.Parts && s.Now.Writes == s.Parts
		if s.Survives() != want || all != everything {
			t.Errorf("survives the loss of %s; stopped now: %s; want %s", s.Survives(), s.Now.Text(s.Parts),
				want)
		}
		status := 200
		if everything {
			status = 503
		}
		c.from(0).expect(status, "GET", "/photos/a", nil)
		c.from(0).expect(status, "PUT", "/photos/b", []byte("b"))
		if err := asked.Node.Serving(); (err != nil) != everything {
			t.Errorf("ready: %v", err)
		}
	}
	is(outage.AnySite, false)
	w.Crash(w.Machines[1])
	w.mustRun(t, 2*table.LeaseFor)
	is(outage.Nothing, false)
	w.Crash(w.Machines[2])
	w.mustRun(t, 2*table.LeaseFor)
	is(outage.Nothing, true)
	w.Start(w.Machines[1])
	w.Start(w.Machines[2])
	w.mustRun(t, 30*time.Second)
	is(outage.AnySite, false)
}

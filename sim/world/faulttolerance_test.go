package world

import (
	"testing"
	"time"

	"granary/core/layout/outage"
	"granary/core/store/table"
)

// TestReportedFaultToleranceIsAccurate checks that the failures a node reports as survivable match the
// clients' experience, both during those failures and after recovery. A node is ready as long as it serves
// requests.
func TestReportedFaultToleranceIsAccurate(t *testing.T) {
	w, c := newBucket(t, 1)
	c.expect(200, "PUT", "/photos/a", []byte("a"))
	asked := w.Machines[0]
	is := func(want outage.SurvivableFailure, everything bool) {
		t.Helper()
		s := asked.Node.Cluster().Status().Needs.FaultTolerance()
		all := s.Now.Reads == s.Partitions && s.Now.Writes == s.Partitions
		if s.Survives() != want || all != everything {
			t.Errorf("survives the loss of %s; stopped now: %s; want %s", s.Survives(), s.Now.Text(s.Partitions), want)
		}
		status := 200
		if everything {
			status = 503
		}
		c.from(0).expect(status, "GET", "/photos/a", nil)
		c.from(0).expect(status, "PUT", "/photos/b", []byte("b"))
		if err := asked.Node.CheckServing(); (err != nil) != everything {
			t.Errorf("ready: %v", err)
		}
	}
	is(outage.AnyZone, false)
	w.Crash(w.Machines[1])
	w.mustRun(t, 2*table.LeaseDuration)
	is(outage.Nothing, false)
	w.Crash(w.Machines[2])
	w.mustRun(t, 2*table.LeaseDuration)
	is(outage.Nothing, true)
	w.BootIfDown(w.Machines[1])
	w.BootIfDown(w.Machines[2])
	w.mustRun(t, 30*time.Second)
	is(outage.AnyZone, false)
}

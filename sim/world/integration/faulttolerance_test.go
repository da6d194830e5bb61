package integration

import (
	"slices"
	"testing"
	"time"

	"granary/core/layout/outage"
	"granary/core/store/table"
	"granary/sim/world"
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

// TestReadyNodesCountTowardsQuorums checks the promise on which a rolling restart relies: as soon as all nodes report
// that they are ready, one of them may stop. The node that starts first is the critical one, because it finds no peer
// that could confirm its store, and may obtain its lease before it asks again.
func TestReadyNodesCountTowardsQuorums(t *testing.T) {
	leaseCameFirst := false
	for seed := range uint64(24) {
		w, c := newBucket(t, seed)
		c.expect(200, "PUT", "/photos/a", []byte("a"))
		for _, m := range w.Machines {
			w.Kill(m)
		}
		w.BootIfDown(w.Machines[0])
		w.mustRun(t, 200*time.Millisecond)
		w.BootIfDown(w.Machines[1])
		w.BootIfDown(w.Machines[2])

		notReady := func(m *world.Machine) bool { return m.Down() || m.Node.CheckServing() != nil }
		for start := w.Sched.Now(); slices.ContainsFunc(w.Machines, notReady); w.mustRun(t, time.Millisecond) {
			if w.Sched.Now()-start > 10*time.Second {
				t.Fatalf("seed %d: the nodes do not become ready", seed)
			}
			if first := w.Machines[0]; first.HoldsLease() && !first.RollbackChecked() {
				leaseCameFirst = true
			}
		}
		for _, m := range w.Machines {
			if !m.RollbackChecked() {
				t.Errorf("seed %d: %s is ready, but its store refuses reads", seed, m.Name)
			}
		}
		w.Kill(w.Machines[2])
		c.from(0).expect(200, "GET", "/photos/a", nil)
	}
	if !leaseCameFirst {
		t.Error("no seed gave the first node a lease before its store was confirmed")
	}
}

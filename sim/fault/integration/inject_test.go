package integration

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"granary/netsim"
	"granary/sim/fault"
	"granary/sim/net"
	"granary/sim/testtier"
	"granary/sim/world"
)

// formed returns a cluster of three machines a1, b1, c1 in three zones.
func formed(t *testing.T) *world.World {
	t.Helper()
	testtier.SkipSlow(t)
	w, err := world.New(world.DefaultOptions(1, netsim.UniformTopology("three", 3, 1,
		netsim.Path{Delay: 10 * time.Millisecond}, netsim.Path{})))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	return w
}

func run(t *testing.T, w *world.World, d time.Duration) {
	t.Helper()
	if err := w.Sched.Run(d); err != nil {
		t.Fatal(err)
	}
}

// TestEveryKindHappensAndEnds injects each kind of fault and checks that its effect begins and ends.
// Rollbacks are covered by TestRollbackOnlyWhenDetectable.
func TestEveryKindHappensAndEnds(t *testing.T) {
	down := func(names ...string) func(w *world.World) bool {
		return func(w *world.World) bool {
			for _, m := range w.Machines {
				if m.Down() != slices.Contains(names, m.Name) {
					return false
				}
			}
			return true
		}
	}
	reaches := func(from, to string, want bool) func(w *world.World) bool {
		return func(w *world.World) bool {
			got, err := w.Net.Model().Reaches(from, to)
			return err == nil && got == want
		}
	}
	skew := func(w *world.World) time.Duration { return w.Machines[0].Env.Wall().Sub(w.Env.Wall()) }
	slow := func(w *world.World) bool { // a call to a node that is up takes long
		at, ok, err := w.Net.Model().Send(w.Sched.Now(), "a1", "b1", 100, func() uint64 { return 0 })
		return err != nil || !ok || at-w.Sched.Now() > 100*time.Millisecond
	}
	for _, tt := range []struct {
		line   string
		during func(w *world.World) bool
	}{
		{line: "0s crash a1 for 5s", during: down("a1")},
		{line: "0s kill a1 for 5s", during: down("a1")},
		{line: "0s pause a1 for 5s", during: func(w *world.World) bool { return w.Machines[0].Env.Paused() }},
		{line: "0s zone-loss b for 5s", during: down("b1")},
		{line: "0s restarts * 7 for 9s", during: func(w *world.World) bool { return !down()(w) }},
		{
			line:   "0s torn-write a1 for 5s",
			during: func(w *world.World) bool { return w.Machines[0].Disk.Interrupt != nil },
		},
		{line: "0s sync-failure a1 1 for 5s", during: nil},
		{line: "0s store-failure a1 for 5s", during: nil},
		{line: "0s isolate a1 for 5s", during: reaches("a1", "b1", false)},
		{line: "0s partition a for 5s", during: reaches("a1", "b1", false)},
		{line: "0s one-way a>b for 5s", during: reaches("a1", "b1", false)},
		{line: "0s flap a 800ms for 5s", during: reaches("a1", "b1", false)}, // off at 0.8 s, on at 1.6 s
		{line: "0s latency a>b 200ms for 5s", during: slow},
		{line: "0s loss a>b 1000000 for 5s", during: slow},
		{line: "0s clock a1 -30s for 5s", during: func(w *world.World) bool { return skew(w) == -30*time.Second }},
		{line: "0s clock-jumps a1 30s for 5s", during: func(w *world.World) bool { return skew(w) != 0 }},
		{line: "0s slow-disk a1 9 for 5s", during: func(w *world.World) bool { return w.Machines[0].Disk.Slow == 9 }},
		{line: "0s dead-disk a1 for 5s", during: func(w *world.World) bool { return w.Machines[0].Disk.Dead }},
		{
			line: "0s full-disk a1 2 for 5s",
			during: func(w *world.World) bool {
				return w.Machines[0].Disk.Capacity == 8192
			},
		},
		{line: "0s rot a1 3 for 5s", during: nil},
		{line: "0s bad-sector a1 3 for 5s", during: nil},
		{
			line: "0s misdirected-write a1 2 for 5s",
			during: func(w *world.World) bool {
				return w.Machines[0].Disk.MisdirectNext == 2
			},
		},
		{line: "0s lost-blocks a1 for 5s", during: nil},
		{line: "0s lost-store a1 for 5s", during: down("a1")},
		{line: "0s layout-change a1 3 for 5s", during: nil},
		{line: "0s row-rot a1 0 for 5s", during: nil},
	} {
		t.Run(tt.line, func(t *testing.T) {
			t.Parallel()
			w := formed(t)
			e, err := fault.Parse(tt.line)
			if err != nil {
				t.Fatal(err)
			}
			in := w.InjectFaults([]fault.Event{e})
			run(t, w, 2*time.Second)
			if tt.during != nil && !tt.during(w) {
				t.Error("it is not there")
			}
			if in.Counts()[e.Kind] != 1 {
				t.Errorf("counted as %v", in.Counts())
			}
			run(t, w, e.For+time.Minute)
			if (tt.during != nil && tt.during(w) && e.Kind != fault.TornWrite) || !down()(w) {
				t.Error("it is still there")
			}
			for _, m := range w.Machines {
				if m.Env.Dead() || m.Node.Cluster().Status().Layout == nil {
					t.Errorf("machine %s does not work", m.Name)
				}
			}
		})
	}
}

// TestNATFaultsResetConnections checks that both faults of a NAT break the connections of its zone, and that no
// more break after they have ended.
func TestNATFaultsResetConnections(t *testing.T) {
	const timeout = int64(50 * time.Millisecond)
	for _, e := range []fault.Event{{Kind: fault.Renumber}, {Kind: fault.NATTimeout, Amount: timeout}} {
		t.Run(string(e.Kind), func(t *testing.T) {
			t.Parallel()
			o, resets := world.DefaultOptions(1, netsim.HomeTopology(1, 0, 0, 0)), 0
			o.Topology.Zones[2].NAT = true
			o.Net.Observe = func(e net.Event) {
				if e.Kind == net.Reset && e.From == "c1" {
					resets++
				}
			}
			w, err := world.New(o)
			if err != nil {
				t.Fatal(err)
			}
			defer w.Close()
			if err := w.FormCluster(); err != nil {
				t.Fatal(err)
			}
			run(t, w, time.Minute)
			e.On = "c"
			e.For = 5 * time.Second
			resets = 0
			w.InjectFaults([]fault.Event{e})
			run(t, w, 3*time.Minute) // an idle connection learns of the loss only when it next sends
			during := resets
			if run(t, w, time.Minute); during == 0 || resets != during {
				t.Errorf("%d resets in three minutes, and %d in the fourth", during, resets-during)
			}
		})
	}
}

// TestFaultsOverlap checks that the end of one fault does not cancel another fault on the same machine or
// path.
func TestFaultsOverlap(t *testing.T) {
	w := formed(t)
	in := w.InjectFaults([]fault.Event{
		{At: 0, Kind: fault.Crash, On: "a1", For: 10 * time.Second}, {
			At:   time.Second,
			Kind: fault.ZoneLoss,
			On:   "a",
			For:  2 * time.Second,
		},
		{At: 0, Kind: fault.Isolate, On: "b1", For: 10 * time.Second},
		{At: time.Second, Kind: fault.Partition, On: "b", For: 2 * time.Second},
		{At: 0, Kind: fault.Kill, On: "c1"},
	})
	run(t, w, 5*time.Second)
	if ok, _ := w.Net.Model().Reaches("b1", "c1"); ok || !w.Machines[0].Down() {
		t.Error("the later fault ended the earlier one")
	}
	in.HealTemporary()
	run(t, w, 5*time.Second)
	if ok, _ := w.Net.Model().Reaches("b1", "c1"); !ok || w.Machines[0].Down() || !w.Machines[2].Down() {
		t.Error("Heal heals all but what is for good")
	}
	in.HealAll()
	run(t, w, 5*time.Second)
	if w.Machines[2].Down() {
		t.Error("HealAll heals what is for good, too")
	}
}

// TestRollbackOnlyWhenDetectable checks that a machine is rolled back only after all peers have persisted a
// later commit of its store than the image contains, and while no other store is lost. The rollback is then
// detected and the machine gets a new store.
func TestRollbackOnlyWhenDetectable(t *testing.T) {
	for _, tt := range []struct {
		name    string
		with    []string
		at      time.Duration // the rollback does not happen before
		happens bool
	}{
		{name: "nothing is missing", at: time.Minute},
		{name: "started since", with: []string{"1s kill a1 for 1s"}, at: 2 * time.Second, happens: true},
		{
			name:    "one hears late",
			with:    []string{"1s kill a1 for 1s", "500ms isolate b1 for 20s"},
			at:      20 * time.Second,
			happens: true,
		},
		{
			name:    "one is down",
			with:    []string{"1s kill a1 for 1s", "500ms crash b1 for 20s"},
			at:      20 * time.Second,
			happens: true,
		},
		{
			name:    "another is lost",
			with:    []string{"4s kill a1 for 1s", "0s lost-store b1 for 10s"},
			at:      12 * time.Second,
			happens: true,
		},
		{name: "one node knows", with: []string{"1s kill a1 for 1s", "500ms isolate b1 for 10m"}, at: time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			w := formed(t)
			a := w.Machines[0]
			before := a.Node.Cluster().RollbackDetector().Heartbeat().Store
			var plan []fault.Event
			for _, line := range append([]string{"0s set-back a1 for 3s"}, tt.with...) {
				e, err := fault.Parse(line)
				if err != nil {
					t.Fatal(err)
				}
				plan = append(plan, e)
			}
			in := w.InjectFaults(plan)
			run(t, w, tt.at)
			if n := in.Counts()[fault.Rollback]; n > 0 {
				t.Errorf("%d times before %v", n, tt.at)
			}
			if tt.happens {
				run(t, w, time.Minute)
			}
			in.HealAll()
			run(t, w, time.Minute)
			if n := in.Counts()[fault.Rollback]; (n == 1) != tt.happens {
				t.Errorf("%d times at the end", n)
			}
			if !a.RollbackChecked() || !a.InSync() {
				t.Fatal("the machine does not work")
			}
			after := a.Node.Cluster().RollbackDetector().Heartbeat().Store
			if other := !bytes.Equal(after, before); other != tt.happens {
				t.Errorf("it has another store: %v", other)
			}
		})
	}
}

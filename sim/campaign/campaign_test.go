package campaign

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/netsim"
	"granary/sim/fault"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// seeds is the number of simulations in the tests. make sim runs hundreds.
var seeds = testtier.Repetitions(3, 10)

// TestSeeds runs whole clusters under faults. No checker may find a violation, and a seed that is run again
// must have the same hash. The first seed is among the quick tests, because it checks the main promises.
func TestSeeds(t *testing.T) {
	results := make(chan *Result, seeds)
	t.Run("seed", func(t *testing.T) {
		for seed := range uint64(seeds) {
			t.Run("", func(t *testing.T) {
				if seed > 0 {
					testtier.SkipSlow(t)
				}
				t.Parallel()
				r := RunSeed(seed, Options{})
				results <- r
				if r.Failed() {
					var b strings.Builder
					r.WriteReport(&b)
					t.Error(b.String())
				}
				if seed < replayed {
					checkReplay(t, r)
				}
			})
		}
	})
	close(results)
	total, runs := NewSummary(), len(results)
	for r := range results {
		total.Add(r)
		if r.Ops < 300 {
			t.Errorf("seed %d: %d operations, want at least 300", r.Seed, r.Ops)
		}
	}
	t.Log(total)
	if len(total.Hashes) != runs {
		t.Errorf("%d distinct hashes of %d seeds", len(total.Hashes), runs)
	}
}

// A node that restarts forgets the request to scrub, so the campaign has to repeat it.
func TestScrubIsRepeatedAfterRestart(t *testing.T) {
	w, err := world.New(world.DefaultOptions(1, netsim.UniformTopology("zones", 3, 1, netsim.Path{}, netsim.Path{})))
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}

	const round = 5 * time.Second
	start, m := w.Sched.Now(), w.Machines[0]
	w.Kill(m)
	w.Sched.After(time.Second, func() { w.Boot(m) })
	err = scrubAndSettle(w, round)
	if rounds := int((w.Sched.Now() - start) / round); err != nil || rounds != 2 {
		t.Errorf("%d rounds and error %v, want 2 rounds", rounds, err)
	}
}

// replayed is the number of simulations that are run again.
var replayed = uint64(testtier.Repetitions(1, 3))

// checkReplay replays a seed with all recording on. If the hashes differ, it reports the first event that differs.
func checkReplay(t *testing.T, a *Result) {
	t.Helper()
	log := func(sched.LogLine) {}
	b := Run(a.Plan, Options{Log: log})
	if a.Hash == b.Hash {
		return
	}
	i := 0
	for i < min(len(a.Checkpoints), len(b.Checkpoints)) && a.Checkpoints[i] == b.Checkpoints[i] {
		i++
	}
	window := [2]uint64{uint64(i) * sched.CheckpointInterval, uint64(i+1) * sched.CheckpointInterval}
	x, y := Run(a.Plan, Options{Window: window}), Run(a.Plan, Options{Window: window, Log: log})
	t.Errorf("seed %d: %s", a.Seed, sched.FirstDifference(x.Trace, y.Trace))
}

// quickOptions returns the options of a quick simulation.
func quickOptions() Options { return Options{Ops: 40, Span: 15 * time.Second} }

// TestPlanRoundTrips checks that a plan can be written and parsed back, and then runs exactly like its seed.
func TestPlanRoundTrips(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(5) {
		p := DrawPlan(seed, quickOptions())
		q, err := ReadPlan([]byte("# a comment\n\n" + p.String()))
		if err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(p, q); d != "" {
			t.Fatalf("seed %d: %s", seed, d)
		}
		if seed == 0 && Run(q, Options{}).Hash != RunSeed(seed, quickOptions()).Hash {
			t.Error("the plan that was read does not run as the seed does")
		}
	}
	head := planHeader + "\nseed 1\n"
	for text, want := range map[string]string{
		"":                            "no plan",
		"seed 1":                      "line 1: a plan begins with",
		head + "sead 2":               `line 3: there is no "sead"`,
		head + "seed x":               "line 3:",
		head + "fault 0s smash a for": "line 3: fault",
		head + `op {"colour":1}`:      `line 3: json: unknown field "colour"`,
		head + "item 1":               "line 3:",
		head:                          "0 zones",
		head + `config {"zones":2,"nodes":["a1","q1"]}`: "q",
	} {
		if _, err := ReadPlan([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

// TestPlanPartsAreIndependent checks that each part of a plan is drawn independently of the others.
func TestPlanPartsAreIndependent(t *testing.T) {
	calm, full := quickOptions(), quickOptions()
	calm.NoFaults = true
	calm.NoHomes = true
	full.NoHomes = true
	a, b := DrawPlan(7, calm), DrawPlan(7, full)
	if len(a.Faults) > 0 || len(b.Faults) == 0 {
		t.Fatalf("%d and %d faults", len(a.Faults), len(b.Faults))
	}
	b.Faults = nil
	b.Config.Victims = nil
	b.Flags = a.Flags
	if d := cmp.Diff(a, b); d != "" {
		t.Error(d)
	}
}

// TestRareStatesExist checks that every required rare state is reported somewhere in the code.
func TestRareStatesExist(t *testing.T) {
	var code strings.Builder
	for _, dir := range []string{"../../core", "../disk", "../world", "../campaign", "../internal/workload"} {
		err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			code.Write(text)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range slices.Concat(RareStates, MailRareStates) {
		if !strings.Contains(code.String(), `Sometimes("`+name+`"`) {
			t.Errorf("nothing in core or sim/disk reports %q", name)
		}
	}
}

// TestPowerCutsExcludeNoSync: if every seed has power cuts, no seed has disks without syncs, since such
// disks may lose acknowledged writes.
func TestPowerCutsExcludeNoSync(t *testing.T) {
	lazy := 0
	for seed := range uint64(100) {
		if DrawPlan(seed, Options{}).Config.NoSync {
			lazy++
		}
		if DrawPlan(seed, Options{Always: []fault.Kind{fault.LostStore, fault.Crash}}).Config.NoSync {
			t.Errorf("seed %d cuts the power of disks that sync nothing", seed)
		}
	}
	if lazy == 0 {
		t.Error("no seed has disks that sync nothing")
	}
}

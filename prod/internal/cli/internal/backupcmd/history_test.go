package backupcmd

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/sim/sched"
	"granary/sim/testtier"
)

// These tests run the backup commands through random histories. This file draws and shrinks a history,
// historysteps_test.go executes it, historyrules_test.go judges it, and historyworld_test.go has the clusters and the
// destination. Source: prod/internal/backup/DESIGN.md, "Random histories".

var (
	historyCount = flag.Int("histories", testtier.Repetitions(8, 200), "number of random histories")
	firstSeed    = flag.Uint64("seed", 1, "seed of the first random history")
	showCommands = flag.Bool("commands", false, "print the steps of each history, and the output of its commands")
)

const day = 24 * time.Hour

// step is an event of a history. It can follow any other step, so that shrinking can remove steps freely.
type step struct {
	description string
	apply       func(*history) error
	seed        uint64 // determines the names of the files that the step creates
}

func newStep(apply func(*history) error, format string, args ...any) step {
	return step{description: fmt.Sprintf(format, args...), apply: apply}
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// drawHistory returns a series of nights, each with a backup that follows some events of the day.
func drawHistory(seed uint64) (steps []step) {
	r := rand.New(rand.NewPCG(seed, 0))
	if r.IntN(4) == 0 {
		steps = append(steps, newStep((*history).enableVersioning, "enable versioning"))
	}
	steps = append(steps, drawSettings(r), drawPut(r))

	// Damage excuses many failures, so a part of the histories has none.
	damagePercent := pick(r, 0, 20, 40, 60)
	for range 4 + r.IntN(7) {
		for range r.IntN(3) {
			steps = append(steps, drawChange(r))
		}
		if r.IntN(100) < damagePercent {
			steps = append(steps, drawDamage(r))
		}
		for r.IntN(5) < 2 {
			steps = append(steps, drawEvent(r))
		}
		steps = append(steps, drawNight(r))
		if r.IntN(300) < damagePercent {
			steps = append(steps, drawLossOfOnlyCopy(r)...)
		}
	}
	steps = append(steps, newStep((*history).settle, "verify everything, and accept any loss"))

	for i := range steps {
		steps[i].seed = r.Uint64()
	}
	return steps
}

var objectKeys = []string{"a", "b", "c", "folder/d", "folder/e"}

// drawPut draws from few contents, so that deleted content sometimes returns. The large size makes packs sparse.
func drawPut(r *rand.Rand) step {
	key := pick(r, objectKeys...)
	letter := 'A' + r.Int32N(8)
	size := pick(r, 2000, 3000, 30_000)
	put := func(h *history) error { return h.owner.putObject(key, strings.Repeat(string(letter), size)) }
	return newStep(put, "put %d times %c into %s", size, letter, key)
}

func drawChange(r *rand.Rand) step {
	if r.IntN(4) > 0 {
		return drawPut(r)
	}
	keys := pick(r, objectKeys, []string{pick(r, objectKeys...)})
	return newStep(func(h *history) error { return h.owner.deleteObjects(keys) }, "delete %v", keys)
}

func drawDamage(r *rand.Rand) step {
	d := damage{
		prefix:   pick(r, "p", "p", "p", "p", "q", "q", "q", "q", "x", "x", "cx", "granary.", "kopia."),
		age:      r.IntN(pick(r, 3, 6, 30)),
		kind:     pick(r, removeFile, removeFile, flipBit, flipBit, truncateFile),
		permille: r.IntN(1000),
	}
	if d.prefix == "x" && r.IntN(2) == 0 {
		d.kind = removeWithCopy
	}
	return newStep(func(h *history) error { return h.damageFile(d) }, "damage %+v", d)
}

// drawLossOfOnlyCopy damages a run whose data is then deleted from the cluster, so that no later run repairs it.
// Independent steps would seldom combine to that.
func drawLossOfOnlyCopy(r *rand.Rand) []step {
	d := damage{
		prefix:   pick(r, "p", "p", "q"),
		kind:     pick(r, removeFile, flipBit),
		permille: r.IntN(500),
	}
	if d.prefix == "q" {
		d.age = 1 // the newest has only the copy of the run's record
	}
	return []step{
		drawPut(r),
		newNight("create", 0, fault{}),
		newStep(func(h *history) error { return h.damageFile(d) }, "damage %+v", d),
		newStep(func(h *history) error { return h.owner.deleteObjects(objectKeys) }, "delete everything"),
		newNight("run", 1, fault{kind: pick(r, kill, kill, terminate, loseReports), point: r.IntN(60)}),
	}
}

func drawRetention(r *rand.Rand) retention {
	// A retention of 40 runs exceeds the default, so that the rules notice if the default replaces it.
	return retention{Keep: pick(r, 1, 1, 2, 3, 40), KeepMonthly: pick(r, 0, 2, 3)}
}

func drawSettings(r *rand.Rand) step {
	stated := drawRetention(r)
	if r.IntN(6) == 0 {
		stated = retention{}
	}
	edit := func(h *history) error {
		h.stated = stated
		return nil
	}
	return newStep(edit, "give the job the flags %q", formatRetention(stated))
}

// drawFault returns a fault at one of the first points of a command, or no fault.
func drawFault(r *rand.Rand, points int) fault {
	if r.IntN(5) < 3 {
		return fault{}
	}
	return fault{
		kind:  pick(r, kill, kill, kill, kill, terminate, loseReports, refuseObjects),
		point: r.IntN(points),
	}
}

func drawNight(r *rand.Rand) step {
	return newNight(pick(r, "run", "run", "run", "create"), pick(r, 1, 1, 2, 3, 30, 0), drawFault(r, 80))
}

func newNight(command string, reread int, f fault) step {
	return newStep(func(h *history) error { return h.backUp(command, reread, f) },
		"a day later, backup %s --reread %d%v", command, reread, f)
}

func drawEvent(r *rand.Rand) step {
	kept, f := drawRetention(r), drawFault(r, 24)
	flags := formatRetention(kept)
	jump := pick(r, 5, 31, 31, 31, 400, -3, -45)
	jumpDate := newStep(func(h *history) error {
		h.disk.advance(time.Duration(jump) * day)
		return nil
	}, "move the date by %d days", jump)
	ending := pick(r, kill, terminate)

	return pick(r,
		jumpDate,
		jumpDate,
		jumpDate,
		drawSettings(r),
		newStep(func(h *history) error { return h.confirmRetention(kept, f) }, "backup retention %s%v", flags, f),
		newStep(func(h *history) error { return h.prune(kept, f) }, "backup prune %s%v", flags, f),
		newStep(func(h *history) error { return h.releaseRun(f) }, "release the oldest kept run%v", f),
		newStep(func(h *history) error { return h.check(f) }, "backup check%v", f),
		newStep((*history).forget, "backup forget"),
		newStep(func(h *history) error { return h.runOtherCluster(kept) }, "another cluster's job has %s", flags),
		newStep(func(h *history) error { return h.recoverCluster(kept) }, "recover, and give the job %s", flags),
		newStep(func(h *history) error { return h.recoverCluster(retention{}) }, "recover, and give the job no flags"),
		newStep(func(h *history) error { return h.makeShortAttempts(ending) }, "short attempts, each %s", ending),
	)
}

// shrinkHistory removes steps for as long as the history still breaks the same rule.
func shrinkHistory(steps []step, failure error) ([]step, error) {
	broken, _ := errors.AsType[rule](failure)
	for previous := 0; previous != len(steps); {
		previous = len(steps)
		for i := len(steps) - 1; i >= 0; i-- {
			shorter := slices.Concat(steps[:i], steps[i+1:])
			err := runHistory(shorter)
			if got, _ := errors.AsType[rule](err); err != nil && got == broken {
				steps, failure = shorter, err
			}
		}
	}
	return steps, failure
}

func TestRandomHistories(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := *firstSeed; seed < *firstSeed+uint64(*historyCount); seed++ {
		steps := drawHistory(seed)
		err := runHistory(steps)
		if err == nil {
			continue
		}
		t.Errorf("%v\nReplay it with: make backup-histories SEED=%d N=1", err, seed)
		if *showCommands || testing.Short() { // -short lists all failures instead of shrinking the first
			continue
		}

		steps, err = shrinkHistory(steps, err)
		var list strings.Builder
		for i, s := range steps {
			fmt.Fprintf(&list, "%3d. %s\n", i+1, s.description)
		}
		t.Fatalf("The history shrinks to:\n%s%v", &list, err)
	}
}

// Each mutant undoes a fix. Its seed only shortens the search for a history that notices.
func TestHistoriesDetectMutants(t *testing.T) {
	if !sched.MutantsBuilt {
		t.Skip("run make mutants")
	}
	const historiesMax = 200
	for _, tt := range []struct {
		mutant string
		breaks rule
		seed   uint64
	}{
		{"backup: each attempt verifies anew", ruleProgress, 2},
		{"backup: unreported damage is forgotten", ruleWarning, 5},
		{"backup: a damaged run has no substitute", ruleSubstitute, 10},
		{"backup: the stored retention is ignored", ruleRetention, 1},
	} {
		t.Run(tt.mutant, func(t *testing.T) {
			t.Setenv("GRANARY_MUTANT", tt.mutant)
			for seed := tt.seed; seed < tt.seed+historiesMax; seed++ {
				if err := runHistory(drawHistory(seed)); errors.Is(err, tt.breaks) {
					t.Logf("seed %d: %v", seed, err)
					return
				}
			}
			t.Errorf("no history breaks the rule that %v", tt.breaks)
		})
	}
}

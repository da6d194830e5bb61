//go:build mutants

package campaign

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/sim/check"
	"granary/sim/explore"
	"granary/sim/fault"
	"granary/sim/model/checker"
	"granary/sim/testtier"
)

// mutant is a protocol step that is broken on purpose, with the campaign that must detect it.
type mutant struct {
	name  string
	seeds uint64 // number of seeds in the campaign; 0: the directed plan in testdata
	o     Options
	by    []check.ViolationKind
	// ends, if set, is part of the error with which nodes stop because they detect their own data loss.
	ends string
}

var mutants = []mutant{
	{"quorum of one", 0, Options{}, []check.ViolationKind{check.Stale, check.Lost, check.Resurrected}, ""},
	{"table: superseded counts as newest", 0, Options{},
		[]check.ViolationKind{check.Lost, check.Stale, check.Resurrected}, ""},
	{"table: unknown outcome reported as failure", 16, Options{}, []check.ViolationKind{check.FailedWriteSeen}, ""},
	{"anti-entropy: row without its parts", 6, Options{}, []check.ViolationKind{check.Diverged}, ""},
	{"anti-entropy: differing rows count as equal", 6, Options{}, []check.ViolationKind{check.Diverged}, ""},
	{"anti-entropy: global tables only", 6, Options{}, []check.ViolationKind{check.Diverged}, ""},
	{"reclaim: references keyed by upload", 5, Options{}, nil, ""},
	{"block: reference does not fetch its block", 5, Options{}, nil, ""},
	{"block: blocks without references stay", 5, Options{}, nil, ""},
	{"block: resync fetches blocks in transit", 8, calmHomes(), []check.ViolationKind{check.DuplicateBlock}, ""},
	{"gc: tombstones stay", 2, Options{FastGC: true}, []check.ViolationKind{check.Leaked}, ""},
	{
		name: "kv: acknowledged before the sync",
		by:   []check.ViolationKind{check.Lost},
		ends: "not enough replicas answered",
	},
	{"block: not verified", 0, Options{}, []check.ViolationKind{check.WrongBytes}, ""},
	{"object: guessed block not compared", 0, Options{}, []check.ViolationKind{check.WrongBytes}, ""},
	{"listing: filters before merging", 0, Options{}, []check.ViolationKind{check.ListGhost}, ""},
	{"listing: one witness is enough", 0, Options{}, []check.ViolationKind{check.ListMissing}, ""},
	{"membership: a rolled-back store serves", 96,
		Options{Always: []fault.Kind{fault.Rollback}, Items: true, Span: time.Minute}, nil, ""},
	{"loss: the last node waits for a witness", 0, Options{}, []check.ViolationKind{check.SurvivorsNotServing}, ""},
	{"loss: unsynced survivors do not serve", 0, Options{}, []check.ViolationKind{check.SurvivorsNotServing}, ""},
	{"k2v: the nearest replica judges", 6, Options{Items: true}, []check.ViolationKind{check.ItemUnseen}, ""},
	{"k2v: token ignored", 6, Options{Items: true}, []check.ViolationKind{check.ItemSuperseded}, ""},
	{"k2v: token ignored", 20, Options{Focus: modelTopic}, []check.ViolationKind{checker.Disagrees}, ""},
	{"object: a commit carries several block lists", 200, Options{Focus: modelTopic},
		[]check.ViolationKind{check.Exposed}, ""},
	{"object: a part copy adds no references", 20, Options{Focus: modelTopic}, nil, ""},
	{"k2v: a retry is not marked", 12, Options{Focus: retriesTopic}, []check.ViolationKind{check.ItemSuperseded}, ""},
	{"rpc: timeouts ignore the round trip", 200, Options{Focus: linksTopic},
		[]check.ViolationKind{check.FailedOnLivingLink}, ""},
	{"k2v: the last writer wins", 6, Options{Items: true}, []check.ViolationKind{check.ItemLost}, ""},
	{"k2v: token covers siblings", 6, Options{Items: true}, []check.ViolationKind{check.ItemLost}, ""},
	{"lock: the end of a retention overflows", 8, Options{Locks: true},
		[]check.ViolationKind{check.StillRetained}, ""},
	{"lifecycle: a bucket is walked only once", 4, Options{Background: true},
		[]check.ViolationKind{check.NotExpired}, ""},
	{"notify: a refused message counts as delivered", 4, Options{Background: true},
		[]check.ViolationKind{check.Undelivered}, ""},
	{"replication: a failed key is acknowledged", 4, Options{Replication: true},
		[]check.ViolationKind{check.ReplicaDiffers}, ""},
	{"sleep: no restart", 40, Options{Focus: "sessions", Always: []fault.Kind{fault.Suspend}},
		[]check.ViolationKind{check.LateRevocation}, ""},
	householdMutant("identity: a claim replaces its rival", check.UsedTwice),
	householdMutant("identity: interrupted acceptance not completed", check.ValidCredentialRefused),
	householdMutant("global lease: endless", check.LateRevocation),
	householdMutant("passkey: a challenge can be redeemed twice", check.UsedTwice),
	householdMutant("passkey: the local copy decides", check.LateRevocation),
	householdMutant("object: fallback without references", check.Lost),
	sessionsMutant("session: a use undoes a sign-out", check.LateRevocation),
	sessionsMutant("session: URLs outlive the sign-out", check.LateRevocation),
	sessionsMutant("session: enabling a user revives it", check.LateRevocation),
	sessionsMutant("session: a sign-out ends all", check.ValidCredentialRefused),
	rollbackMutant("merge: one source is enough", check.Undone),
	rollbackMutant("merge: no approval is needed", check.MergedUnsafely),
	rollbackMutant("migration: a rebuilt store is never trusted", check.MergedUnsafely),
	rollbackMutant("merge: no snapshots", check.MergedUnsafely),
	rollbackMutant("gc: a rolled-back store joins", check.Undone),
	ledgerMutant("pause: a restore pauses nothing", check.LastCopyLost),
	ledgerMutant("replication: a deletion overtakes its copy", check.ReplicaCopyLost),
	ledgerMutant("replication: imported versions are not recognized", check.ReplicaDiffers),
	{"replication: an old change removes a later null version", 0, Options{},
		[]check.ViolationKind{check.LastCopyLost}, ""},
	{"replication: imports need a recorded version", 0, Options{}, []check.ViolationKind{check.ReplicaDiffers}, ""},
	{"replication: imports are sought on one page", 0, Options{}, []check.ViolationKind{check.ReplicaDiffers}, ""},
	{"space: a migration waits for the blocks of a full node", 0, Options{},
		[]check.ViolationKind{check.StaysFull}, ""},
	{"space: a full node stays out of sync", 0, Options{}, []check.ViolationKind{check.StaysFull}, ""},
	{"space: a full source fails a copy", 0, Options{}, []check.ViolationKind{check.StaysFull}, ""},
	{"space: a former replica removes blocks unasked", 0, Options{}, []check.ViolationKind{check.Destroyed}, ""},
	{"mail: no look after the claim", 20, Options{Mail: true}, []check.ViolationKind{check.MailUIDReused}, ""},
	{"mail: entry before raw", 20, Options{Mail: true}, []check.ViolationKind{check.MailUnreadable}, ""},
	{"mail: the pointer is not read again", 20, Options{Mail: true}, []check.ViolationKind{check.MailLost}, ""},
	{"mail: rows deleted as a range", 20, Options{Mail: true},
		[]check.ViolationKind{check.MailGhost, check.MailFlags}, ""},
	{"mail: a late change is not written again", 40, Options{Mail: true}, []check.ViolationKind{check.MailStale}, ""},
	{"mail: a gap is not written down", 200,
		Options{Mail: true, MailFormat: 1, Always: []fault.Kind{fault.Congestion}},
		[]check.ViolationKind{check.MailBelowUIDNext}, ""},
	{"mail: a slow renumbering is not aborted", 40,
		Options{Mail: true, MailFormat: 1, Always: []fault.Kind{fault.Congestion}},
		[]check.ViolationKind{check.MailDuplicated}, ""},
	{"mail: a stalled claim is skipped", 30, Options{Mail: true, MailFormat: 2, Always: []fault.Kind{fault.Congestion}},
		[]check.ViolationKind{check.MailRenumbered}, ""},
	{"mail: absence counts as evidence", 3, Options{Mail: true}, []check.ViolationKind{check.MailCollected}, ""},
	{"mail: only a checkpointed expunge expires", 20, Options{Mail: true},
		[]check.ViolationKind{check.MailLeaked}, ""},
	{"mail: an error of the store as 550", 10, Options{Mail: true}, []check.ViolationKind{check.MailRefused}, ""},
	{"mail: a claim is recognized only by its key", 0, Options{}, []check.ViolationKind{check.MailDuplicated}, ""},
}

func householdMutant(name string, by check.ViolationKind) mutant {
	return mutant{name: name, seeds: 80, o: Options{Focus: "household"}, by: []check.ViolationKind{by}}
}

func sessionsMutant(name string, by check.ViolationKind) mutant {
	return mutant{name: name, seeds: 40, o: Options{Focus: "sessions"}, by: []check.ViolationKind{by}}
}

func rollbackMutant(name string, by check.ViolationKind) mutant {
	return mutant{name: name, seeds: 80, o: Options{Focus: "rollback"}, by: []check.ViolationKind{by}}
}

func ledgerMutant(name string, by check.ViolationKind) mutant {
	return mutant{name: name, seeds: 80, o: Options{Focus: ledgerTopic}, by: []check.ViolationKind{by}}
}

// campaignOptions returns the options of a mutant's campaign.
func (m mutant) campaignOptions() Options {
	o := m.o
	o.NoHomes = true      // slow links and calm runs leave fewer chances to notice a mutant
	o.NoCongestion = true // and so do throttled writes
	if o.Mutants = []string{m.name}; !o.Mail {
		o.Ops, o.Span = 120, max(o.Span, quickOptions().Span)
	}
	return o
}

// detection holds the violation that exposed a mutant, and the number of seeds needed.
type detection struct {
	v     check.Violation
	seeds uint64 // number of seeds until then
}

// firstSeeds lets the campaign of a mutant that few seeds reveal begin near one of them. All others begin at 0.
var firstSeeds = map[string]uint64{
	"mail: the pointer is not read again":       64,
	"membership: a rolled-back store serves":    368,
	"replication: a failed key is acknowledged": 8, // the comparison of listings repairs all but a deletion
}

// findViolation runs a mutant's campaign until a checker finds a violation.
func (m mutant) findViolation(t *testing.T) (f detection, ok bool) {
	t.Helper()
	notices := func(r *Result) bool {
		if m.ends != "" && r.Err != nil && strings.Contains(r.Err.Error(), m.ends) {
			f.v.Kind = "the check of the nodes' own stores"
			return true
		}
		for _, v := range r.Violations {
			if f.v = v; m.by == nil || slices.Contains(m.by, v.Kind) {
				return true
			}
		}
		return false
	}
	if m.seeds == 0 {
		p := m.plan(t)
		if r := Run(p, Options{}); r.Failed() {
			t.Errorf("the plan fails without the mutant: %v %v", r.Err, r.Violations)
		}
		p.Mutants = []string{m.name}
		return f, notices(Run(p, Options{}))
	}
	for seed := range m.seeds {
		if f.seeds = seed + 1; notices(RunSeed(firstSeeds[m.name]+seed, m.campaignOptions())) {
			return f, true
		}
	}
	return f, false
}

func (m mutant) planFile() string {
	return filepath.Join("testdata", strings.NewReplacer(": ", "-", " ", "-").Replace(m.name)+".plan")
}

// checkEveryPlanHasMutant fails for a saved plan that no mutant uses. A plan places its faults by time, so it stops
// reaching its defect when the timing changes, and only a mutant reveals that.
func checkEveryPlanHasMutant(t *testing.T) {
	files, err := filepath.Glob("testdata/*.plan")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if !slices.ContainsFunc(mutants, func(m mutant) bool { return m.seeds == 0 && m.planFile() == file }) {
			t.Errorf("%s has no mutant that makes it fail", file)
		}
	}
}

// plan reads a mutant's directed plan.
func (m mutant) plan(t *testing.T) *Plan {
	t.Helper()
	file := m.planFile()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	p, err := ReadPlan(text)
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return p
}

// TestMutants enables mutants that break protocol steps. The expected checker must detect each within a few
// seeds or in a hand-written plan. The remaining mutants are covered by tests of other packages.
func TestMutants(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	checkEveryPlanHasMutant(t)
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			f, ok := m.findViolation(t)
			if !ok {
				t.Fatalf("no checker found it in %d seeds; last violation: %v", m.seeds, f.v)
			}
			where := fmt.Sprintf("%d of at most %d seeds", f.seeds, m.seeds)
			if m.seeds == 0 {
				where = "its plan"
			}
			t.Logf("found by %q in %s: %v", f.v.Kind, where, f.v)
		})
	}
}

// TestLongRequestsSpanMigrations shows that generated requests still outlast the move of all their replicas. It skips
// the seeds without long requests.
func TestLongRequestsSpanMigrations(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	const seeds = 600
	for _, name := range []string{"object: a layout change strands the block lists of an upload",
		"object: a layout change strands the block lists of a copy"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lacksList := func(v check.Violation) bool { return strings.Contains(v.Text, "block list") }
			for seed := range uint64(seeds) {
				p := DrawPlan(seed, Options{Focus: modelTopic, Mutants: []string{name}})
				if p.Config.hasLongRequests() && slices.ContainsFunc(Run(p, Options{}).Violations, lacksList) {
					t.Logf("found by seed %d", seed)
					return
				}
			}
			t.Errorf("no checker found it in %d seeds", seeds)
		})
	}
}

// TestShrink shrinks a plan that fails because of three of its operations. The result must fail in the same
// way, with a fraction of the lines.
func TestShrink(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	p := mutant{name: "quorum of one"}.plan(t)
	p.Mutants = []string{"quorum of one"}
	noise := DrawPlan(0, quickOptions())
	p.Items = noise.Items
	for _, op := range noise.Ops {
		op.ID += 100
		op.Client += 3
		op.Node %= len(p.Config.Nodes)
		p.Ops = append(p.Ops, op)
	}
	const runs = 16
	q, err := Shrink(p, runs, nil)
	if err != nil {
		t.Fatal(err)
	}
	size := func(p *Plan) int { return len(p.Faults) + p.operationCount() + len(p.Config.Nodes) }
	if size(q) > size(p)/2 {
		t.Errorf("%d lines of %d are left", size(q), size(p))
	}
	same := func(v check.Violation) bool { return v.Kind == check.Stale }
	if r := Run(q, Options{}); !slices.ContainsFunc(r.Violations, same) {
		t.Errorf("it does not fail with %q any more: %v", check.Stale, r.Violations)
	}
	q.Mutants = nil
	if _, err := Shrink(q, runs, nil); err != explore.ErrPlanPasses {
		t.Errorf("a plan that passes: %v", err)
	}
}

// TestReportFiles checks that a failure report contains all its files.
func TestReportFiles(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	o := quickOptions()
	o.Mutants = []string{"quorum of one"}
	for seed := uint64(0); ; seed++ {
		r := RunSeed(seed, o)
		if len(r.Violations) == 0 || r.Violations[0].Op < 0 {
			continue
		}
		files := ReportFiles(r.Plan)
		for name, want := range map[string]string{
			"report.txt":     "replay: go run ./sim/cmd/sim -seed",
			"failing.plan":   planHeader,
			"nodes.log":      "info",
			"history.html":   "<html",
			"space-time.svg": "bytes, ",
			"trace.json":     "traceEvents",
		} {
			if !strings.Contains(string(files[name]), want) {
				t.Errorf("%s has no %q", name, want)
			}
		}
		return
	}
}

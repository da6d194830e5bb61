package scenario

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"granary/sim/check"
	"granary/sim/internal/enumerate"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// play runs a scenario, and requires that all its steps happen.
func play(t *testing.T, o Options, text string) enumerate.Result {
	t.Helper()
	testtier.SkipSlow(t, "TestNewReplicaTakesNoPurgedRow", "TestRetriedWriteLeavesOneVersion")
	s, err := enumerate.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	result := o.Run(s)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(check.SavePictures(result.Violations...))
		}
	})
	if unreached := result.Unreached(); len(unreached) > 0 && !result.Failed() {
		t.Errorf("the messages of these steps never arrived: %v", unreached)
	}
	return result
}

// Each of these scenarios fails if a past defect returns, which its mutant shows.
func TestPastDefects(t *testing.T) {
	const missing = " subject=object state=missing; "
	for _, c := range []struct {
		mutant, scenario string
		want             check.ViolationKind // empty for a panic
		// oldCoordinators is set if the defect needs a write that only its coordinator stores, as up to version 0.4.
		oldCoordinators bool
	}{
		{
			mutant: "conditional: a new replica rules out a fast proposal",
			want:   check.Resurrected,
			scenario: "replicas=3 subject=object state=live; hold at request 1 of table.resolve_pending d>a; " +
				"hold at request 1 of table.resolve_pending d>b; shrink c; wait 1s; crash c; release; wait 10s; " +
				"remove a; wait purge; grow c; hold at request 1 of table.resolve_pending c>a; " +
				"hold at request 1 of table.resolve_pending c>d; heal; wait 1s; create c",
		},
		{
			mutant:   "conditional: recovery waits for replacements",
			want:     check.NotInSync,
			scenario: "replicas=2" + missing + "create a; get c; wipe a at reply 1 of table.paxos a>b",
		},
		{
			mutant:          "conditional: a newer row blocks recovery",
			want:            check.NotInSync,
			oldCoordinators: true,
			scenario: "replicas=2 subject=object state=purged read-after-write previous-level; wipe a; wait 300ms; " +
				"isolate a; put a; create b",
		},
		{
			mutant: "conditional: a newer row blocks recovery",
			want:   check.NotInSync,
			scenario: "replicas=4 subject=object state=purged read-after-write previous-level; wipe ab; isolate ab; " +
				"put a; create d",
		},
		{
			mutant:   "revert: a ballot has an event",
			want:     check.Undelivered,
			scenario: "replicas=3" + missing + "create a; get d; restart a at reply 1 of table.paxos a>a",
		},
		{
			mutant: "revert: a ballot forgets the purge mark",
			want:   check.ItemSuperseded,
			scenario: "replicas=2 subject=item state=purged; restore a; create b; " +
				"restart b at reply 1 of table.paxos b>b",
		},
		{
			mutant: "revert: a restored store keeps its acceptors",
			want:   check.Resurrected,
			scenario: "replicas=3" + missing + "crash c; create a; image a at reply 2 of table.paxos a>a; " +
				"heal; get b; remove b; wait purge; restore a; isolate a",
		},
		{
			mutant: "conditional: a former replica keeps its proposals",
			want:   check.Resurrected,
			scenario: "replicas=3" + missing + "create b; drop at request 1 of table.paxos b>a; " +
				"isolate c at reply 2 of table.paxos b>c; wait 1s; drain c; wait 150s; remove b; wait purge; " +
				"grow c; restart c; heal; wait 30s",
		},
		{
			mutant:   "revert: an empty decision is indexed",
			scenario: "replicas=3" + missing + "wipe a; drain b; create a",
		},
		{
			mutant: "revert: a refusal hides an unknown outcome",
			want:   check.ListMissing,
			scenario: "replicas=3 subject=locked state=expired; stall c; remove a; " +
				"lag b at request 2 of table.paxos a>b",
		},
		{
			mutant:   "revert: a ballot repeats an old change",
			want:     check.Diverged,
			scenario: "replicas=4 subject=locked state=expired; restore b; stall d; remove b",
		},
		{
			mutant:          "revert: a new replica repeats an old change",
			want:            check.Diverged,
			oldCoordinators: true,
			scenario: "replicas=2 subject=object state=purging more-keys=15 seed=43 read-after-write previous-level; " +
				"delay 80% of replies of table.,k2v. c>abc by 1s; shrink b; " +
				"load delete,replace,follow,create,create,remove,put over 5.193s; wait 20ms; stall b; wait 5.868s; " +
				"heal; clear; wait purge; lose 40% of requests of " +
				"table.paxos,table.write,table.fetch,table.list,k2v. abc>abc per link and 39ms; grow b; " +
				"load put,delete,get,inspect,follow,create,create,remove,delete over 52ms",
		},
		{
			mutant: "revert: a late write repeats its change",
			want:   check.Diverged,
			scenario: "replicas=3 subject=locked state=live more-keys=15 seed=30; " +
				"delay 50% of requests of table.paxos,table.write,k2v. abcd>b by 2m0s; " +
				"load put,create,remove,inspect,create,create,remove,put over 394ms",
		},
		{
			mutant: "conditional: a late decision is merged",
			want:   check.Resurrected,
			scenario: "replicas=3" + missing + "delay 100% of requests of table.paxos a>c by 2m0s; create a; calm; " +
				"remove b; wait purge",
		},
		{
			mutant:          "revert: an object row arrives alone",
			want:            check.Stale,
			oldCoordinators: true,
			scenario: "replicas=2 subject=version state=purged more-keys=15 seed=347; wait 874ms; wait 1.252s; heal; " +
				"isolate a; load create,remove,get,inspect,create,create,remove,put over 48ms; shrink a",
		},
		{
			mutant: "revert: a former replica brings old rows",
			want:   check.Resurrected,
			scenario: "replicas=3 subject=object state=live; lose 100% of messages of table.,cluster.gossip b>abcd; " +
				"lose 100% of messages of table.,cluster.gossip abcd>b; drain b; wait 20s; remove a; wait purge; " +
				"calm; lose 100% of messages of cluster.gossip b>abcd; " +
				"lose 100% of messages of cluster.gossip abcd>b; wait 90s",
		},
		{
			mutant: "gc: a round passes a pending value",
			want:   check.PollMissed,
			scenario: "replicas=2 subject=item state=live more-keys=15 seed=1; load replace over 40ms; wait 30ms; " +
				"lose 100% of requests of table.paxos abc>abc; wait 40s",
		},
	} {
		mutants := sched.MutantsToTest(c.mutant)
		if c.oldCoordinators && sched.MutantsBuilt {
			mutants = append(mutants, "table: the coordinator's replica stores first")
			if control := play(t, Options{Mutants: mutants[1:]}, c.scenario); control.Failed() {
				t.Errorf("scenario %q fails with old coordinators: %v %v", c.scenario, control.Violations, control.Err)
			}
		}
		result := play(t, Options{Mutants: mutants}, c.scenario)
		found := hasViolation(result, c.want) || (c.want == "" && result.Err != nil)
		if (mutants[0] == "" && result.Failed()) || (mutants[0] != "" && !found) {
			t.Errorf("mutant %q, scenario %q: violations %v, error %v", mutants[0], c.scenario, result.Violations,
				result.Err)
		}
	}
}

// A read that has only one of two replies writes its result back. Replicas do not vote on a row that holds only a
// ballot, so the read must not wait for votes. From feature level 8, such a row needs no write-back.
func TestBallotNeedsNoVotes(t *testing.T) {
	const text = "replicas=2 subject=object state=missing previous-level; create a; " +
		"restart a at reply 1 of table.paxos a>a; wait 22s; lose 100% of requests of table.fetch c>b; get c"
	for _, mutant := range sched.MutantsToTest("revert: a ballot needs votes") {
		isServed := false
		log := func(line sched.LogLine) {
			isServed = isServed || strings.Contains(line.Msg, `client 4 get "if/key" absent ok`)
		}
		result := play(t, Options{Mutants: []string{mutant}, Log: log}, text)
		if isServed != (mutant == "") || (mutant == "" && result.Failed()) {
			t.Errorf("mutant %q: served %v, violations %v, error %v", mutant, isServed, result.Violations, result.Err)
		}
	}
}

// A node that is gaining a partition must not take a purged row from a restored store, because a coordinator of version
// 0.1 would spread it. The first mutant stands in for such a coordinator.
func TestNewReplicaTakesNoPurgedRow(t *testing.T) {
	const text = "replicas=2 subject=object state=purged; restore a; drain a; " +
		"hold at request 1 of table.resolve_pending c>b; wait 8s; create b"
	oldCoordinator := sched.MutantsToTest("conditional: a new replica rules out a fast proposal")[0]
	for _, mutant := range append(sched.MutantsToTest("gc: a new replica takes old rows from an unsynced store"), "") {
		result := play(t, Options{Mutants: []string{oldCoordinator, mutant}}, text)
		if (mutant == "" && result.Failed()) || (mutant != "" && !hasViolation(result, check.Resurrected)) {
			t.Errorf("mutant %q: violations %v, error %v", mutant, result.Violations, result.Err)
		}
	}
}

// No image is taken of the empty store of a node that is rejoining, since nobody would join it again after a rollback.
func TestImageOfRejoiningNodeIsSkipped(t *testing.T) {
	result := play(t, Options{}, "replicas=3 subject=item state=missing; drain c; wipe a; "+
		"image abc at request 2 of table.resolve_pending d>b; roll back")
	if result.Failed() {
		t.Errorf("violations %v, error %v", result.Violations, result.Err)
	}
}

// A layout change finishes if a replica loses its store just after the leaving node has stopped serving reads.
func TestStoreIsLostAfterFirstReadFence(t *testing.T) {
	result := play(t, Options{}, "replicas=2 subject=object state=missing more-keys=15 seed=887; drain b; grow b; "+
		"wait 48ms; wipe a")
	if result.Failed() {
		t.Errorf("violations %v, error %v", result.Violations, result.Err)
	}
}

// A store that is lost while a snapshot is being restored starts empty. The restoration does not go on in it.
func TestStoreIsLostDuringRestoration(t *testing.T) {
	result := play(t, Options{}, "replicas=2 subject=object state=live; stall a; reload a; wipe a")
	if result.Failed() {
		t.Errorf("violations %v, error %v", result.Violations, result.Err)
	}
}

func hasViolation(r enumerate.Result, kind check.ViolationKind) bool {
	return slices.ContainsFunc(r.Violations, func(v check.Violation) bool { return v.Kind == kind })
}

// A PUT that granary retries with a higher timestamp leaves one version. If its first version ID has been announced, a
// deletion event retracts it.
func TestRetriedWriteLeavesOneVersion(t *testing.T) {
	var events []string
	log := func(line sched.LogLine) {
		if strings.HasPrefix(line.Msg, "event: ") && strings.Contains(line.Msg, objectKey(mainKey)) {
			events = append(events, line.Msg)
		}
	}
	result := play(t, Options{Log: log}, "replicas=3 subject=version state=missing; put c; "+
		"put a at request 1 of table.write c>a; wait 100ms at request 1 of table.write c>b; "+
		"wait 4s at request 2 of table.write c>a; wait 4s at request 2 of table.write c>b")
	if result.Failed() {
		t.Errorf("violations %v, error %v", result.Violations, result.Err)
	}
	if all := strings.Join(events, "\n"); strings.Count(all, "ObjectCreated") != 3 ||
		strings.Count(all, "ObjectRemoved") != 1 {
		t.Errorf("want three creations and a retraction, but the events are:\n%s", all)
	}
}

// This is a known limit; see core/store/k2v/DESIGN.md. The first put leaves a copy of its value on each replica, and
// the second supersedes only the copy that its token covers. The other copy must vanish once the replicas meet.
// The held messages are those with which a poll and a read would reconcile the copies earlier.
func TestRetriedItemValueIsSupersededLate(t *testing.T) {
	const steps = "replicas=2 subject=item state=missing; put c; drop at request 1 of k2v.merge a>b; " +
		"drop at request 1 of k2v.merge b>a; hold at request 2 of k2v.merge b>a; get b; " +
		"hold at request 1 of table.fetch b>a; put a"
	if result := play(t, Options{}, steps); result.Failed() {
		t.Errorf("after healing: violations %v, error %v", result.Violations, result.Err)
	}
	if result := play(t, Options{}, steps+"; get a"); !hasViolation(result, check.ItemSuperseded) {
		t.Errorf("the documented limit no longer shows: violations %v, error %v", result.Violations, result.Err)
	}
}

func TestOperatorMergesWhenStatusAdvises(t *testing.T) {
	merges := 0
	log := func(line sched.LogLine) {
		if line.Msg == "the operator merges the replicas" {
			merges++
		}
	}
	result := play(t, Options{Log: log},
		"replicas=3 subject=object state=live; replace a; image abc at reply 1 of table.paxos a>b; roll back")
	if result.Failed() || merges == 0 {
		t.Errorf("%d merges, violations %v, error %v", merges, result.Violations, result.Err)
	}
}

// The search of messages is left out, because discovering its messages takes several seconds.
func TestSampleOfSearches(t *testing.T) {
	testtier.SkipSlow(t)
	search, err := NewSearch([]string{Orders, Random}, DefaultReplicas, Options{}.Run)
	if err != nil {
		t.Fatal(err)
	}
	for n := range testtier.Repetitions(12, 300) {
		if r := search.Case(n, Options{}.Run); r.Failed() || len(r.Unreached()) > 0 {
			t.Errorf("%v\nviolations %v, error %v, unreached steps %v", r.Scenario, r.Violations, r.Err, r.Unreached())
			t.Log(check.SavePictures(r.Violations...))
		}
	}
}

// Each drawn case must be valid, and mean the same when it is replayed from its text.
func TestStressCasesReplay(t *testing.T) {
	for n := range 300 {
		drawn := drawStressCase(uint64(n), DefaultReplicas[n%len(DefaultReplicas)])
		s, err := enumerate.Parse(drawn.String())
		setup, setupErr := parseSetup(s.Setup)
		r := &run{Setup: setup, Result: enumerate.Result{Scenario: s}}
		if err = errors.Join(err, setupErr, r.validateSteps()); err != nil || !slices.Equal(s.Steps, drawn.Steps) ||
			setup.String() != drawn.Setup {
			t.Fatalf("%v\nerror %v", drawn, err)
		}
	}
}

// With two replicas a write needs both, so its outcome shows whether noise has hit its message.
func TestNoiseHitsOnlyItsMessages(t *testing.T) {
	for _, c := range []struct{ noise, want string }{
		{noise: "lose 100% of replies of table.write a>b", want: "unknown"},
		{noise: "lose 100% of requests of k2v.,table.wr abc>b per link and 1s", want: "unknown"},
		{noise: "lose 100% of messages of table.write b>a", want: "ok"},
		{noise: "lose 100% of messages of table.paxos a>b", want: "ok"},
		{noise: "lose 100% of messages of table.write a>b; calm", want: "ok"},
		{noise: "delay 100% of messages of table.write a>b by 1s", want: "ok"},
	} {
		var first string
		log := func(line sched.LogLine) {
			if first == "" && strings.HasPrefix(line.Msg, "history: ") {
				first = line.Msg
			}
		}
		result := play(t, Options{Log: log}, "replicas=2 subject=object state=missing; "+c.noise+"; put a; heal")
		if result.Failed() || !strings.Contains(first, "bytes "+c.want) {
			t.Errorf("%s: %s, want %s; violations %v, error %v", c.noise, first, c.want, result.Violations, result.Err)
		}
	}
}

func TestInvalidScenariosAreRefused(t *testing.T) {
	const setup = "replicas=2 subject=version state=live; "
	for _, c := range []struct{ text, want string }{
		{text: "replicas=5 subject=item state=live", want: "replicas must be 2 to 4"},
		{text: "replicas=2 subject=item state=live fast", want: `unknown setting "fast"`},
		{text: "replicas=2 state=live", want: "subject must be"},
		{text: setup + "replace a", want: "unknown action"},
		{text: setup + "put d", want: "nodes a to c"},
		{text: setup + "wipe c", want: "replicas from a to b"},
		{text: setup + "wait long", want: "a duration"},
		{text: "replicas=2 subject=item state=live more-keys=many", want: "more-keys must be"},
		{text: setup + "load put,replace over 1s", want: "with requests from"},
		{text: setup + "lose 30% of packets of table. a>b", want: "lose N% of KIND"},
		{text: setup + "delay 30% of replies of table. a>b", want: "lose N% of KIND"},
		{text: setup + "lose 130% of replies of table. a>b", want: "1% to 100%"},
		{text: setup + "lose 30% of replies of table. a>d", want: "nodes from a to c"},
		{text: setup + "lose 30% of replies of table. a>b per zone and 1s", want: "a spell per one of"},
		{text: setup + "hold at request 1 of table.list a>b", want: "one of the methods"},
	} {
		s, err := enumerate.Parse(c.text)
		if err == nil {
			err = Options{}.Run(s).Err
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got error %v, want %q", c.text, err, c.want)
		}
	}
}

package testbed_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"granary/sim/check"
	"granary/sim/testbed"
	"granary/sim/testbed/abd"
)

func TestScenarioSteps(t *testing.T) {
	const loseStores = "put a1; drop at request 1 of abd.store a1>b1; drop at request 1 of abd.store a1>c1; "
	const holdStores = "put a1; hold at request 1 of abd.store a1>b1; hold at request 1 of abd.store a1>c1; "
	for _, c := range []struct {
		name, steps string
		want        string // the outcomes of the requests before the final ones
	}{
		{name: "puts are numbered", steps: "get a1; put a1; put b1; get c1", want: "absent v1 v2 v2"},
		{name: "a crash lasts", steps: "crash a1; wait 5s; get a1; put b1", want: "failed v1"},
		{name: "an isolation lasts", steps: "isolate a1; put b1; get a1", want: "v1 unknown"},
		{name: "heal", steps: "crash a1; isolate b1; heal; wait 5s; put a1; get b1", want: "v1 v1"},
		{
			name:  "a restart keeps data",
			steps: "put a1; restart a1; restart b1; restart c1; wait 5s; get a1",
			want:  "v1 v1",
		},
		{name: "a wipe loses data", steps: "put a1; wipe a1; wipe b1; wipe c1; wait 5s; get a1", want: "v1 absent"},
		{name: "drop", steps: loseStores + "crash a1; get b1", want: "unknown absent"},
		{name: "a blocked request overlaps the next", steps: holdStores + "isolate a1; get b1", want: "unknown absent"},
		{name: "release", steps: holdStores + "release; wait 1s; crash a1; get b1", want: "v1 v1"},
		{name: "a request at a message", steps: "put a1; get b1 at request 1 of abd.store a1>a1", want: "v1 absent"},
		{
			name:  "a crash at a message",
			steps: "put a1; get b1; crash a1 at request 1 of abd.store a1>a1",
			want:  "unknown absent",
		},
	} {
		r := testbed.Enumeration{Open: abd.Open(true)}.Replay("seed 0; " + c.steps)
		if r.Err != nil || r.Failed() != strings.Contains(c.steps, "wipe") {
			t.Errorf("%s:\n%v", c.name, r)
			continue
		}
		var got []string
		for _, op := range r.History.Ops[:len(r.History.Ops)-4] {
			switch {
			case op.Outcome != check.OK:
				got = append(got, op.Outcome.String())
			case op.Absent:
				got = append(got, "absent")
			default:
				got = append(got, op.Value.String())
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %v, want %s", c.name, got, c.want)
		}
	}
}

func TestEveryOrderFindsAFailureThatReplays(t *testing.T) {
	// Two replicas that have lost their disks are a majority that may lack the write.
	e := testbed.Enumeration{
		Open:     abd.Open(true),
		Seed:     3,
		Requests: []string{"put a1"},
		Faults:   []string{"wipe", "drop"},
	}
	s, err := e.EveryOrder(1, 3)
	if err != nil || s.Failure == nil || s.Scenarios != 1+3*2+6*3+6*4 || s.Runs >= s.Scenarios {
		t.Fatal(s, err)
	}
	if text := s.Failure.Scenario; strings.Count(text, "put a1") != 1 || strings.Count(text, "wipe") != 2 {
		t.Errorf("want a put and two wipes, got\n%v", s)
	}

	e.Seed = 0
	files := e.Report(s.Failure.Scenario)
	if got := string(files["report.txt"]); got != s.Failure.String() {
		t.Errorf("the replay differs:\n%s\nwant\n%v", got, s.Failure)
	}
	if !strings.Contains(string(files["nodes.log"]), "step: wipe") || len(files["space-time.svg"]) == 0 {
		t.Error("the report lacks the steps or the diagram")
	}
}

func TestEveryMessageMinimizesItsFailure(t *testing.T) {
	s, err := testbed.Enumeration{Open: openUnreplicated}.EveryMessage("get b1; put a1; wait 1s")
	if err != nil || s.Failure == nil || s.Failure.Scenario != "seed 0\nput a1" {
		t.Error(s, err)
	}
}

// readOnly is a store whose puts never succeed.
type readOnly struct{ unreplicated }

func (readOnly) Put(context.Context, string, []byte) error { return testbed.ErrNoQuorum }

func TestScenarioRequiresRecovery(t *testing.T) {
	open := func(*testbed.Node) (testbed.Store, error) { return readOnly{}, nil }
	r := testbed.Enumeration{Open: open}.Replay("seed 0; put a1")
	if len(r.Violations) != 1 || r.Violations[0].Kind != check.FailedAfterHealing {
		t.Error(r)
	}
}

func TestInvalidEnumerationIsReported(t *testing.T) {
	valid := testbed.Enumeration{Open: abd.Open(true)}
	invalid := testbed.Enumeration{
		Requests: []string{"hold"},
		Faults:   []string{"smash", "crash", "crash a1"},
		Warmup:   -1,
	}
	undecided, flaky := valid, valid
	undecided.Check = func(*check.History) ([]check.Violation, int, error) { return nil, 1, nil }
	checks := 0
	flaky.Requests, flaky.Check = []string{"get a1"}, func(*check.History) ([]check.Violation, int, error) {
		if checks++; checks > 1 {
			return nil, 0, nil
		}
		return []check.Violation{{Kind: check.NotLinearizable}}, 0, nil
	}
	errorOf := func(_ testbed.Summary, err error) error { return err }

	for _, c := range []struct {
		err  error
		want string
	}{
		{err: valid.Replay("put a1").Err, want: `want a line such as "seed 0"`},
		{err: valid.Replay("seed 0; put d1").Err, want: `no node "d1"`},
		{err: valid.Replay("seed 0; wait long").Err, want: "want a positive duration"},
		{err: valid.Replay("seed 0; drop").Err, want: "needs a message"},
		{err: valid.Replay("seed 0; delete a1").Err, want: "is not a testbed.Deleter"},
		{err: valid.Replay("seed 0; put a1; drop at reply 2 of abd.store a1>b1").Err, want: "never arrived"},
		{err: undecided.Replay("seed 0").Err, want: "no verdict"},
		{err: errorOf(flaky.EveryOrder(1, 0)), want: "not deterministic"},
		{err: errorOf(valid.EveryOrder(0, 1)), want: "want at least 1"},
		{err: errorOf(valid.EveryOrder(4, 3)), want: "at most 2000000 scenarios"},
		{err: errorOf(valid.EveryMessage("")), want: "at least one step"},
		{err: errorOf(valid.EveryMessage("put")), want: `no node ""`},
		{err: errorOf(valid.EveryMessage("put a1; hold at reply 1 of abd.store a1>b1")), want: "none at a message"},
		{err: errorOf(invalid.EveryOrder(1, 1)), want: "no Open"},
		{err: errorOf(invalid.EveryMessage("put a1")), want: `no step "smash"`},
		{err: invalid.Replay("seed 0").Err, want: `"crash a1" occurs twice`},
		{err: invalid.Replay("seed 0").Err, want: "no negative duration"},
		{err: invalid.Replay("seed 0").Err, want: "belong in Faults"},
	} {
		if !strings.Contains(fmt.Sprint(c.err), c.want) {
			t.Errorf("%v, want %s", c.err, c.want)
		}
	}
}

package enumerate

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/netsim"
	"granary/sim/check"
	"granary/sim/machine"
	"granary/sim/net"
	"granary/sim/sched"
)

func mustParse(t *testing.T, text string) Scenario {
	t.Helper()
	s, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestParse(t *testing.T) {
	got := mustParse(t, "# a comment; with a semicolon\nn=2;  put a\n\ncrash b at reply 2 of x.y a>b\n")
	want := Scenario{
		Setup: "n=2",
		Steps: []Step{{Action: "put a"},
			{Action: "crash b", At: Message{Call: Call{Method: "x.y", From: "a", To: "b"}, Number: 2, Reply: true}}},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	for _, text := range []string{"", "n; hold", "n; drop at request 1 of x a>a", "n; hold at request 0 of x a>b",
		"n; hold at answer 1 of x a>b", "n; hold at reply 1 of x a"} {
		if _, err := Parse(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

//fuzz:others
func FuzzParse(f *testing.F) {
	f.Add("n=2; put a; crash b at reply 2 of x.y a>b")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := Parse(text)
		if err != nil {
			return
		}
		if diff := cmp.Diff(s, mustParse(t, strings.ReplaceAll(" "+s.String(), "\n", ";"))); diff != "" {
			t.Error(diff)
		}
	})
}

// playBroadcast plays a scenario in which "send" makes a1 call b1 and c1, "kill" ends a1's process, and every action
// takes a second. It returns the result, and the actions and handlers in the order in which they ended.
func playBroadcast(s Scenario) (Result, string) {
	c, err := machine.NewCluster(machine.Options{
		Net:      net.DefaultOptions(),
		Topology: netsim.UniformTopology("test", 3, 1, netsim.Path{}, netsim.Path{}),
	})
	if err != nil {
		return Result{Err: err}, ""
	}
	defer c.Close()
	for _, m := range c.Machines {
		m.Process = machine.Process{Start: func(*sched.Env) error { return nil }, Stopping: func() {}}
		c.Boot(m)
	}

	var p *Player
	var log []string
	p = NewPlayer(c, s.Steps, func(ctx context.Context, action string) {
		switch action {
		case "send":
			for _, to := range c.Machines[1:] {
				to.Env.Go("serve", func() {
					_ = p.Intercept(to.Env.Background(), c.Machines[0], to, "m", func(context.Context) error {
						log = append(log, to.Name)
						return nil
					})
				})
			}
		case "kill":
			c.Kill(c.Machines[0])
		}
		if c.Env.Sleep(ctx, time.Second) == nil && action != "send" {
			log = append(log, action)
		}
	})
	err = errors.Join(c.Do(time.Minute, func(ctx context.Context) error { p.Play(ctx); return nil }),
		c.Sched.Run(time.Second))
	result := Result{Scenario: s, Messages: p.Messages(), StepMessages: len(p.Messages()), Err: err}
	return result, strings.Join(log, " ")
}

func TestPlayer(t *testing.T) {
	for _, c := range []struct {
		name, steps, want string
		unreached         int
	}{
		{name: "no fault", steps: "send; next", want: "b1 c1 next"},
		{name: "drop", steps: "send; send; drop at request 2 of m a1>b1", want: "b1 c1 c1"},
		{name: "drop of a reply", steps: "send; drop at reply 1 of m a1>b1", want: "b1 c1"},
		{name: "hold", steps: "send; next; release; hold at request 1 of m a1>b1", want: "c1 next b1"},
		{name: "the caller stands still", steps: "send; next; x at request 1 of m a1>b1", want: "x b1 c1 next"},
		{name: "at a reply", steps: "send; x at reply 1 of m a1>b1", want: "b1 x c1"},
		{name: "the caller ends", steps: "send; kill at request 1 of m a1>c1", want: "b1 kill"},
		{
			name:  "a held request outlives its caller",
			steps: "send; kill; release; hold at request 1 of m a1>b1",
			want:  "c1 kill b1",
		},
		{name: "no such message", steps: "send; x at request 2 of m a1>b1", want: "b1 c1", unreached: 1},
	} {
		result, got := playBroadcast(mustParse(t, "setup;"+c.steps))
		if result.Err != nil || got != c.want || len(result.Unreached()) != c.unreached {
			t.Errorf("%s: %q, want %q; unreached: %v, error: %v", c.name, got, c.want, result.Unreached(), result.Err)
		}
	}
}

// runBroadcast fails if c1 gets more calls than b1.
func runBroadcast(s Scenario) Result {
	result, log := playBroadcast(s)
	if strings.Count(log, "c1") > strings.Count(log, "b1") {
		result.Violations = []check.Violation{{Kind: check.Diverged}}
	}
	return result
}

func TestEveryMessageFindsTheOnlyFailure(t *testing.T) {
	all := EveryMessage(runBroadcast(mustParse(t, "setup; send")), []Fault{{Drop}, {"kill", "next"}})
	search := ListSearch("", all)
	var failed []string
	for n := range search.Size {
		if result := search.Case(n, runBroadcast); result.Failed() || len(result.Unreached()) > 0 {
			failed = append(failed, result.Scenario.String())
		}
	}
	want := []string{"setup\nsend\ndrop at request 1 of m a1>b1"}
	if search.Size != 1+4*2 || !slices.Equal(failed, want) {
		t.Errorf("of %d cases, these failed: %q", search.Size, failed)
	}
}

func TestRandomPlanFindsAFailureThatMinimizeShortens(t *testing.T) {
	base := mustParse(t, "setup; next; send; next")
	for seed := range uint64(100) {
		result := RandomPlan(rand.New(rand.NewPCG(seed, 0)), base, []Fault{{Drop}, {"x"}}, 2, runBroadcast)
		if len(result.Unreached()) > 0 {
			t.Fatalf("a fault was placed at a message that does not arrive:\n%v", result.Scenario)
		}
		if result.Failed() {
			got, err := Minimize(result.Scenario, runBroadcast)
			if err != nil || got.String() != "setup\nsend\ndrop at request 1 of m a1>b1" {
				t.Errorf("minimized to %q, %v", got, err)
			}
			return
		}
	}
	t.Error("no plan failed")
}

func TestInterleaveRunsEachCaseOnce(t *testing.T) {
	numbered := func(name string, size int) Search {
		return Search{
			Size: size,
			Case: func(number int, _ RunFunc) Result {
				return Result{Scenario: Scenario{Setup: fmt.Sprint(name, number)}}
			},
		}
	}
	search := Interleave([]Search{numbered("a", 3), numbered("b", 1), numbered("c", 2)})
	var got []string
	for n := range search.Size {
		got = append(got, search.Case(n, nil).Scenario.Setup)
	}
	if want := "[a0 b0 c0 a1 c1 a2]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestEveryOrder(t *testing.T) {
	var got []string
	for _, s := range EveryOrder(Scenario{}, []string{"r"}, 2, []string{"x", "y"}, 1) {
		got = append(got, strings.ReplaceAll(s.String(), "\n", ""))
	}
	slices.Sort(got)
	if want := "[r rr rrx rry rx rxr ry ryr xr xrr yr yrr]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

package consistency

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"granary/netsim"
	"granary/sim/campaign"
	"granary/sim/check"
	"granary/sim/explore"
	"granary/sim/fault"
	"granary/sim/internal/workload"
)

// The nodes, each in a zone of its own. The gateway stores nothing, so its requests reach each replica over a
// different link.
const (
	replicaA = iota
	replicaB
	replicaC
	gateway
)

var nodes = []netsim.Node{{Name: "a1", Zone: "a"}, {Name: "b1", Zone: "b"}, {Name: "c1", Zone: "c"},
	{Name: "d1", Zone: "d"}}

const ms = time.Millisecond

// defaultLevel leaves the bucket's consistency level as it is, which is monotonic.
const defaultLevel check.ConsistencyLevel = ""

// The random rounds of a simulation.
const (
	rounds      = 5
	roundLength = 8 * time.Second
)

// newPlan returns a simulation without requests or faults, in which a round trip between zones takes 100 ms.
func newPlan(seed uint64, level check.ConsistencyLevel, mutant string) *campaign.Plan {
	p := &campaign.Plan{
		Seed: seed,
		Config: campaign.Config{
			Zones:      len(nodes),
			Gateways:   []string{nodes[gateway].Name},
			Delay:      50 * ms,
			Level:      level,
			Focused:    true,
			SafetyOnly: true,
		},
	}
	for _, n := range nodes {
		p.Config.Nodes = append(p.Config.Nodes, n.Name)
	}
	if mutant != "" {
		p.Mutants = []string{mutant}
	}
	return p
}

// slowLink returns a fault that delays the messages from one node to another.
func slowLink(from, to int, delay, at, duration time.Duration) fault.Event {
	return fault.Event{
		Kind:   fault.Latency,
		On:     nodes[from].Zone,
		To:     nodes[to].Zone,
		Amount: int64(delay),
		At:     at,
		For:    duration,
	}
}

// addRandomRounds adds jitter and several rounds to a plan. In each round, requests of the given kinds compete for a
// new key, while links are slow, clocks are wrong, a zone is partitioned and a machine loses power. Changing the key
// bounds porcupine's search, which is exponential in the number of writes with an unknown outcome.
func addRandomRounds(p *campaign.Plan, kinds []workload.Kind, requests int) {
	r := rand.New(rand.NewPCG(p.Seed, 0))
	upTo := func(limit time.Duration) time.Duration { return time.Duration(1+r.Int64N(int64(limit/ms))) * ms }
	anyNode := func() netsim.Node { return nodes[r.IntN(len(nodes))] }
	p.Config.Jitter = 10 * ms
	p.Config.Shuffle = true
	p.Config.CommitLatency = 2 * ms
	for round := range rounds {
		start := time.Duration(round) * roundLength
		anyTime := func() time.Duration { return start + upTo(roundLength) }
		for range requests {
			n := len(p.Ops) // each request has its own client, so that a stalled one delays no other
			p.Ops = append(p.Ops, workload.Op{
				ID:     uint64(n + 1),
				Client: n,
				Node:   r.IntN(len(nodes)),
				Size:   20,
				Pause:  anyTime(),
				Kind:   kinds[r.IntN(len(kinds))],
				Signed: "hash",
				Key:    fmt.Sprint(workload.ConditionalPrefix, round),
			})
		}
		for range 12 {
			ends := r.Perm(len(nodes))
			p.Faults = append(p.Faults, slowLink(ends[0], ends[1], upTo(1500*ms), anyTime(), upTo(3000*ms)))
		}
		for _, e := range []fault.Event{
			{Kind: fault.Partition, On: anyNode().Zone, For: upTo(2000 * ms)},
			{Kind: fault.Crash, On: anyNode().Name, For: upTo(1000 * ms)},
			{Kind: fault.ClockSkew, On: anyNode().Name, For: roundLength, Amount: int64(upTo(2000 * ms))},
		} {
			e.At = anyTime()
			p.Faults = append(p.Faults, e)
		}
	}
}

// keepReplicaDown replaces the plan's partitions and crashes with one crash of a replica, which lasts for all rounds.
func keepReplicaDown(p *campaign.Plan) {
	p.Faults = slices.DeleteFunc(p.Faults, func(e fault.Event) bool {
		return e.Kind == fault.Partition || e.Kind == fault.Crash
	})
	down := nodes[p.Seed%gateway].Name
	p.Faults = append(p.Faults, fault.Event{Kind: fault.Crash, On: down, For: (rounds + 1) * roundLength})
}

// addMigrations moves a replica in every other round, to the node that stores nothing at that time.
func addMigrations(p *campaign.Plan) {
	for i := range (rounds + 1) / 2 {
		at := time.Duration(2*i) * roundLength
		from, to := nodes[i].Name, nodes[(i+gateway)%len(nodes)].Name
		p.Faults = append(p.Faults,
			fault.Event{Kind: fault.LayoutChange, On: to, Amount: 1000, At: at, For: time.Second},
			fault.Event{Kind: fault.LayoutChange, On: from, At: at, For: time.Second})
	}
}

// checker runs porcupine on each key of a history. undecided counts the keys that exhausted the budget of steps.
type checker func(h *check.History, budget int) (violations []check.Violation, undecided int, err error)

// simulation is a finished and recorded run.
type simulation struct {
	*campaign.Result
	recorder *explore.Recorder
}

// simulate runs a plan, and checks its history with c in addition to the checkers of every campaign.
func simulate(p *campaign.Plan, c checker) simulation {
	recorder := explore.NewRecorder(nodes)
	r := campaign.Run(p, campaign.Options{Log: recorder.Log, Observe: recorder.Observe})
	violations, undecided, err := c(r.History, check.BudgetDefault)
	r.Violations = slices.DeleteFunc(r.Violations, func(v check.Violation) bool { // found by both
		return slices.ContainsFunc(violations, func(w check.Violation) bool { return v.String() == w.String() })
	})
	r.Violations = append(violations, r.Violations...)
	r.Unknown = undecided
	r.Err = errors.Join(r.Err, err)
	return simulation{r, recorder}
}

// draw writes the pictures and the log of the run to a directory that Git ignores. It returns that directory,
// relative to the root of the repository.
func (s simulation) draw(t *testing.T, name string) string {
	t.Helper()
	dir := filepath.Join("bin", "consistency", name)
	path := filepath.Join("..", "..", dir)
	if err := errors.Join(os.RemoveAll(path), s.recorder.Files(s.Report()).WriteDir(path)); err != nil {
		t.Fatal(err)
	}
	return dir
}

// requireConsistent fails the test, and draws the run, if it has a violation.
func (s simulation) requireConsistent(t *testing.T) {
	t.Helper()
	if s.Failed() {
		t.Fatalf("%vpictures: %s", s.Report(), s.draw(t, t.Name()))
	}
}

// report prints a line for go test -v, without the source position of t.Log.
func report(t *testing.T, format string, args ...any) { fmt.Fprintf(t.Output(), format+"\n", args...) }

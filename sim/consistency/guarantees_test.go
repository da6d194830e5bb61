package consistency

import (
	"slices"
	"testing"

	"granary/sim/campaign"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/internal/workload"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// A read returns the last acknowledged write, or a concurrent one.
func TestReadAfterWriteAtDefaultLevel(t *testing.T) {
	guarantee{
		name:     "read-after-write",
		requests: plainRequests,
		checker:  checkReadAfterWrite,
		mutants:  []string{"quorum of one"},
	}.test(t)
}

// At the monotonic level, each key is a linearizable register. porcupine identifies a write by its content, so one
// that is retried with a higher timestamp must not take effect twice.
func TestLinearizableAtMonotonicLevel(t *testing.T) {
	guarantee{
		name:     "linearizable",
		level:    check.Monotonic,
		requests: plainRequests,
		checker:  check.Linearizable,
		mutants:  []string{"monotonic: no write-back"},
	}.test(t)
}

// A key that receives only conditional writes is a linearizable compare-and-swap register, even at the default level.
func TestLinearizableConditionalWrites(t *testing.T) {
	guarantee{
		name:     "linearizable compare-and-swap",
		requests: conditionalRequests,
		checker:  checkCompareAndSwap,
		mutants:  []string{"conditional: a quorum decides a fast proposal"},
	}.test(t)
}

// If the key also receives plain writes, that holds at the monotonic level.
func TestLinearizableMixedWrites(t *testing.T) {
	guarantee{
		name:     "linearizable mixed writes",
		level:    check.Monotonic,
		requests: slices.Concat(plainRequests, conditionalRequests),
		checker:  checkCompareAndSwap,
	}.test(t)
}

var (
	plainRequests = []workload.Kind{workload.Put, workload.Put, workload.Delete, workload.Get, workload.Get,
		workload.Get, workload.Get, workload.Head}
	conditionalRequests = []workload.Kind{workload.Create, workload.Replace, workload.Replace, workload.Remove,
		workload.Get, workload.Get, workload.Head}
)

func checkReadAfterWrite(h *check.History, budget int) ([]check.Violation, int, error) {
	result, err := check.CrossCheck(h, budget)
	return result.Violations, len(result.Report.Unknown), err
}

func checkCompareAndSwap(h *check.History, budget int) ([]check.Violation, int, error) {
	violations, undecided := check.MixedWrites(h, budget)
	return violations, undecided, nil
}

// guarantee is a promise that must hold for random requests under random faults.
type guarantee struct {
	name     string
	level    check.ConsistencyLevel // of the bucket; empty means the default
	requests []workload.Kind
	checker  checker
	mutants  []string // deliberate bugs that the same test must find in make mutants
}

func (g guarantee) simulateSeed(seed uint64, mutant string) simulation {
	p := newPlan(seed, g.level, mutant)
	perRound := 50
	if slices.Contains(g.requests, workload.Replace) {
		perRound = 30 // competing conditional writes take longer, so that more of them overlap
	}
	addRandomRounds(p, g.requests, perRound)
	return simulate(p, g.checker)
}

func (g guarantee) test(t *testing.T) {
	for _, mutant := range sched.MutantsToTest(g.mutants...) {
		if mutant == "" {
			g.requireKept(t)
		} else {
			g.requireBroken(t, mutant)
		}
	}
}

func (g guarantee) requireKept(t *testing.T) {
	total := campaign.NewSummary()
	succeeded := map[check.OpKind]int{}
	for seed := range uint64(testtier.Repetitions(6, 40)) {
		s := g.simulateSeed(seed, "")
		s.requireConsistent(t)
		total.Add(s.Result)
		for _, op := range s.History.Ops {
			if op.Outcome == check.OK {
				succeeded[op.Kind]++
			}
		}
	}

	partitions, crashes := total.Faults[fault.Partition], total.Faults[fault.Crash]
	if min(succeeded[check.Put], succeeded[check.Get]) < 10*total.Seeds || min(partitions, crashes) < total.Seeds ||
		total.Unknown > total.Seeds/3 {
		t.Fatalf("too little was checked: %v; successful requests: %v", total, succeeded)
	}
	report(t, "%s: %d requests to %d clusters, with jitter, %d partitions and %d crashes", g.name, total.Ops,
		total.Seeds, partitions, crashes)
	if total.Unknown > 0 {
		report(t, "porcupine reached no verdict on %d of their keys", total.Unknown)
	}
}

func (g guarantee) requireBroken(t *testing.T, mutant string) {
	const seeds = 200
	for seed := range uint64(seeds) {
		if s := g.simulateSeed(seed, mutant); len(s.Violations) > 0 {
			report(t, "mutant %q, seed %d: %v\npictures: %s", mutant, seed, s.Violations[0], s.draw(t, t.Name()))
			return
		}
	}
	t.Errorf("none of %d seeds detects the mutant %q", seeds, mutant)
}

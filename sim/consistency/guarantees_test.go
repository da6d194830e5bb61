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

// At the level read-after-write, a read returns the last acknowledged write, or a concurrent one.
func TestReadAfterWrite(t *testing.T) {
	guarantee{
		name:     "read-after-write",
		level:    check.ReadAfterWrite,
		requests: plainRequests,
		checker:  checkReadAfterWrite,
		mutants:  []string{"quorum of one"},
	}.test(t)
}

// With default settings, each key is a linearizable register. porcupine identifies a write by its content, so one
// that is retried with a higher timestamp must not take effect twice.
func TestLinearizableAtDefaultLevel(t *testing.T) {
	guarantee{
		name:     "linearizable",
		requests: plainRequests,
		checker:  check.Linearizable,
		mutants:  []string{"monotonic: no write-back"},
	}.test(t)
}

// That holds while every quorum needs both remaining replicas.
func TestLinearizableWithReplicaDown(t *testing.T) {
	guarantee{
		name:       "linearizable with a replica down",
		requests:   plainRequests,
		checker:    check.Linearizable,
		adjust:     keepReplicaDown,
		rareStates: []string{"a write read the timestamps first"},
	}.test(t)
}

// It also holds while readers and writers may use different sets of replicas.
func TestLinearizableDuringMigration(t *testing.T) {
	guarantee{
		name:       "linearizable during migrations",
		requests:   plainRequests,
		checker:    check.Linearizable,
		adjust:     addMigrations,
		rareStates: []string{"in sync with parts of a layout", "a write read the timestamps first"},
	}.test(t)
}

// A key that receives only conditional writes is a linearizable compare-and-swap register, even at read-after-write.
func TestLinearizableConditionalWrites(t *testing.T) {
	guarantee{
		name:     "linearizable compare-and-swap",
		level:    check.ReadAfterWrite,
		requests: conditionalRequests,
		checker:  checkCompareAndSwap,
		mutants:  []string{"conditional: a quorum decides a fast proposal"},
	}.test(t)
}

// If the key also receives plain writes, that holds at the default level.
func TestLinearizableMixedWrites(t *testing.T) {
	guarantee{
		name:     "linearizable mixed writes",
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

	adjust     func(*campaign.Plan) // if not nil, changes the faults
	rareStates []string             // states that most clusters must reach
}

func (g guarantee) simulateSeed(seed uint64, mutant string) simulation {
	p := newPlan(seed, g.level, mutant)
	perRound := 50
	if slices.Contains(g.requests, workload.Replace) {
		perRound = 30 // competing conditional writes take longer, so that more of them overlap
	}
	addRandomRounds(p, g.requests, perRound)
	if g.adjust != nil {
		g.adjust(p)
	}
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
	for seed := range uint64(testtier.Repetitions(4, 200)) {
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
	isTooRare := func(state string) bool { return 2*total.Sometimes[state] <= total.Seeds }
	if min(succeeded[check.Put], succeeded[check.Get]) < 10*total.Seeds || crashes < total.Seeds ||
		(g.adjust == nil && partitions < total.Seeds) || slices.ContainsFunc(g.rareStates, isTooRare) ||
		total.Unknown > total.Seeds/3 {
		t.Fatalf("too little was checked: %v; successful requests: %v; rare states: %v", total, succeeded,
			total.Sometimes)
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

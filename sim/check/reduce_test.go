package check

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
)

// randomConditionalOps gives ETags to the values of h, and conditions to some of its writes. It returns the inputs of
// conditionalModel.
func randomConditionalOps(r *rand.Rand, h *History) (ops []porcupine.Operation) {
	conditions := []string{"", "", WasAbsent}
	for _, op := range h.Ops {
		if op.Value != 0 {
			op.ETag = op.Value.String()
		}
		if op.Kind == Put {
			op.Condition = conditions[r.IntN(len(conditions))]
			op.ConditionFailed = op.Condition != "" && op.Outcome == Failed
			conditions = append(conditions, op.ETag)
		}
		if op.Outcome == Unknown {
			op.Return = Never
		}
		if op.constrainsConditionalKey() {
			ops = append(ops, porcupine.Operation{Input: &op, Call: op.Call, Return: op.Return})
		}
	}
	return ops
}

func TestDroppingImpliedReadsChangesNoVerdict(t *testing.T) {
	reduced := map[string]map[bool]int{"atomic": {}, "conditional": {}} // by model and verdict
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 3))
		h := randomHistory(r, 4+r.IntN(9))
		if seed%2 == 0 { // the operations of one request can share event numbers
			for i := range h.Ops {
				if op := &h.Ops[i]; op.Return != Never {
					op.Call, op.Return = op.Call/4*4+1, op.Return/4*4+2
				}
			}
		}
		compare := func(name string, model porcupine.Model, all, kept []porcupine.Operation) {
			if len(kept) == len(all) {
				return
			}
			want := porcupine.CheckOperations(model, all)
			if got := porcupine.CheckOperations(model, kept); got != want {
				t.Fatalf("seed %d, %s model: linearizable is %v, but %v with all reads\n%s", seed, name, got, want,
					strings.Join(h.FormatKeyOps("k"), "\n"))
			}
			reduced[name][want]++
		}

		keyed := newKeyedHistory(h)
		key := keyed.registerFor("k")
		ops := keyed.atomicOperations(key)
		compare("atomic", keyed.atomicRegisterModel(key, new(BudgetDefault)), ops,
			dropImpliedReads(ops, atomicReadResult))
		ops = randomConditionalOps(r, h)
		compare("conditional", conditionalModel(new(BudgetDefault)), ops, dropImpliedReads(ops, conditionalReadResult))
	}
	for _, name := range []string{"atomic", "conditional"} {
		if min(reduced[name][true], reduced[name][false]) < 100 {
			t.Errorf("%s model: too few histories were reduced, by verdict: %v", name, reduced[name])
		}
	}
}

// A paused node answers 30 reads at once. To reject the stale read that follows, porcupine would try all their subsets.
func TestLongReadsLeaveNoKeyUndecided(t *testing.T) {
	h := &History{}
	h.End(0, h.Begin(0, Op{Kind: Put, Key: "k", Value: 1, ETag: "1", Condition: WasAbsent}), OK)
	read := Op{Kind: Get, Key: "k", Value: 1, ETag: "1"}
	var paused []int
	for range 30 {
		paused = append(paused, h.Begin(0, read))
	}
	h.End(0, h.Begin(0, read), OK)
	for _, i := range paused {
		h.End(0, i, OK)
	}
	h.End(0, h.Begin(0, Op{Kind: Get, Key: "k", Absent: true}), OK)

	if found, undecided, err := Linearizable(h, 1000); len(found) != 1 || undecided != 0 || err != nil {
		t.Errorf("Linearizable: %v, %d undecided, %v", found, undecided, err)
	}
	if found, undecided := ConditionalWrites(h, 1000); len(found) != 1 || undecided != 0 {
		t.Errorf("ConditionalWrites: %v, %d undecided", found, undecided)
	}
}

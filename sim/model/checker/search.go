package checker

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"granary/sim/check/picture"
)

// stepBudget bounds one search, in transitions of the model.
const stepBudget = 300_000

// event is one atomic step that a search must place between two times.
type event[S any] struct {
	op          *Operation // nil for the work of the store itself
	call, until time.Duration
	// next returns the states that the step can lead to, or none if it cannot happen in s. An event whose until is
	// never need not happen at all.
	next func(s S) []S
}

// state is a model state that a search can compare and hash.
type state[S any] interface {
	equal(S) bool
	hash() uint64
}

// verdict is the result of a search.
type verdict struct {
	illegal   bool
	undecided bool             // the budget ran out
	culprit   *Operation       // of an illegal history: the operation at which the search got stuck
	picture   *picture.Picture // of an illegal history, if porcupine has found it
}

func (v verdict) legal() bool { return !v.illegal && !v.undecided }

// search asks porcupine for an order of the events that leads from one of the initial states to the end.
//
// porcupine sees the set of all states that the events so far can lead to. Its own type for nondeterministic models
// does the same, but compares each pair of states, which no budget of steps would bound.
func search[S state[S]](initial []S, events []event[S]) verdict {
	return searchWithCosts(initial, events, nil)
}

// searchWithCosts is like search. costs has the number of additional transitions that each event of an operation tries.
func searchWithCosts[S state[S]](initial []S, events []event[S], costs map[*Operation]int) verdict {
	ops := []porcupine.Operation{{Input: lastEvent, Call: int64(never) - 1, Return: int64(never) - 1}}
	for i, e := range events {
		ops = append(ops, porcupine.Operation{Input: i, Call: int64(e.call), Return: int64(e.until)})
	}

	placed := make([]bool, len(events))
	model := func(budget *int) porcupine.Model { return newSearchModel(initial, events, costs, placed, budget) }
	budget := stepBudget
	if porcupine.CheckOperations(model(&budget), ops) {
		return verdict{undecided: budget < 0}
	}
	return verdict{
		illegal: true,
		culprit: findCulprit(events, placed),
		picture: &picture.Picture{Model: model, Ops: ops},
	}
}

// lastEvent is the input that ends a search. The optional events that have not happened are placed behind it, where
// the set of states is empty.
const lastEvent = -1

// newSearchModel returns a model whose inputs are indexes of events. It marks in placed those that could happen, and
// accepts everything once *budget is negative.
func newSearchModel[S state[S]](initial []S, events []event[S], costs map[*Operation]int, placed []bool,
	budget *int) porcupine.Model {
	step := func(current, input, _ any) (bool, any) {
		i, states := input.(int), current.(stateSet[S])
		if len(states) == 0 || i == lastEvent || *budget < 0 {
			return true, stateSet[S]{}
		}
		var next []S
		for _, s := range states {
			if *budget -= 1 + costs[events[i].op]; len(next) > *budget {
				*budget = -1
				return true, stateSet[S]{}
			}
			next = append(next, events[i].next(s.state)...)
		}
		*budget -= len(next)
		placed[i] = placed[i] || len(next) > 0
		return len(next) > 0, newStateSet(next)
	}

	return porcupine.Model{
		Init:  func() any { return newStateSet(initial) },
		Step:  step,
		Equal: func(a, b any) bool { return a.(stateSet[S]).equal(b.(stateSet[S])) },
		Hash:  func(a any) uint64 { return a.(stateSet[S]).hash() },
		DescribeOperation: func(input, _ any) string {
			switch i := input.(int); {
			case i == lastEvent:
				return "end"
			case events[i].op == nil:
				return "background work"
			default:
				return events[i].op.String()
			}
		},
		DescribeState: func(a any) string { return fmt.Sprint("possible states: ", len(a.(stateSet[S]))) },
	}
}

// stateSet holds distinct states, in the order of their hashes.
type stateSet[S state[S]] []hashedState[S]

type hashedState[S state[S]] struct {
	hash  uint64
	state S
}

func (a hashedState[S]) equal(b hashedState[S]) bool {
	return a.hash == b.hash && a.state.equal(b.state)
}

func newStateSet[S state[S]](states []S) stateSet[S] {
	set := make(stateSet[S], 0, len(states))
	for _, s := range states {
		set = append(set, hashedState[S]{s.hash(), s})
	}
	slices.SortStableFunc(set, func(a, b hashedState[S]) int { return cmp.Compare(a.hash, b.hash) })

	// Different states with one hash can keep equal ones apart. That costs time, but changes no verdict.
	return slices.CompactFunc(set, hashedState[S].equal)
}

func (set stateSet[S]) equal(o stateSet[S]) bool {
	return slices.EqualFunc(set, o, hashedState[S].equal)
}

func (set stateSet[S]) hash() (h uint64) {
	for _, s := range set {
		h += s.hash
	}
	return h
}

// findCulprit returns the first operation to end among those that the search could never place. If it could place
// each, but not all together, that is the last one.
func findCulprit[S any](events []event[S], placed []bool) (culprit *Operation) {
	var last *Operation
	for i, e := range events {
		if e.op == nil || e.until == never {
			continue
		}
		if last = e.op; !placed[i] && (culprit == nil || e.op.Return < culprit.Return) {
			culprit = e.op
		}
	}
	if culprit == nil {
		return last
	}
	return culprit
}

// mix adds strings to a hash, as in FNV-1a.
func mix(h uint64, texts ...string) uint64 {
	for _, s := range texts {
		for i := range len(s) {
			h = (h ^ uint64(s[i])) * 1099511628211
		}
	}
	return h
}

package checker

import (
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// stepBudget bounds one search, in transitions of the model.
const stepBudget = 150_000

// event is one atomic step that a search must place between two times.
type event[S any] struct {
	op          *Operation // nil for the work of the store itself
	call, until time.Duration
	// next returns the states that the step can lead to, or none if it cannot happen in s. An event whose until is
	// never need not happen at all.
	next func(s S) []S
}

// state is what a search needs to know about the states of a model.
type state[S any] interface {
	equal(S) bool
	hash() uint64
}

// verdict is the result of a search.
type verdict struct {
	illegal   bool
	undecided bool       // the budget ran out
	culprit   *Operation // of an illegal history: the operation at which the search got stuck
}

func (v verdict) legal() bool { return !v.illegal && !v.undecided }

// search asks porcupine for an order of the events that leads from one of the initial states to the end.
func search[S state[S]](initial []S, events []event[S]) verdict {
	// The optional events that have not happened are placed behind a last one, where they do nothing.
	type finished struct{}
	ops := []porcupine.Operation{{Input: -1, Call: int64(never) - 1, Return: int64(never) - 1}}
	for i, e := range events {
		ops = append(ops, porcupine.Operation{Input: i, Call: int64(e.call), Return: int64(e.until)})
	}

	budget, placed := stepBudget, make([]bool, len(events))
	m := porcupine.NondeterministicModel{
		Init: func() []any { return boxed(initial) },
		Step: func(current, input, _ any) []any {
			s, running := current.(S)
			if budget--; !running || input == -1 || budget < 0 {
				return []any{finished{}}
			}
			next := events[input.(int)].next(s)
			placed[input.(int)] = placed[input.(int)] || len(next) > 0
			return boxed(next)
		},
		Equal: func(a, b any) bool {
			x, xRuns := a.(S)
			y, yRuns := b.(S)
			return xRuns == yRuns && (!xRuns || x.equal(y))
		},
		Hash: func(a any) uint64 {
			if s, running := a.(S); running {
				return s.hash()
			}
			return 0
		},
	}
	legal := porcupine.CheckOperations(m.ToModel(), ops)
	if legal {
		return verdict{undecided: budget < 0}
	}
	return verdict{illegal: true, culprit: findCulprit(events, placed)}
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

func boxed[S any](states []S) (all []any) {
	all = slices.Grow(all, len(states))
	for _, s := range states {
		all = append(all, s)
	}
	return all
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

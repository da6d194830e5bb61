package explore

import (
	"errors"
	"slices"
	"strings"

	"granary/sim/check"
)

// ErrPlanPasses is returned by Shrink for a plan that does not fail.
var ErrPlanPasses = errors.New("the plan does not fail")

// ShrinkOptions tell Shrink how to run and reduce plans of the pointer type P. Only Progress is optional.
type ShrinkOptions[P any] struct {
	// Run simulates a plan. The plan fails if it returns a violation or an error.
	Run func(P) ([]check.Violation, error)
	// Clone returns a copy of a plan that can be changed without affecting the original.
	Clone func(P) P
	// Reduce makes one pass over all parts of the plan, with MinimizeList and Shrinker.Try.
	Reduce func(*Shrinker[P])
	// Runs is the maximum number of simulations.
	Runs int
	// Progress is called with each smaller plan that fails, and the name of the part that was reduced.
	Progress func(part string, p P, runsLeft int)
}

// Shrinker is the state of one call of Shrink.
type Shrinker[P any] struct {
	opts      ShrinkOptions[P]
	best      P
	kind      check.ViolationKind // kind of the original violation; empty if the run failed with an error
	errText   string              // describeError of that error
	runsLeft  int
	chunksMax int  // maximum number of chunks into which a list is split; grows with every pass
	again     bool // this pass has reduced the plan, or chunksMax has limited it
}

// Shrink returns a smaller plan that fails like p: with a violation of the same kind as p's first, or with the
// same error apart from numbers and the names of nodes. It repeats Reduce until that has no effect or the
// runs are used up. Early passes split lists coarsely, so that every part of the plan gets a share of the runs.
//
// Errors: ErrPlanPasses.
//
// Source: Zeller and Hildebrandt, Simplifying and Isolating Failure-Inducing Input, 2002 (delta debugging).
func Shrink[P any](p P, o ShrinkOptions[P]) (P, error) {
	violations, err := o.Run(p)
	if len(violations) == 0 && err == nil {
		var none P
		return none, ErrPlanPasses
	}
	s := &Shrinker[P]{opts: o, best: o.Clone(p), runsLeft: o.Runs - 1, chunksMax: 4, again: true}
	if len(violations) > 0 {
		s.kind = violations[0].Kind
	} else {
		s.errText = describeError(err)
	}
	for ; s.again && s.runsLeft > 0; s.chunksMax = min(8*s.chunksMax, 1<<20) {
		s.again = false
		o.Reduce(s)
	}
	return s.best, nil
}

// Best returns the smallest failing plan so far, which the caller must not change.
func (s *Shrinker[P]) Best() P { return s.best }

// Try applies reduce to a copy of the smallest failing plan. If reduce reports that it has made the plan smaller,
// and the plan still fails, Try keeps it and returns true.
func (s *Shrinker[P]) Try(part string, reduce func(P) bool) bool {
	p := s.opts.Clone(s.best)
	if s.runsLeft <= 0 || !reduce(p) {
		return false
	}
	s.runsLeft--
	if !s.isSameFailure(s.opts.Run(p)) {
		return false
	}
	s.best, s.again = p, true
	if s.opts.Progress != nil {
		s.opts.Progress(part, p, s.runsLeft)
	}
	return true
}

func (s *Shrinker[P]) isSameFailure(violations []check.Violation, err error) bool {
	if s.kind == "" {
		return err != nil && describeError(err) == s.errText
	}
	return slices.ContainsFunc(violations, func(v check.Violation) bool { return v.Kind == s.kind })
}

// describeError returns the parts of an error that a smaller plan must preserve: its first line, and that of every
// error that it wraps. Further lines are diagnostics. Words with a digit are omitted, because they are times, counts
// and the names of nodes or tasks.
func describeError(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	hasDigit := func(word string) bool { return strings.ContainsAny(word, "0123456789") }
	words := slices.DeleteFunc(strings.Fields(line), hasDigit)
	switch e := err.(type) {
	case interface{ Unwrap() error }:
		if cause := e.Unwrap(); cause != nil {
			words = append(words, describeError(cause))
		}
	case interface{ Unwrap() []error }:
		for _, cause := range e.Unwrap() {
			words = append(words, describeError(cause))
		}
	}
	return strings.Join(words, " ")
}

// MinimizeList removes elements from one list of the plan for as long as the plan still fails. It tries dropping
// the whole list, then halves, quarters and finally single elements. list returns the list's address in a plan.
//
// If inherit is not nil, it is called for each removed element with the elements that follow, which it may
// change, for example to preserve their timing.
func MinimizeList[P, T any](s *Shrinker[P], part string, list func(P) *[]T, inherit func(removed T, later []T)) {
	length := func() int { return len(*list(s.best)) }
	remove := func(from, to int) bool {
		return s.Try(part, func(p P) bool {
			all := *list(p)
			for i := from; i < to && inherit != nil; i++ {
				inherit(all[i], all[i+1:])
			}
			*list(p) = slices.Delete(all, from, to)
			return from < to
		})
	}
	if remove(0, length()) {
		return
	}
	for chunks := 2; chunks <= length() && s.runsLeft > 0; {
		n, smaller := length(), false
		for i := 0; i < chunks && !smaller; i++ {
			smaller = remove(i*n/chunks, (i+1)*n/chunks)
		}
		switch {
		case smaller:
			chunks = max(chunks-1, 2)
		case chunks == n:
			return
		case chunks >= s.chunksMax:
			s.again = true
			return
		default:
			chunks = min(2*chunks, n, s.chunksMax)
		}
	}
}

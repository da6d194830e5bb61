package sched

import "strings"

// AssertionMode selects the effect of a violation in Env.Always. Every mode counts it in Env.AssertionFailures.
type AssertionMode int

// The assertion modes.
const (
	// AssertUnlessMutated is AssertFatal in a run without mutants. With a mutant, Always returns true, so that the bug
	// takes its course and the run shows whether the checkers detect it on their own.
	AssertUnlessMutated AssertionMode = iota
	// AssertFatal fails the run.
	AssertFatal
	// AssertAsInProduction lets the run continue, and Always returns false.
	AssertAsInProduction
)

// ignoresAssertions reports whether Always must pretend that every condition holds.
func (s *Sched) ignoresAssertions() bool {
	return s.opts.Assertions == AssertUnlessMutated && strings.Join(s.mutants, "") != ""
}

//go:build !mutants

package sched

// Mutated reports whether this build includes mutants (deliberately injected bugs); see sim/cmd/mutants.
const Mutated = false

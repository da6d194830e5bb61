//go:build mutants

package sched

// MutantsBuilt reports whether this build includes mutants (deliberately injected bugs); see sim/cmd/mutants.
const MutantsBuilt = true

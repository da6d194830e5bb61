package sched

// Variants returns the mutant names with which a test should run its scenario. In a normal build that is only
// "", meaning no mutant. In a mutant build it is the given names, and the scenario must fail for each.
func Variants(mutants ...string) []string {
	if Mutated {
		return mutants
	}
	return []string{""}
}

// InThisBuild reports whether a test case for the given mutant ("" for none) should run in this build. Mutant
// cases run only in mutant builds, and other cases only in normal builds.
func InThisBuild(mutant string) bool {
	if Mutated {
		return mutant != ""
	}
	return mutant == ""
}

package sched

// MutantsToTest returns the mutant names with which a test should run its scenario. In a normal build that is only
// "", meaning no mutant. In a mutant build it is the given names, and the scenario must fail for each.
func MutantsToTest(mutants ...string) []string {
	if MutantsBuilt {
		return mutants
	}
	return []string{""}
}

// MutantRunsInThisBuild reports whether a test case for the given mutant ("" for none) should run in this build. Mutant
// cases run only in mutant builds, and other cases only in normal builds.
func MutantRunsInThisBuild(mutant string) bool {
	if MutantsBuilt {
		return mutant != ""
	}
	return mutant == ""
}

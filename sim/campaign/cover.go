package campaign

import (
	"maps"
	"slices"
)

// seedsPerGoal is the number of seeds chosen by CoveringSeeds that should reach each rare state or fault
// kind. Code changes alter the course of a seed, and the second seed makes it likely that the goal is still
// reached.
const seedsPerGoal = 2

// coverageGoals returns the rare states and fault kinds that a campaign must reach, named as in UnreachedGoals.
func (s *Summary) coverageGoals() []string {
	return (&Summary{Mail: s.Mail, Topic: s.Topic}).UnreachedGoals()
}

// CoveringSeeds returns a small sorted subset of the campaign's seeds that reaches each rare state and each kind of
// fault twice, or as often as the whole campaign did if that is less. It is a greedy set cover.
func (s *Summary) CoveringSeeds() (seeds []uint64) {
	need := map[string]int{}
	for _, goal := range s.coverageGoals() {
		need[goal] = seedsPerGoal
	}
	candidates := slices.Sorted(maps.Keys(s.reachedBy))
	for {
		best, bestGain := 0, 0
		for i, seed := range candidates {
			gain := 0
			for _, goal := range s.reachedBy[seed] {
				gain += min(need[goal], 1)
			}
			if gain > bestGain {
				best, bestGain = i, gain
			}
		}
		if bestGain == 0 {
			slices.Sort(seeds)
			return seeds
		}
		for _, goal := range s.reachedBy[candidates[best]] {
			need[goal] = max(need[goal]-1, 0)
		}
		seeds = append(seeds, candidates[best])
		candidates = slices.Delete(candidates, best, best+1)
	}
}

// reachedGoals returns the rare states and fault kinds that occurred in a run, named as in UnreachedGoals.
func (r *Result) reachedGoals() []string {
	names := slices.Sorted(maps.Keys(r.Sometimes))
	for _, kind := range slices.Sorted(maps.Keys(r.Faults)) {
		if r.Faults[kind] > 0 {
			names = append(names, faultGoalName(kind))
		}
	}
	return names
}

package campaign

import (
	"maps"
	"slices"
)

// coverDepth is how many seeds of a cover reach each goal, if that many do. A change of the product alters
// what a seed does, and the second seed lets most covers survive that.
const coverDepth = 2

// goals returns the rare states and the kinds of faults that a campaign must reach, as Missing names them.
func (t *Total) goals() []string {
	return (&Total{Mail: t.Mail}).Missing()
}

// Cover returns a small sorted subset of the campaign's seeds that reaches each rare state and each kind of
// fault twice, or as often as the whole campaign did if that is less. It is a greedy set cover.
func (t *Total) Cover() (seeds []uint64) {
	need := map[string]int{}
	for _, goal := range t.goals() {
		need[goal] = coverDepth
	}
	candidates := slices.Sorted(maps.Keys(t.reachedBy))
	for {
		best, bestGain := 0, 0
		for i, seed := range candidates {
			gain := 0
			for _, goal := range t.reachedBy[seed] {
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
		for _, goal := range t.reachedBy[candidates[best]] {
			need[goal] = max(need[goal]-1, 0)
		}
		seeds = append(seeds, candidates[best])
		candidates = slices.Delete(candidates, best, best+1)
	}
}

// reached returns the rare states and the kinds of faults of a run, as Missing names them.
func (r *Result) reached() []string {
	names := slices.Sorted(maps.Keys(r.Sometimes))
	for _, kind := range slices.Sorted(maps.Keys(r.Faults)) {
		if r.Faults[kind] > 0 {
			names = append(names, faultGoal(kind))
		}
	}
	return names
}

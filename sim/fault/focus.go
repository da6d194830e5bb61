package fault

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

// shortestFault is the least duration of a fault in a focused plan. It is shorter than most round trips, so
// such a fault affects a single protocol step.
const shortestFault = 30 * time.Millisecond

// layoutChangesMax bounds the layout changes of a focused plan, because migrations are expensive to simulate.
const layoutChangesMax = 3

// DrawFocusedPlan generates a dense fault plan that uses only the given kinds, sorted by time. Kinds that the
// topology does not permit, and surplus layout changes, are replaced by Kill.
//
// Durations are distributed log-uniformly, so that faults occur on the scale of a message as often as on the
// scale of a timeout. In half of the plans each fault begins as the previous one ends. That keeps a quorum
// available but changes its members, which exposes writes that too few replicas have stored. Some plans also
// aim their faults; see Event.Aimed.
func DrawFocusedPlan(r *rand.Rand, s Constraints, victims []string, only []Kind) (plan []Event) {
	inTurn, aimedPercent := r.IntN(2) == 0, []int{0, 30, 70}[r.IntN(3)]
	longest, gap := s.Length/time.Duration(2+r.IntN(5)), s.Length/time.Duration(6+r.IntN(18))
	shortest := []time.Duration{shortestFault, longest / 8}[r.IntN(2)]
	drained, layoutChanges := s.drawDrainableNodes(r, victims), 0
	for at := jitter(r, gap); at < s.Length; {
		f, _ := only[r.IntN(len(only))].lookupInfo()
		if f.Kind == LayoutChange {
			layoutChanges++
		}
		if (f.target == natZone && len(s.natZones()) == 0) ||
			(f.Kind == LayoutChange && layoutChanges > layoutChangesMax) {
			f, _ = Kill.lookupInfo()
		}
		e := Event{At: at, Kind: f.Kind, For: logUniform(r, shortest, longest), Aimed: r.IntN(100) < aimedPercent}
		s.drawTarget(r, &e, f, victims)
		if e.Kind == LayoutChange && len(drained) > 0 && r.IntN(2) == 0 {
			e.On, e.Amount = drained[r.IntN(len(drained))], 0
		}
		plan = append(plan, e)
		switch {
		case e.Kind == LayoutChange: // the next fault overlaps with the migration
			at += jitter(r, gap) / 2
		case inTurn:
			at += e.For + logUniform(r, time.Millisecond, gap)
		default:
			at += jitter(r, gap)
		}
	}
	if s.Permanent {
		plan = append(plan, s.drawPermanentFaults(r, victims)...)
	}
	slices.SortStableFunc(plan, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	return plan
}

// logUniform draws a duration from low to high that is equally likely to fall between any value and its double.
// It uses only integer arithmetic, so that every machine draws the same plan.
func logUniform(r *rand.Rand, low, high time.Duration) time.Duration {
	doublings := 0
	for low<<(doublings+1) < high {
		doublings++
	}
	from := low << r.IntN(doublings+1)
	return min(from+time.Duration(r.Int64N(int64(from))), max(low, high))
}

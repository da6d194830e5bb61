package campaign

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/store/table"
	"granary/sim/fault"
)

const (
	// sleepStream is the random stream of drawSleeps.
	sleepStream = 227
	// sleepInterval is the mean number of plans with faults per plan in which machines sleep.
	sleepInterval = 3
	// sleepMax is the duration of the longest sleep. Most sleeps outlast a lease and the deadline of a write.
	sleepMax = 3 * table.LeaseDuration
)

// scriptedTopics are the topics without sleeps and congestion. Their plans are scripts, whose steps depend
// on the time at which each node is available.
var scriptedTopics = []string{"rollback", ledgerTopic, spaceTopic, hangTopic, retriesTopic}

// drawSleeps adds suspensions and pauses of virtual machines to some of the plans that have other faults.
func (p *Plan) drawSleeps(r *rand.Rand, o Options) {
	kinds := slices.DeleteFunc(slices.Clone(o.Always), func(k fault.Kind) bool { return !k.IsSleep() })
	if len(kinds) == 0 && r.IntN(sleepInterval) == 0 {
		kinds = []fault.Kind{fault.Suspend, fault.VMPause}
	}
	if len(kinds) == 0 || len(p.Faults) == 0 || slices.Contains(scriptedTopics, p.Config.Topic) {
		return
	}

	byTime := func(a, b fault.Event) int { return cmp.Compare(a.At, b.At) }
	upTo := func(d time.Duration) time.Duration { return 1 + time.Duration(r.Int64N(int64(d)+1)) }
	lastFault := slices.MaxFunc(p.Faults, byTime).At
	for range 1 + r.IntN(2) {
		// A sleep does its damage when it ends, so it should end while the clients are still at work.
		length := upTo(min(sleepMax, lastFault))
		p.Faults = append(p.Faults, fault.Event{
			At:   upTo(max(lastFault-length, 0)),
			Kind: pick(r, kinds),
			On:   pick(r, p.Config.Nodes),
			For:  length,
		})
	}
	slices.SortStableFunc(p.Faults, byTime)
}

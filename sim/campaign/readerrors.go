package campaign

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"granary/sim/fault"
)

// readErrorsStream is the random stream of drawReadErrors.
const readErrorsStream = 63

// readErrorRecoveryTime is the time in which a node must notice that its rows are readable again, and correct their
// digests with a scrub of its own.
const readErrorRecoveryTime = time.Minute

// readErrorDurations are the lengths of the faults. Only the longest outlasts the delay before a row is repaired.
var readErrorDurations = []time.Duration{time.Second / 3, 3 * time.Second, 20 * time.Second, 20 * time.Second}

// drawReadErrors adds passing read errors of rows, on any of the nodes, to half of the plans of the model topic and to
// a fifth of the focused plans of a swarm. Plans without other faults get none.
func (p *Plan) drawReadErrors(r *rand.Rand, o Options) {
	percent := r.IntN(100)
	isDrawn := (p.Config.Topic == modelTopic && percent < 50) || (o.Swarm && p.Config.Focused && percent < 20)
	isWanted := isDrawn || slices.Contains(o.Always, fault.ReadErrors)
	if !isWanted || len(p.Faults) == 0 || slices.Contains(scriptedTopics, p.Config.Topic) {
		return
	}

	byTime := func(a, b fault.Event) int { return cmp.Compare(a.At, b.At) }
	span := cmp.Or(p.Config.Span, slices.MaxFunc(p.Faults, byTime).At)
	for range 2 + r.IntN(8) {
		p.Faults = append(p.Faults, fault.Event{
			At:     time.Duration(1+r.Int64N(1+span.Milliseconds())) * time.Millisecond,
			Kind:   fault.ReadErrors,
			On:     pick(r, p.Config.Nodes),
			For:    pick(r, readErrorDurations),
			Amount: pick(r, []int64{10, 30, 60}),
		})
	}
	slices.SortStableFunc(p.Faults, byTime)
}

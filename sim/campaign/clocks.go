package campaign

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/lib/hlc"
	"granary/sim/fault"
)

const (
	// wrongClocksStream is the random stream of drawWrongClocks.
	wrongClocksStream = 51
	// wrongClocksInterval is the mean number of seeds per plan with clocks that are wrong by years.
	wrongClocksInterval = 6

	year = 365 * 24 * time.Hour
	// backTo1970 is the clock offset of a machine that starts without a battery-backed clock.
	backTo1970 = -(56*year + 14*24*time.Hour)
	// ceilingAheadMax bounds how far the small clock faults and restarts of a plan can push timestamps ahead.
	ceilingAheadMax = 5 * hlc.SkewMax
)

// drawWrongClocks adds, to some plans, episodes in which any number of clocks are wrong by years. Most of those
// clocks show the same date, as if they shared a time server. A clock can go wrong and be corrected while its node
// runs or while it is stopped, and the node can restart in between.
func (p *Plan) drawWrongClocks(r *rand.Rand, span time.Duration, always bool) {
	if r.IntN(wrongClocksInterval) > 0 && !always {
		return
	}
	upTo := func(d time.Duration) time.Duration { return 1 + time.Duration(r.Int64N(int64(d))) }
	drawOffset := func() time.Duration {
		return pick(r, []time.Duration{year + upTo(year), year + upTo(80*year), -year - upTo(10*year), backTo1970})
	}
	nodes := p.Config.Nodes
	for range 1 + r.IntN(2) {
		begin := upTo(span * 3 / 4)
		length := upTo(span / 2)
		shared := drawOffset()
		count := pick(r, []int{1, 1 + r.IntN(len(nodes)), len(nodes)/2 + 1, len(nodes)})
		restartPercent := pick(r, []int{0, 30, 90})
		for _, i := range r.Perm(len(nodes))[:count] {
			e := fault.Event{
				At:     begin + upTo(time.Second),
				Kind:   fault.ClockSkew,
				On:     nodes[i],
				Amount: int64(shared),
				For:    length + upTo(span/8),
			}
			if r.IntN(6) == 0 {
				e.Amount = int64(drawOffset())
			}
			p.Faults = append(p.Faults, e)
			for _, at := range []time.Duration{e.At, e.At + upTo(e.For), e.At + e.For} {
				if r.IntN(100) < restartPercent {
					p.Faults = append(p.Faults, fault.Event{At: at, Kind: fault.Kill, On: e.On, For: upTo(time.Second)})
				}
			}
		}
	}
	slices.SortStableFunc(p.Faults, func(a, b fault.Event) int { return cmp.Compare(a.At, b.At) })
}

// checkNoFutureStamps checks that no wrong clock has left a trace in the timestamps. A node's ceiling bounds all
// that it has issued, in any of its runs.
func (sim *simulation) checkNoFutureStamps() error {
	limit := hlc.At(sim.w.Env.Wall()).Add(ceilingAheadMax)
	for _, m := range sim.w.Machines {
		if m.Down() {
			continue
		}
		if ceiling := m.Node.Clock().Ceiling(); ceiling > limit {
			return fmt.Errorf("the timestamps of %s have advanced to %v, want at most %v", m.Name, ceiling, limit)
		}
	}
	return nil
}

package hlc_test

import (
	"errors"
	"testing"
	"time"

	"pgregory.net/rapid"

	"granary/core/lib/hlc"
	"granary/sim/sched"
)

const day = 24 * time.Hour

// restartedClock returns the clock of a node that has been down for two days.
func restartedClock(env *sched.Env, disk *store) *hlc.Clock {
	clock, stopped := hlc.New(env, 0, disk.persist), hlc.At(env.Wall().Add(-2*day))
	clock.Resume(hlc.Dates{Accepted: stopped, Confirmed: stopped}, stopped)
	return clock
}

// TestNoTimestampWithoutCurrentDate checks that a clock issues no timestamp after a restart until it has accepted a
// date, and none during a leap (invariant 3).
func TestNoTimestampWithoutCurrentDate(t *testing.T) {
	inSim(t, 1, func(env *sched.Env) {
		clock := restartedClock(env, &store{t: t})
		expect := func(when string, want error) {
			if stamp, err := clock.Now(env.Background()); !errors.Is(err, want) {
				t.Errorf("%s: got %v, %v; want the error %v", when, stamp, err, want)
			}
		}
		expect("after the restart", hlc.ErrDate)
		clock.SetComparison(hlc.Comparison{Alone: true})
		expect("with a quorum", nil)
		for _, leap := range []time.Duration{hlc.LeapMax + day, -hlc.LeapMax - day} {
			env.SetWallOffset(leap)
			expect("during a leap", hlc.ErrDate)
			env.SetWallOffset(0)
			expect("after a leap", nil)
		}
	})
}

// TestPeersCannotChooseDates lets a peer report arbitrary dates while the wall clock jumps (invariant 4).
func TestPeersCannotChooseDates(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		offset := rapid.SampledFrom([]time.Duration{-400 * day, -10 * day, 0, 10 * day, 400 * day})
		steps := rapid.SliceOfN(rapid.SliceOfN(offset, 3, 3), 1, 10).Draw(t, "wall, accepted and confirmed")
		inSim(t, 1, func(env *sched.Env) {
			clock, today := restartedClock(env, &store{t: t}), env.Wall()
			for _, s := range steps {
				env.SetWallOffset(s[0])
				before, _ := clock.Dates()
				clock.ObservePeer(hlc.Dates{Accepted: hlc.At(today.Add(s[1])), Confirmed: hlc.At(today.Add(s[2]))})
				after, _ := clock.Dates()
				if after.Accepted != before.Accepted && after.Accepted != hlc.At(clock.Corrected()) {
					t.Errorf("a peer moved the accepted date to %v, but the clock shows %v", after.Accepted, env.Wall())
				}
				if after.Confirmed > after.Accepted {
					t.Errorf("the confirmed date is after the accepted date: %+v", after)
				}
			}
		})
	})
}

package pace_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"granary/core/lib/pace"
)

// feedRandomSamples updates a new Controller with samples whose delays are below delayMax, and returns the lowest rate
// that it imposes, or 0 if it imposes none. Like a real link, the samples stay the same for a while.
func feedRandomSamples(seed uint64, delayMax time.Duration) (lowest int64) {
	r := rand.New(rand.NewPCG(seed, 0))
	var c pace.Controller
	rateBits := []int{17, 24, 62}[seed%3]
	c.Resume(0)
	for now := time.Duration(0); now < 5*time.Minute; {
		s := pace.Sample{
			Delay:      time.Duration(r.Int64N(int64(delayMax))) >> r.IntN(8),
			RTT:        time.Duration(r.IntN(300)) * ms,
			Delivered:  r.Int64N(1 << (rateBits - r.IntN(4))),
			Foreground: r.IntN(2) == 0,
			Limited:    r.IntN(2) == 0,
			Backlogged: r.IntN(2) == 0,
		}
		for range r.IntN(200) {
			now += 25 * ms
			s.Now = now
			c.Update(s)
			if rate := c.Rate(); rate != 0 && (lowest == 0 || rate < lowest) {
				lowest = rate
			}
		}
	}
	return lowest
}

// TestNoRateWithoutQueue checks that nothing but a queue makes the Controller impose a rate (invariant 1).
func TestNoRateWithoutQueue(t *testing.T) {
	for seed := range uint64(20) {
		if rate := feedRandomSamples(seed, 30*ms); rate != 0 {
			t.Errorf("seed %d: a rate of %d bytes per second", seed, rate)
		}
	}
}

// TestRateStaysAboveMinimum checks that no reports of a peer can stop a sender (invariants 3 and 4).
func TestRateStaysAboveMinimum(t *testing.T) {
	for seed := range uint64(20) {
		if rate := feedRandomSamples(seed, 10*time.Second); rate < 32<<10 {
			t.Errorf("seed %d: the lowest rate is %d bytes per second", seed, rate)
		}
	}
}

package pace_test

import (
	"cmp"
	"math/rand/v2"
	"slices"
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

// TestShortQueueDiffersFromLongerPath checks that a step in the path's delay, as on Starlink, is not taken for a full
// link. An upload would then use too few connections for the link's losses.
func TestShortQueueDiffersFromLongerPath(t *testing.T) {
	sawtooth := []time.Duration{0, 4 * ms, 9 * ms, 15 * ms, 6 * ms}
	for _, test := range []struct {
		name   string
		delays []time.Duration // repeated for five seconds
		want   bool
	}{
		{"empty queue", []time.Duration{0}, false},
		{"longer path", []time.Duration{20 * ms}, false},
		{"queue of 15 ms", sawtooth, true},
		{"queue of 15 ms after late probes", append(slices.Repeat([]time.Duration{300 * ms}, 8),
			slices.Repeat(sawtooth, 40)...), true},
	} {
		var c pace.Controller
		c.Resume(0)
		for i := range 200 {
			now, delay := time.Duration(i)*25*ms, test.delays[i%len(test.delays)]
			c.Update(pace.Sample{Now: now, Delay: delay, RTT: 24 * ms, Delivered: 1 << 20, Backlogged: true})
		}
		if got := c.HasShortQueue(); got != test.want {
			t.Errorf("%s: HasShortQueue() = %v", test.name, got)
		}
	}
}

// TestOwnQueueDrainsWhenLinkFades checks that the Controller does not keep competing with itself when a mobile link
// falls from 8 Mbit/s to a fraction of that. That may cause one trial, whose queue of two seconds must drain.
func TestOwnQueueDrainsWhenLinkFades(t *testing.T) {
	const step = 25 * ms
	for _, divisor := range []int64{4, 8, 12} {
		var c pace.Controller
		var queued int64 // bytes
		trials := 0
		c.Resume(0)
		for now := step; now < 2*time.Minute; now += step {
			link := int64(1_000_000)
			if now > 10*time.Second {
				link /= divisor
			}
			sent := cmp.Or(c.Rate(), 2*link)
			queued = min(max(0, queued+(sent-link)*int64(step)/int64(time.Second)), 2*link)
			s := pace.Sample{Now: now, RTT: 50 * ms, Delivered: link, Foreground: true, Limited: true}
			if s.Delay = time.Duration(queued * int64(time.Second) / link); queued == 0 {
				s.Delivered = sent
			}

			wasInTrial := c.InTrial()
			if c.Update(s); c.InTrial() && !wasInTrial {
				trials++
			}
			if trials > 1 || (now > time.Minute && s.Delay > 100*ms) {
				t.Fatalf("1/%d of the rate: %d trials and a queue of %v at %v", divisor, trials, s.Delay, now)
			}
		}
	}
}

// TestShortQueueOutlastsPauses checks that only evidence against a short queue ends that finding. If it faded between
// blocks, each of them would start on too many connections.
func TestShortQueueOutlastsPauses(t *testing.T) {
	for _, test := range []struct {
		name string
		then pace.Sample // repeated for five seconds
		want bool
	}{
		{"a pause", pace.Sample{}, true},
		{"the rate holds the senders back", pace.Sample{Delay: 2 * ms, Limited: true, Backlogged: true}, true},
		{"loss holds the senders back", pace.Sample{Backlogged: true}, false},
		{"the queue reaches the target", pace.Sample{Delay: 25 * ms, Limited: true}, false},
	} {
		var c pace.Controller
		c.Resume(0)
		for i := range 400 {
			s := test.then
			if i < 200 {
				s = pace.Sample{Delay: time.Duration(i%4) * 5 * ms, Backlogged: true}
			}
			s.Now = time.Duration(i) * 25 * ms
			c.Update(s)
		}
		if got := c.HasShortQueue(); got != test.want {
			t.Errorf("%s: HasShortQueue() = %v", test.name, got)
		}
	}
}

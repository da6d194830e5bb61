package main

import "time"

// modelZones is the number of zones for which the model predicts stale reads.
const modelZones = 3

// predictedStaleFraction returns the theoretically predicted fraction of stale reads for three zones.
//
// Message delays are uniform in delay ± jitter and independent, except that messages from one zone to another
// stay in order. If the writing zone replies to the reading zone after sending the write, the reply therefore
// arrives after the write.
//
// In the helper functions, delays are scaled so that 0 is the fastest message and 1 the slowest, and start is
// the delay of the fastest message in that unit.
func predictedStaleFraction(p params, q quorumSizes, jitter time.Duration) float64 {
	switch {
	case q.alwaysIntersect(p.zones):
		return 0
	case q.write == 1 && q.read == 1:
		return 1 // the reader's own replica answers before the write can reach it
	case jitter == 0:
		return 0
	}
	start := float64(p.delay-jitter) / float64(2*jitter)
	if q.write == 2 {
		return staleFractionW2R1(start)
	}
	return staleFractionW1R2(start)
}

// staleFractionW2R1 returns the stale fraction for W=2, R=1. The writer's local replica and the third zone form the
// write quorum. Let x be the delay of the write to the third zone, y the delay of its reply, and z the delay
// of the write to the reading zone. The read is stale if z > x + y + start.
func staleFractionW2R1(start float64) float64 {
	room := max(1-start, 0)
	return room * room * room / 6
}

// staleFractionW1R2 returns the stale fraction for W=1, R=2. The write quorum is the writer's local replica. The
// reader's local replica replies immediately, without the new value. The read is stale if both conditions
// hold:
//
//  1. The third zone receives the read request before the write.
//  2. The third zone replies before the writing zone.
//
// Let x be the delay of the read request to the third zone, y the delay of its reply, and s = x + y. The
// writing zone's reply arrives before s only if its two delays sum to less than s and the write has also
// arrived, because the write was sent at the same time as the read request and stays ahead of the reply.
func staleFractionW1R2(start float64) float64 {
	const steps = 500
	sum := 0.0
	for i := range steps {
		x := (float64(i) + 0.5) / steps
		for k := range steps {
			y := (float64(k) + 0.5) / steps
			s := x + y
			sum += (1 - x) * (1 - roundTripCDF(s)*min(s+start, 1))
		}
	}
	return sum / (steps * steps)
}

// roundTripCDF returns the probability that the sum of two uniform draws from [0, 1] is at most s.
func roundTripCDF(s float64) float64 {
	if s <= 1 {
		return s * s / 2
	}
	return 1 - (2-s)*(2-s)/2
}

package link

import (
	"slices"
	"time"
)

// RTT is an estimate of the round-trip time to a peer.
type RTT struct {
	Mean time.Duration // exponentially weighted, 1/8 for each sample
	Dev  time.Duration // mean deviation, 1/4 for each sample
	// Least is the minimum over at least the last rttWindow samples. It approximates the path latency without
	// queueing delay, like min_rtt in BBR.
	Least time.Duration
	// LatePPM is the share of the samples, in parts per million, that exceeded their predecessor by a retransmission
	// timeout. It is exponentially weighted, 1/256 for each sample. TCP hides packet loss, except for such delays.
	LatePPM int64

	latest    [4]time.Duration // the last samples, newest first
	windowMin time.Duration    // minimum in this window; Least also covers the previous window
	samples   int              // number of samples in this window
}

// rttWindow is the number of samples per window of the minimum RTT. An increase in path latency is detected
// after two windows. A window lasts about a minute, because under load every ping may be queued for many
// seconds in a row.
const rttWindow = 64

// retransmissionDelayMin is the least time that Linux's TCP adds to a round trip when it repeats a single packet.
const retransmissionDelayMin = 200 * time.Millisecond

// addSample updates the estimate, using the algorithm of RFC 6298, section 2, in integer arithmetic.
func (r *RTT) addSample(sample time.Duration) {
	sample = max(sample, 1)
	if r.Mean == 0 {
		*r = RTT{Mean: sample, Dev: sample / 2, Least: sample, windowMin: sample, samples: 1}
		r.latest[0] = sample
		return
	}
	if sample-r.latest[0] >= retransmissionDelayMin {
		r.LatePPM += 1_000_000 / 256
	}
	r.LatePPM -= r.LatePPM / 256
	if r.samples == rttWindow {
		r.Least = r.windowMin
		r.windowMin = sample
		r.samples = 0
	}
	r.latest = [...]time.Duration{sample, r.latest[0], r.latest[1], r.latest[2]}
	r.windowMin = min(r.windowMin, sample)
	r.Least = min(r.Least, sample)
	r.samples++
	diff := sample - r.Mean
	r.Mean += diff / 8
	r.Dev += (max(diff, -diff) - r.Dev) / 4
}

// IsKnown reports whether there is at least one sample.
func (r RTT) IsKnown() bool { return r.Mean != 0 }

// Recent returns the minimum of the last four samples. Unlike Least it includes a standing queue, and follows a path
// that has become longer within seconds. Unlike Mean, it ignores pings that had to be retransmitted.
func (r RTT) Recent() time.Duration { return max(r.Least, slices.Min(r.latest[:])) }

// Upper returns a time that round trips rarely exceed: the mean plus four deviations.
func (r RTT) Upper() time.Duration { return r.Mean + 4*r.Dev }

// IsLossy reports whether at least 1.5 % of the recent pings were late, which takes about 1 % loss in each direction.
func (r RTT) IsLossy() bool { return r.LatePPM >= 15_000 }

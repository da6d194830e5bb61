package netsim

import (
	"fmt"
	"strings"
	"time"
)

// million is the denominator of probabilities.
const million = 1_000_000

// DelayDistribution is a random delay, given by percentiles and interpolated linearly between them. It begins at a
// delay of 0 unless it has a percentile of rank 0, and never exceeds its last percentile.
//
// Packets stay in order, so the delays of packets that follow each other closely are correlated: a long delay is a
// stall, which the next packets wait for too. The percentiles hold at any packet rate.
type DelayDistribution struct {
	Percentiles []Percentile // by ascending rank
}

// Percentile states that a share of all packets is delayed by at most Delay.
type Percentile struct {
	Rank  int64 // the share, in parts per million: 990,000 for the 99th percentile
	Delay time.Duration
}

// name returns the percentile's key in a topology file, such as p50 or p999.
func (p Percentile) name() string {
	whole, fraction := p.Rank/10_000, strings.TrimRight(fmt.Sprintf("%04d", p.Rank%10_000), "0")
	if fraction == "" {
		return fmt.Sprint("p", whole)
	}
	return fmt.Sprintf("p%02d%s", whole, fraction)
}

// parseRank returns the rank of a percentile's key. Digits after the first two are decimals, except in p100.
func parseRank(key string) (int64, bool) {
	digits := strings.TrimPrefix(key, "p")
	if len(digits) > 2 && digits != "100" {
		digits = digits[:2] + "." + digits[2:]
	}
	rank, ok := scaleDecimal(digits, 10_000)
	return rank, ok && rank >= 0 && Percentile{Rank: rank}.name() == key
}

func (v *topologyValidator) checkDistribution(what string, d *DelayDistribution) {
	if d == nil {
		return
	}
	if len(d.Percentiles) == 0 {
		v.addProblem(`%s: no percentiles; want some such as { p50 = "1ms", p99 = "20ms" }`, what)
	}
	previous := Percentile{Rank: -1}
	for _, p := range d.Percentiles {
		switch {
		case p.Rank <= previous.Rank || p.Rank > million:
			v.addProblem("%s: rank %d ppm, want ascending ranks from 0 to %d", what, p.Rank, million)
		case p.Delay < previous.Delay || p.Delay > DelayMax:
			v.addProblem("%s: %s is %v, want %v to %v", what, p.name(), p.Delay, previous.Delay, DelayMax)
		}
		previous = p
	}
}

// delayProcess is a delay that varies over time, such that it has a given distribution at a random moment, and never
// falls faster than time passes. A packet therefore never has to wait for its predecessor, which would distort the
// distribution.
//
// The delay is a sawtooth. It jumps to the top of a random band, descends through that band and all lower ones, and
// jumps again. See DESIGN.md, "Delays by percentiles".
type delayProcess struct {
	bands []delayBand // ascending

	band     int           // index of the band that the delay is descending through
	bandEnd  time.Duration // when it reaches the bottom of that band; 0 before the first packet
	lastSent time.Duration
	// ownDraw, if not nil, drives the process without pauses, so that the delay does not depend on the traffic.
	ownDraw RandFunc
}

// delayBand is the range of delays between two neighboring percentiles.
type delayBand struct {
	low, high time.Duration
	rank      int64         // of the upper percentile
	interval  time.Duration // mean time between two descents through the band; never less than in a lower band
	descent   time.Duration // duration of one descent; at least high - low
}

// newDelayProcess returns nil for a nil distribution.
func newDelayProcess(d *DelayDistribution) *delayProcess {
	if d == nil {
		return nil
	}
	p := &delayProcess{}
	var lower Percentile
	interval := time.Millisecond // bounds the work for a band without width
	addBand := func(upper Percentile) {
		if share := upper.Rank - lower.Rank; share > 0 {
			width := upper.Delay - lower.Delay
			interval = max(interval, width*million/time.Duration(share))
			p.bands = append(p.bands, delayBand{
				low:      lower.Delay,
				high:     upper.Delay,
				rank:     upper.Rank,
				interval: interval,
				descent:  max(width, time.Duration(mulDiv(int64(interval), share, million))),
			})
		}
		lower = upper
	}
	for _, upper := range d.Percentiles {
		addBand(upper)
	}
	addBand(Percentile{Rank: million, Delay: lower.Delay})
	return p
}

// sample returns the delay of a packet sent at now, which must never decrease. A nil process has no delay.
func (p *delayProcess) sample(now time.Duration, draw RandFunc) time.Duration {
	if p == nil {
		return 0
	}
	spread := p.bands[len(p.bands)-1].high - p.bands[0].low
	if p.ownDraw != nil {
		draw = p.ownDraw
	} else if p.bandEnd == 0 || now-p.lastSent > spread {
		// After a pause in which any earlier packet has arrived, the delay need not depend on its past.
		p.restart(now, draw)
	}
	p.lastSent = now

	for p.bandEnd <= now {
		p.band--
		if p.band < 0 {
			p.band = p.drawPeak(draw)
		}
		p.bandEnd += p.bands[p.band].descent
	}
	b := &p.bands[p.band]
	return b.low + time.Duration(mulDiv(int64(b.high-b.low), int64(p.bandEnd-now), int64(b.descent)))
}

// restart puts the process into the state that it has at a random moment.
func (p *delayProcess) restart(now time.Duration, draw RandFunc) {
	rank := int64(randBelow(draw, million))
	p.band = 0
	for p.bands[p.band].rank <= rank {
		p.band++
	}
	p.bandEnd = now + 1 + time.Duration(randBelow(draw, uint64(p.bands[p.band].descent)))
}

// drawPeak returns the band at which the next descent begins. Of the descents through a band, the share that
// began in a higher one is the ratio of its interval to that of the next band.
func (p *delayProcess) drawPeak(draw RandFunc) int {
	peak := 0
	for peak+1 < len(p.bands) && randBelow(draw, uint64(p.bands[peak+1].interval)) < uint64(p.bands[peak].interval) {
		peak++
	}
	return peak
}

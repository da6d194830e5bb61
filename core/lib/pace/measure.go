package pace

import (
	"slices"
	"time"
)

// baseWindow is the length of one of a MinFilter's two windows.
const baseWindow = 30 * time.Second

// MinFilter tracks the base delay of a path: the least delay in the last 30 to 60 seconds. The delays may
// include a constant offset between two clocks. The zero value has no samples.
//
// Source: RFC 6817, section 2.4.2.
type MinFilter struct {
	current, previous time.Duration
	windowEnd         time.Duration
}

// Add records a delay, and returns its excess over the base delay.
func (f *MinFilter) Add(now, delay time.Duration) time.Duration {
	switch {
	case f.windowEnd == 0:
		f.current = delay
		f.previous = delay
		f.windowEnd = now + baseWindow
	case now >= f.windowEnd:
		f.previous = f.current
		f.current = delay
		f.windowEnd = now + baseWindow
	}
	f.current = min(f.current, delay)
	return delay - f.Min()
}

// Min returns the base delay, or 0 before the first sample.
func (f *MinFilter) Min() time.Duration { return min(f.current, f.previous) }

// jitterMax limits the result of Jitter.Allowance, because a larger variation is a sign of a queue.
const jitterMax = 30 * time.Millisecond

// Jitter measures how much the round-trip time of an idle path varies. The zero value has no samples.
type Jitter struct {
	last      time.Duration
	diffs     [15]time.Duration // the latest differences between consecutive samples
	count     int
	allowance time.Duration
}

// Add records a round-trip time.
func (j *Jitter) Add(rtt time.Duration) {
	if j.last != 0 {
		j.diffs[j.count%len(j.diffs)] = (rtt - j.last).Abs()
		j.count++
	}
	j.last = rtt
	if n := min(j.count, len(j.diffs)); n >= 3 {
		sorted := j.diffs
		slices.Sort(sorted[:n])
		j.allowance = min(2*sorted[(n-1)/2], jitterMax)
	}
}

// Allowance returns the excess one-way delay that jitter alone can explain: twice the median difference
// between consecutive samples. It is 0 until there are four samples.
func (j *Jitter) Allowance() time.Duration { return j.allowance }

// RateMeter computes a rate from the latest readings of a byte counter. The zero value has no readings.
type RateMeter struct {
	readings [9]struct {
		at    time.Duration
		total int64
	}
	count int
}

// Add records the value of the counter at a given time. A gap of more than a second discards earlier
// readings, and a reading within 20 ms of the previous one is ignored.
func (m *RateMeter) Add(at time.Duration, total int64) {
	n := len(m.readings)
	if last := m.readings[(m.count+n-1)%n]; at < last.at || at-last.at > time.Second || total < last.total {
		m.count = 0
	} else if m.count > 0 && at-last.at < 20*time.Millisecond {
		return
	}
	m.readings[m.count%n].at, m.readings[m.count%n].total = at, total
	m.count++
}

// Rate returns the mean rate over the last eight intervals, or 0 before the second reading.
func (m *RateMeter) Rate() int64 {
	if m.count < 2 {
		return 0
	}
	n := len(m.readings)
	first, last := m.readings[max(m.count-n, 0)%n], m.readings[(m.count-1)%n]
	bytes := min(max(last.total-first.total, 0), rateMax)
	return min(scale(bytes, time.Second, max(last.at-first.at, time.Millisecond)), rateMax)
}

package link

import "time"

const (
	// A transfer is overdue if it takes overdueFactor times as long as the measured rate predicts, plus the
	// slowStartRounds round trips that a request for 1 MiB takes on an idle TCP connection.
	overdueFactor   = 4
	slowStartRounds = 8
	// meterTTL is how long a Meter's rate counts as recent. Transfers avoid a slow peer, so only the expiry of its
	// rate lets them find out that it has recovered.
	meterTTL = time.Minute
)

// Meter measures the combined rate of overlapping transfers. By Little's law, it is the mean number of bytes in
// flight divided by the time that one transfer is in flight. The zero value is ready to use. A Meter is not safe
// for concurrent use.
type Meter struct {
	inFlight int64         // bytes
	load     int64         // integral of inFlight in byte-milliseconds; it may wrap, since only differences count
	loadAt   time.Duration // when load was last updated
	rate     int64
	rateAt   time.Duration // the time of the latest sample
}

// Transfer is one transfer that a Meter counts as in flight.
type Transfer struct {
	size  int64
	load  int64 // Meter.load at the start
	start time.Duration
}

// Rate returns the moving average of the samples.
func (m *Meter) Rate() int64 { return m.rate }

// RecentRate is like Rate, but returns 0 if there has been no sample for a minute.
func (m *Meter) RecentRate(now time.Duration) int64 {
	if now-m.rateAt > meterTTL {
		return 0
	}
	return m.rate
}

// InFlight returns the total size of the transfers in progress.
func (m *Meter) InFlight() int64 { return m.inFlight }

// Begin starts a transfer of size bytes. The caller must end it by resizing it to 0.
func (m *Meter) Begin(now time.Duration, size int64) Transfer {
	m.advanceTo(now)
	m.inFlight += size
	return Transfer{size: size, load: m.load, start: now}
}

// Resize changes the size of a transfer from now on.
func (m *Meter) Resize(now time.Duration, t *Transfer, size int64) {
	m.advanceTo(now)
	m.inFlight += size - t.size
	t.size = size
}

func (m *Meter) advanceTo(now time.Duration) {
	if elapsed := now.Milliseconds() - m.loadAt.Milliseconds(); elapsed > 0 {
		m.load, m.loadAt = m.load+m.inFlight*elapsed, now
	}
}

// MeanInFlight returns the mean number of bytes that were in flight since t began.
func (m *Meter) MeanInFlight(now time.Duration, t Transfer) int64 {
	m.advanceTo(now)
	return (m.load - t.load) / max(1, (now-t.start).Milliseconds())
}

// Sample updates the rate from a transfer that has just succeeded, and returns the sample. bytes is the result
// of MeanInFlight, which the caller may correct if the sizes were estimates.
func (m *Meter) Sample(now time.Duration, t Transfer, bytes int64, rtt RTT) int64 {
	sample := bytesPerSecond(bytes, now-t.start-rtt.Least)
	m.rate, m.rateAt = averageRate(m.RecentRate(now), sample), now
	return sample
}

// IsOverdue reports whether a transfer is much slower than the recent ones, allowing for the transfers that it
// has shared the link with. It is false while the rate is unknown.
func (m *Meter) IsOverdue(now time.Duration, t Transfer, rtt RTT) bool {
	return t.IsSlowerThan(m.RecentRate(now), now, m.MeanInFlight(now, t), rtt)
}

// IsSlowerThan reports whether the given bytes would have taken much less time at rate than has passed since t began.
// It is false for a rate of 0.
func (t Transfer) IsSlowerThan(rate int64, now time.Duration, bytes int64, rtt RTT) bool {
	return rate != 0 && now-t.start > slowStartRounds*rtt.Least+OverdueAfter(bytes, rate)
}

// OverdueAfter returns the time, apart from latency, after which bytes are overdue at a positive rate.
func OverdueAfter(bytes, rate int64) time.Duration {
	return time.Duration(overdueFactor*1000*bytes/rate) * time.Millisecond
}

// saturationSampler measures the rate at which a send queue drains. It takes a sample only if data was waiting
// at both ends of an interval and at the check before it, by which time the network's buffers are full.
type saturationSampler struct {
	// The number and the time of the latest check that found data waiting, and the bytes sent until then.
	check int
	at    time.Duration
	sent  int64

	streak int // consecutive checks that found data waiting
	rate   int64
}

func (s *saturationSampler) addBacklog(now time.Duration, check int, sent int64) {
	switch {
	case check == s.check: // another connection to the same peer
		return
	case check != s.check+1:
		s.streak = 0
	case s.streak >= 2:
		s.rate = averageRate(s.rate, bytesPerSecond(sent-s.sent, now-s.at))
	}
	s.check = check
	s.at = now
	s.sent = sent
	s.streak = s.streak + 1
}

func bytesPerSecond(bytes int64, elapsed time.Duration) int64 {
	return bytes * 1000 / max(1, elapsed.Milliseconds())
}

// averageRate adds a sample to a moving average, which is 0 before the first sample.
func averageRate(mean, sample int64) int64 {
	if mean == 0 {
		return sample
	}
	return mean + (sample-mean)/3
}

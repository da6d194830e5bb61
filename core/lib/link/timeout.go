package link

import "time"

const (
	// SlowRTT is the longest round-trip time for which the timeouts between nodes are designed. It covers every
	// terrestrial path without a queue.
	SlowRTT = 500 * time.Millisecond
	// TimeoutFactorMax limits StretchTimeout, and thereby the time for which a peer can hold resources by answering
	// slowly. It is reached at a round-trip time of 2.5 s.
	TimeoutFactorMax = 5
)

// StretchTimeout adapts a timeout to a path with the given round-trip time. Up to SlowRTT, the result is base. Beyond
// it, the result grows in proportion, so that it still covers as many round trips and retransmissions, and a timeout
// that encloses another still does.
//
// It must not be applied to a time on which safety rests, such as the duration of a lease.
func StretchTimeout(base, rtt time.Duration) time.Duration {
	percent := min(max(rtt, SlowRTT), TimeoutFactorMax*SlowRTT) * 100 / SlowRTT
	return base * percent / 100
}

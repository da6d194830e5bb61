// Package pace keeps bulk transfers from filling the queue of a slow uplink, and enforces bandwidth limits.
//
// A [Gate] admits bytes at a given rate, with two priorities. A [Controller] chooses that rate from the
// one-way queueing delay, which [MinFilter], [Jitter] and [RateMeter] help to measure. A [Timetable] holds a
// configured limit that varies with the time of day. Package rpc connects them to the network.
//
// All rates are in bytes per second, and 0 means unlimited. All arithmetic is in integers, so that a
// simulation gives the same result on every machine. DESIGN.md explains the algorithm.
//
// This package is part of granary's public API.
package pace

import "time"

// scale returns n × num / den. Both durations are rounded to microseconds, so the product cannot overflow
// for rates up to rateMax and durations up to a minute.
func scale(n int64, num, den time.Duration) int64 {
	return n * num.Microseconds() / max(den.Microseconds(), 1)
}

// rateMax bounds every rate, including those computed from a peer's reports. It is 800 Gbit/s.
const rateMax = 100e9

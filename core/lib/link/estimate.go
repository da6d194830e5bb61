// Package link estimates the distance, speed and responsiveness of the network path to another node.
//
// An [Estimator] collects the measurements of one peer, and summarizes them as an [Estimate]. Package rpc owns
// the estimators and feeds them from its pings, probes and send queues; the block store adds the durations of
// its transfers. Estimates decide which nodes are asked and when, but never whether a write is durable.
//
// All rates are in bytes per second, and 0 means unknown or unlimited. The package sends no messages.
// DESIGN.md explains why all layers share one estimate.
//
// This package is part of granary's public API.
package link

import "time"

// Class is the position of a peer relative to this node's zone and uplink.
type Class uint8

const (
	// Local is the class of this node and its zone, and of a peer that has not been connected yet.
	Local Class = iota
	// Adjacent is the class of a peer in another zone that is not known to be behind the uplink, such as another
	// rack of a data center. The configured bandwidth limits apply to it.
	Adjacent
	// Remote is the class of a peer behind the uplink. Traffic to it is also paced, and worth saving.
	Remote
)

// Distances are compared with RTT.Least, so that a busy peer does not seem to move away.
const (
	// remoteRTT is the round-trip time from which another zone is Remote. The delays of closer peers are mostly
	// those of busy processors.
	remoteRTT = 2 * time.Millisecond
	// farRTT is the round-trip time from which a round trip costs more than the ways of avoiding it: a second
	// disk sync for a speculative commit, or many connections for a striped block.
	farRTT = 10 * time.Millisecond
)

// Estimate describes the link to a peer at one moment. The zero value describes an unknown peer.
type Estimate struct {
	Class Class
	RTT   RTT

	// SendLimit and ReceiveLimit are the rates to which a saturated uplink, this node's or the peer's, or a
	// configured limit restricts bulk data. The traffic with other peers shares them.
	SendLimit, ReceiveLimit int64
	// WriteRate is the rate of this node's uploads when the peer completed their quorums, in the last 5 minutes.
	WriteRate int64
	// SaturatedRate is the rate to this peer alone, in the latest periods in which data was waiting to be sent.
	SaturatedRate int64

	// Silence is the time for which a liveness probe has been unanswered, or 0 if none is outstanding.
	Silence time.Duration
}

// IsFar reports whether it pays to save round trips to the peer. That does not depend on its zone.
func (e Estimate) IsFar() bool { return e.RTT.Least >= farRTT }

// Limit returns the lower of the limits in the two directions.
func (e Estimate) Limit() int64 { return LowerLimit(e.SendLimit, e.ReceiveLimit) }

// Settings of ConnsFor.
const (
	// connBytes is the data per round trip that one TCP connection is expected to carry. At 2 % random loss, it carries
	// half as much again. On a link that drops packets because it is full, such windows cause a loss of 4 to 8 %.
	//
	// Source: Mathis et al., "The macroscopic behavior of the TCP congestion avoidance algorithm", 1997.
	connBytes = 6500
	// ConnsMin connections keep a link busy while one of them waits for a retransmission timeout.
	ConnsMin = 4
	// CompetingConns is the most connections with which a node takes its share of a queue that another sender fills.
	CompetingConns = 8
)

// ConnsFor returns how many TCP connections, up to most, a transfer at the given rate should use. That rate may be
// the result of too few connections on a lossy path, so the result is enough to exceed it there, and to correct it.
func (e Estimate) ConnsFor(rate int64, most int) int {
	if rate == 0 {
		return most
	}
	connsAt := func(rtt time.Duration) int { return int(1 + rate/1000*rtt.Milliseconds()/connBytes) }
	idle, current := connsAt(e.RTT.Least), connsAt(e.RTT.Recent())
	if idle == 1 && current <= 2 {
		return 1
	}

	// A longer round trip slows every connection down. But if a queue is its cause, more of them would only displace
	// the other senders.
	return min(most, max(ConnsMin, idle, min(current, CompetingConns)))
}

// ExtendTimeout returns the timeout for a bulk call that transfers up to the given number of bytes to or from
// the peer. It adds to base the time that the bytes take at the small share of a slow or limited link that one
// of several background calls may get. The result is at most ten times base.
func (e Estimate) ExtendTimeout(base time.Duration, bytes int64) time.Duration {
	const share = 40
	if e.Limit() == 0 {
		return base
	}
	return base + min(time.Duration(bytes*share/e.Limit())*time.Second, 9*base)
}

// LowerLimit returns the lower of two rates, of which 0 means unlimited.
func LowerLimit(a, b int64) int64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

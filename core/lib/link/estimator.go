package link

import (
	"sync/atomic"
	"time"

	"granary/core/rt"
)

const (
	// peerLimitTTL is how long the limit that a peer announced is assumed to hold.
	peerLimitTTL = 10 * time.Minute
	// writeRateTTL is how long a write rate is remembered. Uploads avoid a slow peer, so only the expiry of its
	// rate lets them find out that it has recovered.
	writeRateTTL = 5 * time.Minute
	// probeInterval is the minimum interval between liveness probes of a peer.
	probeInterval = 50 * time.Millisecond
)

// Estimator collects the measurements of the link to one peer. It is safe for concurrent use.
type Estimator struct {
	class atomic.Uint32 // read for every frame, and therefore not guarded by lock

	lock                 rt.Locker
	rtt                  RTT
	peerLimit, writeRate expiringRate
	saturation           saturationSampler
	probedAt             time.Duration // when the latest liveness probe was sent
	unanswered           bool          // the peer has not responded since then
}

// expiringRate is a rate that becomes unknown at a given time.
type expiringRate struct {
	rate  int64
	until time.Duration
}

func (r expiringRate) valueAt(now time.Duration) int64 {
	if now >= r.until {
		return 0
	}
	return r.rate
}

// NewEstimator returns an estimator without measurements, which is guarded by the given lock.
func NewEstimator(lock rt.Locker) *Estimator { return &Estimator{lock: lock} }

// Estimate summarizes the measurements, given this node's own limits for the traffic with all other zones.
func (e *Estimator) Estimate(now time.Duration, sendLimit, receiveLimit int64) Estimate {
	e.lock.Lock()
	defer e.lock.Unlock()
	s := Estimate{Class: e.Class(), RTT: e.rtt, WriteRate: e.writeRate.valueAt(now), SaturatedRate: e.saturation.rate}
	if s.Class != Local {
		s.SendLimit, s.ReceiveLimit = sendLimit, LowerLimit(receiveLimit, e.peerLimit.valueAt(now))
	}
	if e.unanswered {
		s.Silence = max(now-e.probedAt, 0)
	}
	return s
}

// Class returns the result of the latest Classify. It takes no lock.
func (e *Estimator) Class() Class { return Class(e.class.Load()) }

// Classify updates the peer's class from its zone and its round-trip time.
func (e *Estimator) Classify(sameZone bool) {
	e.lock.Lock()
	defer e.lock.Unlock()
	class := Remote
	if sameZone {
		class = Local
	} else if e.rtt.Least < remoteRTT {
		class = Adjacent
	}
	e.class.Store(uint32(class))
}

// RecordRTT adds the round-trip time of a ping, which also counts as a response, and returns the new estimate.
func (e *Estimator) RecordRTT(sample time.Duration) RTT {
	e.lock.Lock()
	defer e.lock.Unlock()
	e.rtt.addSample(sample)
	e.unanswered = false
	return e.rtt
}

// ResetRTT forgets the round-trip time, after the route to the peer has changed.
func (e *Estimator) ResetRTT() {
	e.lock.Lock()
	defer e.lock.Unlock()
	e.rtt = RTT{}
	e.class.Store(uint32(min(e.Class(), Adjacent)))
}

// RecordPeerLimit records the rate that the peer has announced for its own uplink.
func (e *Estimator) RecordPeerLimit(now time.Duration, rate int64) {
	e.lock.Lock()
	defer e.lock.Unlock()
	e.peerLimit = expiringRate{rate, now + peerLimitTTL}
}

// RecordWriteRate adds the result of Meter.Sample for a write whose quorum the peer completed.
func (e *Estimator) RecordWriteRate(now time.Duration, sample int64) {
	e.lock.Lock()
	defer e.lock.Unlock()
	e.writeRate = expiringRate{averageRate(e.writeRate.valueAt(now), sample), now + writeRateTTL}
}

// RecordBacklog records that data was waiting to be sent at a periodic check, when the total of the bytes sent
// to the peer was sent. Checks are numbered consecutively, and those that find no data need not be recorded.
func (e *Estimator) RecordBacklog(now time.Duration, check int, sent int64) {
	e.lock.Lock()
	defer e.lock.Unlock()
	e.saturation.addBacklog(now, check, sent)
}

// BeginProbe reports whether a liveness probe is due. If so, the caller must send one, and the peer counts as
// silent until its next response.
func (e *Estimator) BeginProbe(now time.Duration) bool {
	e.lock.Lock()
	defer e.lock.Unlock()
	if e.unanswered || now-e.probedAt < probeInterval {
		return false
	}
	e.probedAt, e.unanswered = now, true
	return true
}

// RecordResponse ends the peer's silence.
func (e *Estimator) RecordResponse() {
	e.lock.Lock()
	defer e.lock.Unlock()
	e.unanswered = false
}

package rpc

import (
	"math/bits"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

// bandwidthEstimator estimates the throughput from this node to a peer. A sample is taken only while the link
// is saturated: data was queued at both ends of the sampling interval and at the keepalive check before it,
// by which time the network's buffers are full.
type bandwidthEstimator struct {
	sent atomic.Int64 // total bytes sent

	// State as of the last keepalive check, modified only by keepaliveLoop.
	checkedAt   time.Duration
	queued      int // accumulates over the peer's connections
	sentAtCheck int64
	busyChecks  int   // consecutive checks that found queued data
	samples     int64 // at most 8

	// mean is the estimate in bytes per second: the average of the first 8 samples, then a moving average
	// with weight 1/8. It is 0 before the first sample.
	mean atomic.Int64
}

// sampleIfSaturated adds a sample if the link has been saturated since the last check. queued is the number
// of bytes waiting to be sent.
func (b *bandwidthEstimator) sampleIfSaturated(now time.Duration, queued int) {
	sent, elapsed := b.sent.Load(), now-b.checkedAt
	if queued == 0 {
		b.busyChecks = -1
	} else if b.busyChecks > 1 && elapsed > 0 {
		b.addSample(bytesPerSecond(sent-b.sentAtCheck, elapsed))
	}
	b.checkedAt, b.sentAtCheck, b.busyChecks = now, sent, b.busyChecks+1
}

func (b *bandwidthEstimator) addSample(sample int64) {
	b.samples = min(b.samples+1, 8)
	mean := b.mean.Load()
	b.mean.Store(max(mean+(sample-mean)/b.samples, 1))
}

// bytesPerSecond converts a byte count over a positive duration into bytes per second.
func bytesPerSecond(bytes int64, elapsed time.Duration) int64 {
	hi, lo := bits.Mul64(uint64(bytes), uint64(time.Second))
	if hi >= uint64(elapsed) {
		return 0
	}
	rate, _ := bits.Div64(hi, lo, uint64(elapsed))
	return int64(min(rate, 1<<62))
}

// Bandwidth returns the estimated throughput to a peer in bytes per second, measured while the link was
// saturated. It returns 0 before the first measurement.
func (ep *Endpoint) Bandwidth(id rt.NodeID) int64 {
	ep.lock.Lock()
	defer ep.lock.Unlock()
	if p := ep.peers[id]; p != nil {
		return p.bandwidth.mean.Load()
	}
	return 0
}

// sampleBandwidth updates the bandwidth estimate of every connected peer and returns the total number of
// bytes waiting to be sent.
func (ep *Endpoint) sampleBandwidth(now time.Duration, conns []*conn) (queued int) {
	for _, c := range conns {
		c.lock.Lock()
		c.peer.bandwidth.queued += c.queuedBytes
		queued += c.queuedBytes
		c.lock.Unlock()
	}
	for _, c := range conns {
		b := &c.peer.bandwidth
		if b.checkedAt == now {
			continue
		}
		if now-b.checkedAt > ep.cfg.PingEvery { // the peer's connections were idle
			b.busyChecks = 0
		}
		b.sampleIfSaturated(now, b.queued+int(c.peer.link.waiting.Load()))
		b.queued = 0
	}
	return queued
}

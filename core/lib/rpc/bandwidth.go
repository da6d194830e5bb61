package rpc

import (
	"math/bits"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

// bandwidth estimates how fast a peer receives what this node sends. A sample counts only while the line was
// the limit: data was waiting at both of two successive checks of the keeper, and at the one before. By then
// the buffers of the network are full.
type bandwidth struct {
	sent atomic.Int64 // bytes so far

	// From the keeper's last check; only the keeper changes them.
	at      time.Duration
	queued  int // being added up
	before  int64
	waiting int   // successive checks with data waiting
	samples int64 // at most 8

	// mean is in bytes per second: of the first 8 samples, then weighted 1/8 for each; 0 before the first.
	mean atomic.Int64
}

// look adds a sample, if the line was the limit since the last check. queued is how much waits to be sent.
func (b *bandwidth) look(now time.Duration, queued int) {
	sent, elapsed := b.sent.Load(), now-b.at
	if queued == 0 {
		b.waiting = -1
	} else if b.waiting > 1 && elapsed > 0 {
		b.add(perSecond(sent-b.before, elapsed))
	}
	b.at, b.before, b.waiting = now, sent, b.waiting+1
}

func (b *bandwidth) add(sample int64) {
	b.samples = min(b.samples+1, 8)
	mean := b.mean.Load()
	b.mean.Store(max(mean+(sample-mean)/b.samples, 1))
}

// perSecond returns the rate of bytes in a time above 0.
func perSecond(bytes int64, in time.Duration) int64 {
	hi, lo := bits.Mul64(uint64(bytes), uint64(time.Second))
	if hi >= uint64(in) {
		return 0
	}
	rate, _ := bits.Div64(hi, lo, uint64(in))
	return int64(min(rate, 1<<62))
}

// Bandwidth returns how fast a peer takes what this node sends, in bytes per second, as measured while data
// was waiting to be sent; 0 before the first measurement.
func (ep *Endpoint) Bandwidth(id rt.NodeID) int64 {
	ep.lock.Lock()
	defer ep.lock.Unlock()
	if p := ep.peers[id]; p != nil {
		return p.bandwidth.mean.Load()
	}
	return 0
}

// lookAtLines samples the bandwidth of every peer that is connected, and returns how much waits to be sent.
func (ep *Endpoint) lookAtLines(now time.Duration, conns []*conn) (queued int) {
	for _, c := range conns {
		c.lock.Lock()
		c.peer.bandwidth.queued += c.queued
		queued += c.queued
		c.lock.Unlock()
	}
	for _, c := range conns {
		b := &c.peer.bandwidth
		if b.at == now {
			continue
		}
		if now-b.at > ep.cfg.PingEvery { // its connections rested
			b.waiting = 0
		}
		b.look(now, b.queued)
		b.queued = 0
	}
	return queued
}

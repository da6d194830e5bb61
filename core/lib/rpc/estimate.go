package rpc

import (
	"time"

	"granary/core/lib/link"
	"granary/core/rt"
)

// Estimate returns the current estimate of the link to a peer. It is zero for this node itself and for an
// unknown peer. It does not block, and calls no hook.
func (ep *Endpoint) Estimate(id rt.NodeID) link.Estimate {
	p := ep.findPeer(id)
	if p == nil {
		return link.Estimate{}
	}
	now := ep.env.Now()
	return p.estimator.Estimate(now, ep.uplink.sendLimit(now), ep.uplink.download.Rate())
}

// RecordWriteRate adds a sample to the WriteRate of a peer's estimate. The endpoint cannot measure it, because
// only the caller knows which call completed a quorum.
func (ep *Endpoint) RecordWriteRate(id rt.NodeID, sample int64) {
	if p := ep.findPeer(id); p != nil {
		p.estimator.RecordWriteRate(ep.env.Now(), sample)
	}
}

// ProbeLiveness asks a peer for a response, unless it was just asked or has yet to answer. Until it responds, the
// Silence of its estimate grows. A peer with a slow disk or a backlog of Bulk data still responds promptly,
// because probes need no handler and use the Meta connection. ProbeLiveness does not block.
func (ep *Endpoint) ProbeLiveness(id rt.NodeID) {
	c := ep.metaConn(id)
	if c == nil {
		ep.Preconnect(id) // the first ping of the new connection serves as the probe
	}
	now := ep.env.Now()
	if p := ep.findPeer(id); p != nil && p.estimator.BeginProbe(now) && c != nil {
		c.sendProbe(ep.uplink.sendLimit(now))
	}
}

// recordResponse ends the silence of a peer that has answered a Bulk call. On a congested link, the answer to a
// probe may wait for a retransmission while other connections deliver. Meta calls wait along with it.
func (ep *Endpoint) recordResponse(id rt.NodeID, class Class) {
	if class != Bulk {
		return
	}
	if p := ep.findPeer(id); p != nil {
		p.estimator.RecordResponse()
	}
}

// classifyLink updates the class of a peer. An unknown zone counts as another zone.
func (ep *Endpoint) classifyLink(p *peer) {
	var zone string
	if ep.hooks.Zone != nil {
		zone = ep.hooks.Zone(p.id)
	}
	p.estimator.Classify(zone != "" && zone == ep.hooks.Zone(ep.self))
}

// sampleBandwidth reports the peers for which data is waiting to their estimators, and returns the total number
// of bytes in the send queues. Only keepaliveLoop calls it.
func (ep *Endpoint) sampleBandwidth(now time.Duration, conns []*conn) (total int) {
	ep.uplink.backlogChecks++
	for _, c := range conns {
		c.lock.Lock()
		queued := c.queuedBytes
		c.lock.Unlock()
		total += queued
		if p := c.peer; queued > 0 || p.traffic.waiting.Load() > 0 {
			p.estimator.RecordBacklog(now, ep.uplink.backlogChecks, p.traffic.sent.Load())
		}
	}
	return total
}

package rpc

import (
	"context"
	"time"

	"granary/core/lib/link"
	"granary/core/rt"
)

// StretchTimeout adapts a timeout to the slowest of the given peers, or of all peers if none is given; see
// link.StretchTimeout. A peer to which the last dial has failed does not count. It does not block, and calls no hook.
func (ep *Endpoint) StretchTimeout(base time.Duration, peers ...rt.NodeID) time.Duration {
	ep.lock.Lock()
	defer ep.lock.Unlock()
	longest := base
	if len(peers) == 0 {
		for _, p := range ep.peers { //det:ok a maximum does not depend on the order
			longest = max(longest, p.stretchTimeout(base))
		}
	}
	for _, id := range peers {
		if p := ep.peers[id]; p != nil {
			longest = max(longest, p.stretchTimeout(base))
		}
	}
	return longest
}

// WithTimeout returns a context for calls to the given peers, or to any peers if none is given. It expires after the
// result of StretchTimeout.
func (ep *Endpoint) WithTimeout(ctx context.Context, base time.Duration, peers ...rt.NodeID) (
	context.Context, context.CancelFunc) {
	return ep.env.WithTimeout(ctx, ep.StretchTimeout(base, peers...))
}

func (p *peer) stretchTimeout(base time.Duration) time.Duration {
	return link.StretchTimeout(base, time.Duration(p.timeoutRTT.Load()))
}

// stretchTimeout adapts a timeout of the connection to its path. An accepted Meta connection always gets the longest:
// its end would make a living peer report this node as offline.
func (c *conn) stretchTimeout(base time.Duration) time.Duration {
	if c.class == Meta && !c.dialled {
		return link.TimeoutFactorMax * base
	}
	return c.peer.stretchTimeout(base)
}

// silenceLimit returns the time without received data after which the connection is closed. An accepted connection
// loses its extra time if it has been silent since the dialled one ended. The peer may be a paused virtual machine,
// which must reconnect before it sends a call, because only a hello tells it of the pause.
func (c *conn) silenceLimit() time.Duration {
	if c.peer.disconnectedAt.Load() > c.lastRead.Load() {
		return c.peer.stretchTimeout(c.ep.cfg.SilenceMax)
	}
	return c.stretchTimeout(c.ep.cfg.SilenceMax)
}

// recordConnectTime raises timeoutRTT to three times a single measurement, as RFC 6298 does with the first sample.
func (p *peer) recordConnectTime(elapsed time.Duration) {
	p.timeoutRTT.Store(max(p.timeoutRTT.Load(), int64(3*elapsed)))
}

// lacksRecentPong reports whether this node calls a peer, but has no answer to any ping of the last SilenceMax. Its
// dialled connection may be waiting for a retransmission, or may not exist yet because the peer has no open port. It
// then pings on the accepted connection too.
func (ep *Endpoint) lacksRecentPong(p *peer, now time.Duration) bool {
	ep.lock.Lock()
	defer ep.lock.Unlock()
	return p.called && now-time.Duration(p.answeredPingAt.Load()) > ep.cfg.SilenceMax
}

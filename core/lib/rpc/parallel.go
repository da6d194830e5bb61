package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/rt"
)

// Parallel connections let a large transfer complete in one round trip. After an idle period, TCP sends only
// 10 segments per connection before it waits for an acknowledgement, so the transfer is split into small
// calls over many connections to the same peer. Parallel connections are opened on demand, are rarely pinged
// while idle, and are closed after Config.ParallelIdleTimeout without use. See DESIGN.md, "Parallel
// connections".

const (
	// parallelMessageMax is the maximum message size on a parallel connection: a single frame, sent in one
	// write.
	parallelMessageMax = 48 << 10
	// parallelCallsMax is the maximum number of concurrent calls on all parallel connections to one peer. It leaves
	// over a fifth of the peer's Config.RequestsMax to the other calls.
	parallelCallsMax = 800
	// parallelQueueMax replaces Config.QueueMaxBytes on a parallel connection. Data that is queued has passed the
	// gates, so with long queues on so many connections, pacing would take effect only after several blocks.
	parallelQueueMax = 16 << 10
	// parallelDialsMax is the maximum number of concurrent dials of parallel connections to one peer.
	parallelDialsMax = 8
)

// errIdleTimeout closes a parallel connection that has been unused for ParallelIdleTimeout.
var errIdleTimeout = fmt.Errorf("%w: idle timeout", ErrConnLost)

// EnsureParallelConns returns the number of open parallel connections to a peer, up to want and Config.ParallelMax.
// If the peer is connected without a relay, it opens any missing connections in the background, and reports whether
// some are being dialled. It does not block.
func (ep *Endpoint) EnsureParallelConns(id rt.NodeID, want int) (open int, dialling bool) {
	want = min(want, ep.cfg.ParallelMax)
	if id == ep.self || want <= 0 {
		return 0, false
	}

	now := ep.env.Now()
	ep.lock.Lock()
	defer ep.lock.Unlock()
	p := ep.getOrCreatePeer(id)
	p.called = true
	p.parallelWanted = max(p.parallelWanted, want)
	ep.startParallelDials(p, now)
	return min(len(p.parallel), want), p.parallelDials > 0
}

// startParallelDials dials parallel connections up to the wanted number, a few at a time. The caller must hold
// ep.lock.
func (ep *Endpoint) startParallelDials(p *peer, now time.Duration) {
	p.parallel = slices.DeleteFunc(p.parallel, func(c *conn) bool { return c.unusable.Load() })
	if ep.closed || now < p.retryAt || !p.meta.isUsable() || p.meta.c.path().Kind == Relayed {
		return
	}
	for p.parallelDials < parallelDialsMax && len(p.parallel)+p.parallelDials < p.parallelWanted &&
		ep.parallel < ep.cfg.ParallelTotalMax {
		p.parallelDials++
		ep.parallel++
		ep.group.Go("rpc.lane", func(context.Context) error {
			ep.dialParallel(p)
			return nil
		})
	}
}

// dialParallel opens one parallel connection, starts the next dial, and then reads the connection until it
// closes.
func (ep *Endpoint) dialParallel(p *peer) {
	defer func() {
		ep.lock.Lock()
		ep.parallel--
		ep.lock.Unlock()
	}()

	dialled := func(c *conn) {
		now, estimate := ep.env.Now(), ep.Estimate(p.id)
		ep.lock.Lock()
		defer ep.lock.Unlock()
		p.parallelDials--
		if c != nil {
			p.parallel = append(p.parallel, c)
		}

		// A failure, or a limit that has been found meanwhile, stops the dialling until the next EnsureParallelConns.
		p.parallelWanted = estimate.ConnsFor(estimate.Limit(), p.parallelWanted)
		if c == nil {
			p.parallelWanted = 0
		}
		ep.startParallelDials(p, now)
	}

	open := false
	_ = ep.dialAndRead(p, Bulk, true, func(c *conn) {
		open = true
		dialled(c)
	})
	if !open {
		ep.env.Count("rpc_dial_errors_total", 1)
		dialled(nil)
	}
}

// removeParallel removes a closed connection from the peer's parallel connections. If c is the dialled Meta
// connection, it returns all parallel and idle Bulk connections to be closed as well, because they would not
// detect that the peer is gone. That does not apply if c has merely run out of stream numbers. The caller must hold
// the endpoint's lock.
func (p *peer) removeParallel(c *conn) (toClose []*conn) {
	p.parallel = slices.DeleteFunc(p.parallel, func(o *conn) bool { return o == c })
	if c.class == Meta && c.dialled && !c.usedUp.Load() {
		toClose = slices.Clone(p.parallel)
		p.parallelWanted = 0
		for _, s := range p.bulk {
			if s.isUsable() && s.c.isIdleBulk() {
				toClose = append(toClose, s.c)
			}
		}
	}
	return toClose
}

var errNoParallel = errors.New("no parallel connection is open")

// parallelConnsByLoad returns up to n usable parallel connections to a peer, least busy first. They are the oldest
// ones, so that concurrent transfers do not use more than n together.
func (ep *Endpoint) parallelConnsByLoad(p *peer, n int) []*conn {
	ep.lock.Lock()
	defer ep.lock.Unlock()
	lanes := slices.DeleteFunc(slices.Clone(p.parallel), func(c *conn) bool { return c.unusable.Load() })
	lanes = lanes[:min(n, len(lanes))]
	slices.SortStableFunc(lanes, func(a, b *conn) int {
		return cmp.Compare(a.activeStreams.Load(), b.activeStreams.Load())
	})
	return lanes
}

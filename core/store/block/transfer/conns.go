package transfer

import (
	"cmp"
	"context"
	"errors"

	"granary/core/lib/link"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// This file decides whether a block travels in stripes, and over how many connections. Stripes avoid TCP's slow start
// on an idle link. On a lossy link, they are the only way to exceed the rate of one connection.

const (
	// stripedBytesMax is the maximum number of block bytes in flight from a fast source at which the next fetch is
	// still striped. A busy link needs no help with slow start, and whole blocks cost less processor time.
	stripedBytesMax = 7 << 19
	// stripedRepairsMax is the number of blocks that repairs fetch from one source in stripes. They may wait there for
	// minutes, and must leave most of the calls on parallel connections to the clients.
	stripedRepairsMax = 4
	// A block of largeBlockMin bytes waits up to dialRoundTrips for the first parallel connections. Their slow start is
	// shorter than that of a single connection by about the time of their handshakes.
	largeBlockMin  = local.SizeMax / 2
	dialRoundTrips = 5
	// The rate of whole blocks includes slow starts and disk syncs, so the link may be faster by these factors. That of
	// a repair is closer to the truth, because a repair keeps many blocks in flight.
	uploadHeadroom, repairHeadroom = 4, 2
	// singleBlockHeadroom is that factor for a block that travels alone, which spends half of its time on the
	// last losses.
	singleBlockHeadroom = 2
)

// suitsStripes reports whether stripes can help on a path. On a short one, slow start costs little, but loss may still
// be what has made it slow.
func suitsStripes(e link.Estimate) bool {
	return e.IsFar() || (e.Class == link.Remote && e.Limit() != 0 && e.Limit() < slowRate)
}

// connsForSend returns the number of connections over which a block of size bytes should be sent now.
func (l *Links) connsForSend(to rt.NodeID, size int) int {
	estimate := l.Endpoint.Estimate(to)
	_, measured := l.uplink.limits()
	rate, most := cmp.Or(estimate.SendLimit, uploadHeadroom*measured), stripeCount(size)
	if estimate.SendLimit != 0 && estimate.ConnsFor(rate, most) > 1 {
		// Single blocks end too soon to raise the pacer's estimate, which may be that of too few connections. That
		// cannot explain a rate for which one connection suffices even with loss.
		rate = max(rate, singleBlockHeadroom*l.uplink.singleBlockRate())
	}

	uplink, conns := l.Endpoint.Uplink(), estimate.ConnsFor(rate, most)
	switch {
	case uplink.Competing:
		return min(most, link.CompetingConns)
	case rate == 0 && size >= largeBlockMin:
		// The initial windows of all connections would hold a whole block, which takes seconds on a slow uplink. They
		// are opened for the next one.
		l.Endpoint.EnsureParallelConns(to, most)
		return link.ConnsMin
	case uplink.ShortQueue && uplink.Bottleneck:
		// The link is full, so the margin for finding a higher rate would only cause losses. Where a few connections
		// suffice, the shared ones that carry whole blocks cause the fewest.
		if estimate.ConnsFor(rate, stripeCount(local.SizeMax)) <= 2*link.ConnsMin {
			return 1
		}
		return max(conns*2/3, min(conns, link.ConnsMin))
	}
	return conns
}

// connsForFetch is like connsForSend, for a fetch.
//
// A replica answers all requests for stripes at once, which its pacer can moderate only once it knows the rate of its
// uplink. A download therefore begins with whole blocks while the connections are being opened, and a repair with a
// single block.
func (l *Links) connsForFetch(c *fetchCall) int {
	estimate, measured := l.Endpoint.Estimate(c.from), l.recentRate(c)
	rate, most := estimate.ReceiveLimit, stripeCount(c.sizeMax)
	switch {
	case c.isRepair && measured == 0:
		most = min(most, link.ConnsMin)
	case c.isRepair:
		// A repair may run for hours over a slow downlink, whose rate no peer announces.
		rate = link.LowerLimit(rate, repairHeadroom*measured)
	case measured == 0 && rate == 0 && most > 1 && estimate.IsFar():
		if open, _ := l.Endpoint.EnsureParallelConns(c.from, most); open < most {
			return 1
		}
	}
	return estimate.ConnsFor(rate, most)
}

// admitStripedRepair waits for the turn of a repair to use stripes. It returns the units of source.stripedRepairs
// that the caller must release, or 0 if the block should travel in one piece. The first block of a source takes all of
// them, so that the others start with its rate.
func (l *Links) admitStripedRepair(ctx context.Context, c *fetchCall) (units int64) {
	turns, rate := c.source.stripedRepairs, l.recentRate(c)
	if rate >= slowRate {
		if turns.TryAcquire(1) {
			return 1
		}
		return 0
	}

	// Without a limit, the fetches from a source that hangs would time out one after another.
	ctx, cancel := l.Env.WithTimeout(ctx, getTimeout)
	defer cancel()
	units = 1
	if rate == 0 {
		units = stripedRepairsMax
	}
	if turns.Acquire(ctx, units) != nil {
		return 0
	}
	if units > 1 && l.recentRate(c) != 0 {
		turns.Release(units - 1)
		return 1
	}
	return units
}

// awaitConns reports whether a block should travel in stripes over up to want connections, and opens the missing ones
// in the background.
func (l *Links) awaitConns(ctx context.Context, peer rt.NodeID, size, want int) bool {
	estimate := l.Endpoint.Estimate(peer)
	deadline := l.Env.Now() + dialRoundTrips*estimate.RTT.Mean
	for want > 1 && suitsStripes(estimate) {
		open, dialling := l.Endpoint.EnsureParallelConns(peer, want)
		if open >= min(want, link.ConnsMin) {
			return true
		}
		mayWait := dialling && size >= largeBlockMin && l.Env.Now() < deadline
		if !mayWait || l.Env.Sleep(ctx, estimate.RTT.Mean/8) != nil {
			break
		}
	}
	return false
}

// isFinal reports whether the result of a striped transfer stands. After a failure of one of the many connections,
// the block is transferred again in one piece, unless the peer has fallen silent altogether.
func (l *Links) isFinal(ctx context.Context, peer rt.NodeID, err error) bool {
	if err == nil || ctx.Err() != nil || errors.Is(err, rpc.ErrRemote) || errors.Is(err, local.ErrCorrupt) {
		return true
	}

	// A NAT may have forgotten an idle connection, which only a probe can tell from the loss of the peer.
	if errors.Is(err, rpc.ErrSilent) {
		l.Endpoint.ProbeLiveness(peer)
		if l.Env.Sleep(ctx, l.responseTimeout(peer)+hedgeCheckInterval) != nil || l.isUnresponsive(peer, 0) {
			return true
		}
	}
	if !errors.Is(err, rpc.ErrOverloaded) {
		l.Env.Sometimes("a block's lanes failed it", true)
	}
	return false
}

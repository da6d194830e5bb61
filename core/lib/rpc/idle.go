package rpc

import (
	"fmt"
	"time"

	"granary/core/rt"
)

// A Bulk connection without calls is idle. It is rarely pinged, because the pings on the Meta connection
// already show that the peer is alive.

const (
	// idlePingInterval is the ping interval on an idle connection, which keeps middleboxes from dropping it.
	// The accepting end closes the connection after idleSilenceMax without a ping.
	idlePingInterval = 30 * time.Second
	idleSilenceMax   = 4 * idlePingInterval
	// parallelPingInterval replaces idlePingInterval on a parallel connection, of which a peer can have eighty. It is
	// as long as idleSilenceMax safely allows, which released versions enforce too.
	parallelPingInterval = 100 * time.Second
	// parallelLossMemory is how long the parallel connections to a peer return to idlePingInterval after one of them
	// has turned out to be dead, as happens behind a NAT with a short timeout.
	parallelLossMemory = 24 * time.Hour
	// idleCheckRounds is the time between checks of idle connections, in keepalive rounds of a busy endpoint.
	idleCheckRounds = 4
	// quietBytesMax is the most traffic between two keepalive rounds that counts as quiet. It covers pings and gossip.
	quietBytesMax = 8 << 10
)

// chooseKeepalivePause returns the time from the keepalive round that is beginning to the next. There are two rounds
// per ping. A quiet endpoint omits the second, which would fall between two ticks, provided that no connection can
// become overdue meanwhile.
func (ep *Endpoint) chooseKeepalivePause() time.Duration {
	interval := ep.cfg.PingEvery
	traffic := ep.counters.sentBytes.Load() + ep.counters.receivedBytes.Load() // since the last round
	if ep.env.Tick() == 0 || traffic > quietBytesMax {
		return interval / 2
	}
	pause, now := rt.UntilTick(ep.env, interval), ep.env.Now()
	ep.lock.Lock()
	defer ep.lock.Unlock()
	for _, c := range ep.conns {
		silence := now - time.Duration(min(c.lastRead.Load(), c.lastWrite.Load()))
		if !c.isIdleBulk() && (c.class == Bulk || c.peer.traffic.waiting.Load() > 0 || silence+pause > 2*interval) {
			return interval / 2
		}
	}
	return pause
}

// isIdleBulk reports whether c is a Bulk connection without calls in progress.
func (c *conn) isIdleBulk() bool { return c.class == Bulk && c.activeStreams.Load() == 0 }

// resetSilenceIfIdle restarts the silence timer when a call begins on an idle connection. The caller must hold c.lock.
func (c *conn) resetSilenceIfIdle() {
	if c.isIdleBulk() {
		c.usedAt = c.env.Now()
		c.lastRead.Store(int64(c.usedAt))
	}
}

// checkIdleLiveness is the variant of checkLiveness for an idle Bulk connection. It also closes a parallel
// connection that has reached its idle timeout.
func (c *conn) checkIdleLiveness(now time.Duration) error {
	c.lock.Lock()
	unanswered := c.pingToken != 0
	pinged := now - c.pingAt
	used := now - c.usedAt
	c.lock.Unlock()
	silent := now - time.Duration(c.lastRead.Load())
	isOverdue := unanswered && pinged >= c.stretchTimeout(c.ep.cfg.SilenceMax)
	switch {
	case !c.dialled && silent >= idleSilenceMax, c.dialled && isOverdue:
		return fmt.Errorf("%w for %v", ErrSilent, silent)
	case c.dialled && c.parallel.Load() && used >= c.ep.cfg.ParallelIdleTimeout:
		c.closeWithError(errIdleTimeout)
	case c.dialled && !unanswered && pinged >= c.chooseIdlePingInterval(now):
		c.sendPing(uint64(now))
	}
	return nil
}

// chooseIdlePingInterval returns the time between the pings of an idle connection.
func (c *conn) chooseIdlePingInterval(now time.Duration) time.Duration {
	if c.parallel.Load() && now >= time.Duration(c.peer.pingOftenUntil.Load()) {
		return parallelPingInterval
	}
	return idlePingInterval
}

// noteParallelLoss shortens the ping interval of a peer's parallel connections if c is one of them, and has failed
// while a ping or a call was waiting for an answer. The others are then pinged in the next round, so that further
// dead ones are found before a transfer needs them. The caller must hold c.lock, and be closing c because of err.
func (c *conn) noteParallelLoss(err error) {
	isAwaited := c.pingToken != 0 || len(c.streams) > 0
	if c.dialled && c.parallel.Load() && isAwaited && err != errIdleTimeout {
		c.peer.pingOftenUntil.Store(int64(c.env.Now() + parallelLossMemory))
	}
}

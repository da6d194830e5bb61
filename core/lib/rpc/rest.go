package rpc

import (
	"fmt"
	"time"
)

// A Bulk connection without calls rests: it hardly pings, since the pings of the Meta connection show that
// the peer is there.

const (
	// restPingEvery is the time between pings on a resting connection, against middle boxes that drop idle
	// ones. The other end closes it after restSilenceMax without any.
	restPingEvery  = 30 * time.Second
	restSilenceMax = 4 * restPingEvery
	// restChecks is the number of the keeper's rounds of which one looks at resting connections.
	restChecks = 4
)

// rests reports whether the connection carries no call, and need not.
func (c *conn) rests() bool { return c.class == Bulk && c.load.Load() == 0 }

// endRest measures the silence of the other end from the first call on. Under lock.
func (c *conn) endRest() {
	if c.rests() {
		c.usedAt = c.env.Now()
		c.heard.Store(int64(c.usedAt))
	}
}

// tendResting is tend for a resting connection.
func (c *conn) tendResting(now time.Duration) error {
	c.lock.Lock()
	unanswered, pinged, used := c.token != 0, now-c.pingAt, now-c.usedAt
	c.lock.Unlock()
	silent := now - time.Duration(c.heard.Load())
	switch {
	case !c.dialled && silent >= restSilenceMax, c.dialled && unanswered && pinged >= c.ep.cfg.SilenceMax:
		return fmt.Errorf("%w for %v", ErrSilent, silent)
	case c.dialled && c.parallel && used >= c.ep.cfg.ParallelRest:
		c.fail(errRested)
	case c.dialled && !unanswered && pinged >= restPingEvery:
		c.ping(uint64(now))
	}
	return nil
}

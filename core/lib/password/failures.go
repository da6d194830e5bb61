package password

import (
	"time"

	"granary/core/rt"
)

// failureHours is the number of hours for which a node counts failed attempts.
const failureHours = 24

// Failures summarizes the attempts of the last 24 hours that had a wrong password or exceeded a limit.
type Failures struct {
	Count       int
	LastNetwork string // where the latest one came from
}

// failureCounter counts failed attempts by the hour, so that its size does not depend on their number.
type failureCounter struct {
	env  rt.Env
	lock rt.Locker

	hour        int               // of the monotonic clock, at the last call of advance
	counts      [failureHours]int // indexed by the hour, modulo the length
	lastNetwork string
}

// advance clears the counts that have become too old. The caller holds the lock.
func (c *failureCounter) advance() {
	now := int(c.env.Now() / time.Hour)
	for c.hour = max(c.hour, now-failureHours); c.hour < now; c.hour++ {
		c.counts[(c.hour+1)%failureHours] = 0
	}
}

func (c *failureCounter) record(network string) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.advance()
	c.counts[c.hour%failureHours]++
	c.lastNetwork = network
}

// RecentFailures returns the failed attempts at this node, for all accounts and links together.
func (h *Hasher) RecentFailures() Failures {
	c := h.failures
	c.lock.Lock()
	defer c.lock.Unlock()
	c.advance()

	out := Failures{LastNetwork: c.lastNetwork}
	for _, n := range c.counts {
		out.Count += n
	}
	return out
}

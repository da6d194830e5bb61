package campaign

import (
	"math/rand/v2"
	"time"
)

const (
	// longRequestsStream is the random stream of drawLongRequests.
	longRequestsStream = 67
	// longRequestCount is the number of long requests in a plan that has any.
	longRequestCount = 12
)

// drawLongRequests prepares the cluster of a quarter of the model topic's plans for large objects and for requests that
// outlast a migration, a restart or a GC round.
func (c *Config) drawLongRequests(r *rand.Rand) {
	if r.IntN(4) > 0 {
		return
	}
	c.TinyLimits, c.ClientTimeout = true, time.Minute
	c.SafetyOnly = false // a GET that breaks off is a violation only at rest
	c.Span = max(c.Span, 30*time.Second)
	c.GCAge = pick(r, []time.Duration{15 * time.Second, time.Minute, time.Minute}) // it also limits requests
	c.ReferenceDelayMax = pick(r, []time.Duration{5 * time.Second, 15 * time.Second, 30 * time.Second})

	if r.IntN(4) > 0 { // enough spare nodes to move every replica
		c.Zones = min(c.Zones, c.Replicas)
		c.Nodes = nodeNames(2*c.Replicas, c.Zones)
		c.Gateways = c.Nodes[c.Replicas:]
	}
}

func (c *Config) hasLongRequests() bool { return c.ReferenceDelayMax > 0 }

package membership

import (
	"slices"
	"time"

	"granary/core/rt"
)

const (
	// stragglerFor is how long a straggler must be unreachable before a migration goes on without it. A
	// restart takes less.
	stragglerFor = 2 * time.Minute
	// readsBlockedFor is how long reads must be blocked before a migration goes on without its stragglers.
	// Connections come up in less.
	readsBlockedFor = 10 * time.Second
)

// watchStragglers records since when each straggler is unreachable, and since when waiting for stragglers
// blocks reads.
func (c *Cluster) watchStragglers(cache *derived) {
	now, unreachable, blocked := c.env.Now(), []rt.NodeID(nil), false
	if cache.Migrating() {
		stragglers := cache.Stragglers()
		blocked = len(stragglers) > 0 && cache.ReadsBlocked(c.reaches)
		unreachable = slices.DeleteFunc(stragglers, c.reaches)
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	before := c.away
	c.away = map[rt.NodeID]time.Duration{}
	for _, id := range unreachable {
		c.away[id] = now
		if since, ok := before[id]; ok {
			c.away[id] = since
		}
	}
	switch {
	case !blocked:
		c.readsBlocked = 0
	case c.readsBlocked == 0:
		c.readsBlocked = now
	}
}

// reaches reports whether this node has a connection with a node.
func (c *Cluster) reaches(id rt.NodeID) bool {
	return id == c.env.Self() || c.endpoint != nil && c.endpoint.Connected(id)
}

// waitsForStragglers reports whether this node delays the read fence against the version before, for the sake
// of a straggler.
func (c *Cluster) waitsForStragglers(id rt.NodeID) bool {
	c.lock.Lock()
	since, away := c.away[id]
	blocked := c.readsBlocked
	c.lock.Unlock()
	gone := away && c.env.Now()-since >= stragglerFor
	c.env.Sometimes("a layout was closed without a node", gone)
	inVain := blocked > 0 && c.env.Now()-blocked >= readsBlockedFor
	c.env.Sometimes("a layout was closed since nobody could read it", inVain)
	return !gone && !inVain
}

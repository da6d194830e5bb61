package membership

import (
	"slices"
	"time"

	"granary/core/rt"
)

const (
	// stragglerTimeout is how long a straggler, a node that has not finished copying its data, must be
	// unreachable before a migration proceeds without it. It is longer than a restart.
	stragglerTimeout = 2 * time.Minute
	// blockedReadsTimeout is how long reads must be blocked before a migration proceeds without its
	// stragglers. It is longer than it takes to establish connections.
	blockedReadsTimeout = 10 * time.Second
)

// watchStragglers records when each straggler, a node that has not finished copying its data for a migration,
// became unreachable or ran out of room for rows, and when waiting for stragglers began to block reads.
func (c *Cluster) watchStragglers(cache *derivedState) {
	now := c.env.Now()
	stalled := []rt.NodeID(nil)
	blocked := false
	if cache.Migrating() {
		stragglers := cache.UnsyncedNodes()
		blocked = len(stragglers) > 0 && cache.ReadsBlocked(c.isReachable)
		stalled = slices.DeleteFunc(stragglers, func(id rt.NodeID) bool {
			return c.isReachable(id) && c.DiskStateOf(id)&NoRoomForRows == 0
		})
	}

	c.lock.Lock()
	defer c.lock.Unlock()
	before := c.stragglerSince
	c.stragglerSince = map[rt.NodeID]time.Duration{}
	for _, id := range stalled {
		c.stragglerSince[id] = now
		if since, ok := before[id]; ok {
			c.stragglerSince[id] = since
		}
	}

	switch {
	case !blocked:
		c.readsBlockedSince = 0
	case c.readsBlockedSince == 0:
		c.readsBlockedSince = now
	}
}

// isReachable reports whether id is this node or is connected to it.
func (c *Cluster) isReachable(id rt.NodeID) bool {
	return id == c.env.Self() || (c.endpoint != nil && c.endpoint.Connected(id))
}

// waitsForStragglers reports whether the migration must still wait for node id to copy its data. It stops
// waiting once the node has been unreachable or out of room for stragglerTimeout, or reads have been blocked for
// blockedReadsTimeout.
func (c *Cluster) waitsForStragglers(id rt.NodeID) bool {
	c.lock.Lock()
	since, away := c.stragglerSince[id]
	blocked := c.readsBlockedSince
	c.lock.Unlock()
	gone := away && c.env.Now()-since >= stragglerTimeout
	c.env.Sometimes("a layout was closed without a node", gone)
	blockedTooLong := blocked > 0 && c.env.Now()-blocked >= blockedReadsTimeout
	c.env.Sometimes("a layout was closed since nobody could read it", blockedTooLong)
	return !gone && !blockedTooLong
}

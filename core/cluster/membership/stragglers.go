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

// stragglerTracker decides how long a migration waits for the nodes that have not copied their data.
type stragglerTracker struct {
	*localNode
	disks *DiskTracker

	lock           rt.Locker                   // guards the fields below
	stragglerSince map[rt.NodeID]time.Duration // when each straggler became unreachable or ran out of room
	// readsBlockedSince is when stragglers began to block reads, or 0 if they do not.
	readsBlockedSince time.Duration
}

// watchStragglers records when each straggler, a node that has not finished copying its data for a migration,
// became unreachable or ran out of room for rows, and when waiting for stragglers began to block reads.
func (t *stragglerTracker) watchStragglers(cache *derivedState) {
	now := t.env.Now()
	stalled := []rt.NodeID(nil)
	blocked := false
	if cache.Migrating() {
		stragglers := cache.UnsyncedNodes()
		blocked = len(stragglers) > 0 && cache.ReadsBlocked(t.isReachable)
		stalled = slices.DeleteFunc(stragglers, func(id rt.NodeID) bool {
			return t.isReachable(id) && t.disks.DiskStateOf(id)&NoRoomForRows == 0
		})
	}

	t.lock.Lock()
	defer t.lock.Unlock()
	before := t.stragglerSince
	t.stragglerSince = map[rt.NodeID]time.Duration{}
	for _, id := range stalled {
		t.stragglerSince[id] = now
		if since, ok := before[id]; ok {
			t.stragglerSince[id] = since
		}
	}

	switch {
	case !blocked:
		t.readsBlockedSince = 0
	case t.readsBlockedSince == 0:
		t.readsBlockedSince = now
	}
}

// waitsForStragglers reports whether the migration must still wait for node id to copy its data. It stops
// waiting once the node has been unreachable or out of room for stragglerTimeout, or reads have been blocked for
// blockedReadsTimeout.
func (t *stragglerTracker) waitsForStragglers(id rt.NodeID) bool {
	t.lock.Lock()
	since, away := t.stragglerSince[id]
	blocked := t.readsBlockedSince
	t.lock.Unlock()
	gone := away && t.env.Now()-since >= stragglerTimeout
	t.env.Sometimes("a layout was closed without a node", gone)
	blockedTooLong := blocked > 0 && t.env.Now()-blocked >= blockedReadsTimeout
	t.env.Sometimes("a layout was closed since nobody could read it", blockedTooLong)
	return !gone && !blockedTooLong
}

package health

import (
	"time"

	"granary/core/cluster/migration"
)

const (
	// shrinkDelay is the running time for which a reduced capacity waits after a migration, or after the last sign of
	// surplus data. shrinkCountdown is the name under which that wait continues across restarts.
	shrinkDelay     = time.Hour
	shrinkCountdown = "capacity-reduction"
	// shrinkStartDelay is the wait after every start. In that time, the node finds any partitions that it has yet to
	// drop, and begins to hand over their blocks.
	shrinkStartDelay = 15 * time.Minute
)

// capacityLimiter determines the capacity that a node enforces. A reduction applies only once the surplus data has been
// able to leave, because the node would otherwise refuse uploads on account of data that it must keep for others.
type capacityLimiter struct {
	m           *Monitor
	migratedAt  time.Duration // when a migration was last seen, or 0; on the Env.Now clock
	surplusAt   time.Duration // when data was last seen to be leaving or waiting to leave after one, or 0
	countedFrom time.Duration // the later of the two when the countdown was last started
	version     uint64        // the layout version for which largest was computed
	largest     int64         // the node's largest earlier capacity in the layout history
}

// updateLimit returns the capacity to enforce now, in bytes, or 0 for no limit.
func (l *capacityLimiter) updateLimit(layouts migration.Layouts) int64 {
	m, now := l.m, l.m.Env.Now()
	if m.isMigrating() {
		l.migratedAt = now
		return 0
	}
	if l.version != layouts.NewestNumber() {
		l.version, l.largest = layouts.NewestNumber(), m.largestEarlierCapacity(layouts)
	}
	current := m.capacityIn(layouts.Layout)
	if l.largest <= current {
		return current
	}

	// A migration ends without an offline node, but no partition is dropped before all its replicas are in sync.
	if len(m.Cluster.Routing().UnsyncedNodes()) > 0 {
		l.surplusAt = now
	}
	l.surplusAt = max(l.surplusAt, m.Repair.LastHandoverAt())

	isWaiting := l.updateCountdown(now)
	hadSurplus := l.surplusAt > 0 && now-l.surplusAt < shrinkDelay
	switch {
	case !isWaiting && now >= shrinkStartDelay:
		return current
	case hadSurplus || m.Blocks.Local.Index.Deletions.Len() > 0:
		return l.largest // the surplus may date from several layouts ago
	}
	return max(current, m.capacityIn(layouts.Before)) // the node may not have begun to drop its partitions yet
}

// updateCountdown restarts the wait for a reduction if there is a new reason for it, and reports whether it is running.
func (l *capacityLimiter) updateCountdown(now time.Duration) bool {
	jobs := l.m.Jobs
	if from := max(l.migratedAt, l.surplusAt); from > l.countedFrom {
		l.countedFrom = from
		jobs.StartCountdown(shrinkCountdown, from+shrinkDelay-now)
	}

	remaining, _ := jobs.ReadCountdown(shrinkCountdown)
	if remaining == 0 {
		jobs.StopCountdown(shrinkCountdown)
	}
	return remaining > 0
}

// largestEarlierCapacity returns the largest capacity that this node has had in the history before the newest layout.
func (m *Monitor) largestEarlierCapacity(layouts migration.Layouts) int64 {
	largest := m.capacityIn(layouts.Before)
	for _, version := range layouts.Past.All() {
		for _, change := range version.Value.Changes {
			if change.Node == m.Env.Self() && change.From != nil {
				largest = max(largest, int64(change.From.Capacity))
			}
		}
	}
	return largest
}

package array

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
)

// MemberDisks returns the current state of each disk, in the order given to New.
func (a *Array) MemberDisks() []local.MemberDisk { return slices.Clone(a.currentMembers()) }

// currentMembers is like MemberDisks, but the caller must not modify the result.
func (a *Array) currentMembers() []local.MemberDisk {
	a.lock.Lock()
	defer a.lock.Unlock()
	return a.members
}

// OnDiskChange implements local.MultiDisk.
func (a *Array) OnDiskChange(f func()) {
	a.lock.Lock()
	defer a.lock.Unlock()
	a.onChange = f
}

// updateMember calls change under the lock with a copy of a disk's state. If change returns true, it stores the copy
// and announces the change. It returns the result of change.
func (a *Array) updateMember(id string, change func(*local.MemberDisk) bool) bool {
	i := slices.Index(a.ids, id)
	if i < 0 {
		rt.Break("array: no disk %q", id)
	}
	a.lock.Lock()
	m, announce := a.members[i], a.onChange
	changed := change(&m)
	if changed {
		if m.Failed != nil && a.members[i].Failed == nil {
			m.Failures++
		}
		a.members = slices.Clone(a.members)
		a.members[i] = m
	}
	a.lock.Unlock()
	if changed {
		announce()
	}
	return changed
}

// TakeOffline takes a disk offline, even the last one. It reports whether another disk remains in use.
func (a *Array) TakeOffline(id string, cause error) bool {
	return a.takeOfflineIf(id, cause, 0, func(local.MemberDisk, bool) bool { return true })
}

// MarkAbsent takes a disk offline that has been unmounted or unplugged. Its blocks are rebuilt only if it does not
// return within grace, which must be positive. Further calls do not extend that period.
func (a *Array) MarkAbsent(id string, cause error, grace time.Duration) {
	until := a.env.Now() + grace
	a.takeOfflineIf(id, cause, until, func(local.MemberDisk, bool) bool { return true })

	// A busy disk usually fails an operation, and so goes offline, before anybody has noticed its absence.
	// It then has no grace period or the default one, which the given period may shorten.
	a.updateMember(id, func(m *local.MemberDisk) bool {
		change := m.Failed != nil && (m.AwaitedUntil == 0 || until < m.AwaitedUntil)
		m.AwaitedUntil = until
		return change
	})
}

// recordFailure takes a disk offline after a failed operation, unless it is the last disk in use or has been reopened
// since the operation began. It reports whether another disk remains in use.
func (a *Array) recordFailure(used local.MemberDisk, cause error) bool {
	// The grace period must not wait for MarkAbsent, since the search for missing blocks could begin before that.
	var awaitedUntil time.Duration
	if errors.Is(cause, local.ErrDiskAbsent) {
		awaitedUntil = a.env.Now() + local.DiskGrace
	}
	return a.takeOfflineIf(used.ID, cause, awaitedUntil, func(now local.MemberDisk, othersInUse bool) bool {
		return othersInUse && now.Disk == used.Disk
	})
}

// recordUnreadable is like recordFailure, for a disk that cannot list its files or report its usage. The last disk
// stays in use, but its failure is counted, so that the node claims no blocks until it has found them again.
func (a *Array) recordUnreadable(used local.MemberDisk, cause error) bool {
	othersInUse := a.recordFailure(used, cause)
	if !othersInUse {
		a.updateMember(used.ID, func(m *local.MemberDisk) bool {
			m.Failures++
			return m.Disk == used.Disk
		})
	}
	return othersInUse
}

// recordWriteFailure is like recordFailure, but marks the last disk as unable to write.
func (a *Array) recordWriteFailure(used local.MemberDisk, cause error) bool {
	othersInUse := a.recordFailure(used, cause)
	if !othersInUse {
		a.setWriteError(used, cause)
	}
	return othersInUse
}

// setWriteError sets MemberDisk.WriteError, unless the disk has been reopened since the write began.
func (a *Array) setWriteError(used local.MemberDisk, cause error) {
	a.updateMember(used.ID, func(m *local.MemberDisk) bool {
		change := m.Disk == used.Disk && (m.WriteError == nil) != (cause == nil)
		m.WriteError = cause
		return change
	})
}

// takeOfflineIf gives the disk a grace period if awaitedUntil is not 0. One that has begun with a hang continues.
func (a *Array) takeOfflineIf(id string, cause error, awaitedUntil time.Duration,
	cond func(now local.MemberDisk, othersInUse bool) bool) bool {
	name, othersInUse := "", false
	if a.updateMember(id, func(m *local.MemberDisk) bool {
		othersInUse = slices.ContainsFunc(a.members, func(o local.MemberDisk) bool {
			return o.ID != id && o.Failed == nil
		})
		change := (m.Failed == nil || m.IsHung()) && cond(*m, othersInUse)
		name, m.Failed, m.ReadOnly = m.Name, cause, nil
		m.AwaitedUntil = min(awaitedUntil, cmp.Or(m.AwaitedUntil, awaitedUntil))
		return change
	}) {
		a.env.Error("a disk failed and is offline", "disk", id, "at", name, "cause", cause)
		a.env.Count("disk_failures_total", 1)
		a.env.Sometimes("disk of several failed", true)
	}
	return othersInUse
}

// BringOnline puts an offline disk back in use, with a newly opened handle and the given weight. It does nothing if
// the disk is in use.
func (a *Array) BringOnline(id string, d block.Disk, weight int64) {
	name, d := "", a.watchDisk(id, d)
	if a.updateMember(id, func(m *local.MemberDisk) bool {
		wasOffline := m.Failed != nil
		name, m.Disk, m.Weight, m.Failed, m.WriteError = m.Name, d, weight, nil, nil
		m.AwaitedUntil = 0
		if a.watchdogs != nil {
			a.setHangError(m, a.Watchdog(id).Err())
		}
		return wasOffline
	}) {
		a.env.Info("a disk has appeared and is in use", "disk", id, "at", name)
	}
}

// setReadOnly records why a disk is read-only or, if cause is nil, that it is writable.
func (a *Array) setReadOnly(used local.MemberDisk, cause error) {
	changed := a.updateMember(used.ID, func(m *local.MemberDisk) bool {
		change := m.Failed == nil && m.Disk == used.Disk && (m.ReadOnly == nil) != (cause == nil)
		m.ReadOnly = cause
		return change
	})
	switch {
	case changed && cause != nil:
		a.env.Error("a disk is read-only and only serves reads", "disk", used.ID, "at", used.Name, "cause", cause)
	case changed:
		a.env.Info("a disk is writable again", "disk", used.ID, "at", used.Name)
	}
}

// SetPressure sets MemberDisk.Pressure of a disk.
func (a *Array) SetPressure(id string, pressure local.SpacePressure) {
	changed := a.updateMember(id, func(m *local.MemberDisk) bool {
		change := m.Pressure != pressure
		m.Pressure = pressure
		return change
	})
	if changed && pressure == local.Evacuate {
		a.env.Info("moving blocks to other disks to make room for metadata", "disk", id)
	}
}

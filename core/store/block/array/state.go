package array

import (
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
)

// This file holds every change of a disk's state. local.DiskHealth.After decides the new health, and the functions
// here store and announce it. Each of them follows two rules:
//
//   - It reads, changes and stores the disk under a.lock, with storeMember. That replaces a.members and never modifies
//     it, so readers keep using their slice without the lock.
//   - It calls announceChange only after it has released the lock, because the listener may call back into the array.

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

// indexOf returns the position of a disk in a.members, which never changes. The disk must exist, or have been
// replaced. The caller must not hold a.lock.
func (a *Array) indexOf(id string) int {
	a.lock.Lock()
	i, isKnown := a.indexes[id]
	a.lock.Unlock()
	if !isKnown {
		rt.Break("array: no disk %q", id)
	}
	return i
}

// diskChange is a change of one disk that has been stored, but not yet announced.
type diskChange struct {
	before   local.MemberDisk
	after    local.MemberDisk
	listener func() // the function of OnDiskChange at the time of the change
}

// affectsUse reports whether the change can alter where blocks are stored, or which of them must be rebuilt.
func (c diskChange) affectsUse() bool {
	return c.before.State() != c.after.State() ||
		c.before.Failures() != c.after.Failures() ||
		c.before.AwaitedUntil() != c.after.AwaitedUntil() ||
		c.before.Pressure != c.after.Pressure
}

// storeMember replaces the disk at position i. The caller must hold a.lock, and pass the result to announceChange.
func (a *Array) storeMember(i int, m local.MemberDisk) diskChange {
	change := diskChange{
		before:   a.members[i],
		after:    m,
		listener: a.onChange,
	}
	a.members = slices.Clone(a.members)
	a.members[i] = m
	return change
}

// announceChange tells the listener about a change, and logs a new state. The caller must not hold a.lock.
func (a *Array) announceChange(c diskChange) {
	if c.affectsUse() {
		c.listener()
	}
	if c.before.State() != c.after.State() {
		a.logTransition(c.before, c.after)
	}
}

// logTransition logs that a disk has entered another state, and counts it if that is a failure.
func (a *Array) logTransition(before, after local.MemberDisk) {
	fields := []any{"disk", after.ID, "at", after.Name}
	if after.Cause() != nil {
		fields = append(fields, "cause", after.Cause())
	}

	// A hung disk is offline too, but may still respond, so its failure is news.
	hadFailed := !before.IsOnline() && !before.IsHung()
	switch {
	// The disk is out of use.
	case after.IsHung():
		a.env.Error("a disk does not respond, and is offline until it does", fields...)
		a.env.Count("disk_failures_total", 1)
	case !after.IsOnline() && hadFailed:
		// Only the kind of the failure has changed, and the failure itself has been logged.
	case !after.IsOnline():
		a.env.Error("a disk failed and is offline", fields...)
		a.env.Count("disk_failures_total", 1)

	// The disk has returned.
	case before.IsHung():
		a.env.Info("a disk responds again and is in use", fields...)
		a.env.Sometimes("a hung disk returned", true)
	case hadFailed:
		a.env.Info("a disk has appeared and is in use", fields...)

	// The disk has been online throughout.
	case after.IsReadOnly():
		a.env.Error("a disk is read-only and only serves reads", fields...)
	case before.IsReadOnly() && after.State() == local.DiskInUse:
		a.env.Info("a disk is writable again", fields...)
	}
}

// applyEvent passes an event to a disk's health. It returns the disk after the event, and whether another disk is
// online. handle is the one on which the event was observed, or nil if the event concerns the disk as such.
func (a *Array) applyEvent(id string, handle block.Disk, e local.DiskEvent) (m local.MemberDisk, hasOthers bool) {
	i := a.indexOf(id)
	isOtherOnline := func(other local.MemberDisk) bool { return other.ID != m.ID && other.IsOnline() }

	// The other disks are examined under the same lock as the change. Otherwise two disks that fail together could
	// each count on the other, and neither would be treated as the last one.
	a.lock.Lock()
	m = a.members[i]
	hasOthers = slices.ContainsFunc(a.members, isOtherOnline)

	// An operation can outlive its handle. Its result says nothing about the disk that has been opened since.
	isHandleReplaced := handle != nil && handle != m.Disk
	if isHandleReplaced {
		a.lock.Unlock()
		return m, hasOthers
	}

	e.IsLastDisk = !hasOthers
	m.DiskHealth = m.After(e, a.env.Now())
	change := a.storeMember(i, m)
	a.lock.Unlock()

	a.announceChange(change)
	return m, hasOthers
}

// recordResult applies the result of an operation on a disk, and reports whether another disk is online.
func (a *Array) recordResult(used local.MemberDisk, kind local.DiskEventKind, cause error) bool {
	_, hasOthers := a.applyEvent(used.ID, used.Disk, local.DiskEvent{Kind: kind, Cause: cause})
	return hasOthers
}

// TakeOffline takes a disk offline after a failed sync, even the last one. It reports whether the node can go on,
// because another disk is online or this one is merely absent.
func (a *Array) TakeOffline(id string, cause error) bool {
	m, hasOthers := a.applyEvent(id, nil, local.DiskEvent{Kind: local.EventSyncFailed, Cause: cause})
	return hasOthers || m.State() == local.DiskAbsent
}

// MarkAbsent takes a disk offline that has been unmounted or unplugged. Its blocks are rebuilt only if it does not
// return within grace. Further calls do not extend that period.
func (a *Array) MarkAbsent(id string, cause error, grace time.Duration) {
	a.applyEvent(id, nil, local.DiskEvent{Kind: local.EventAbsent, Cause: cause, Grace: grace})
}

// KeepOffline records why an offline disk could not be opened anew. grace has the same meaning as for MarkAbsent.
func (a *Array) KeepOffline(id string, cause error, grace time.Duration) {
	a.applyEvent(id, nil, local.DiskEvent{Kind: local.EventReopenFailed, Cause: cause, Grace: grace})
}

// BringOnline puts an offline disk back in use, with a newly opened handle and the given weight. It does nothing if
// the disk is online.
func (a *Array) BringOnline(id string, d block.Disk, weight int64) {
	handle := a.watchDisk(id, d)
	i := a.indexOf(id)

	a.lock.Lock()
	m := a.members[i]
	if m.IsOnline() {
		a.lock.Unlock()
		return
	}

	m.Disk = handle
	m.Weight = weight
	m.DiskHealth = m.After(local.DiskEvent{Kind: local.EventReopened}, a.env.Now())

	// Operations on the former handle may still hang. That is part of the same change, so that the disk does not
	// appear to be usable in between.
	if a.watchdogs != nil {
		m.DiskHealth = m.After(a.watchdogEvent(i), a.env.Now())
	}
	change := a.storeMember(i, m)
	a.lock.Unlock()

	a.announceChange(change)
}

// Replace gives the place of an offline disk to another one, which stays offline until BringOnline. The former ID then
// refers to the new disk.
func (a *Array) Replace(id, newID string) {
	i := a.indexOf(id)

	a.lock.Lock()
	defer a.lock.Unlock()
	m := a.members[i]
	m.ID, a.indexes[newID] = newID, i
	a.storeMember(i, m) // an offline disk is in no use that could change
}

// SetPressure sets MemberDisk.Pressure of a disk.
func (a *Array) SetPressure(id string, pressure local.SpacePressure) {
	i := a.indexOf(id)

	a.lock.Lock()
	m := a.members[i]
	if m.Pressure == pressure {
		a.lock.Unlock()
		return
	}
	m.Pressure = pressure
	change := a.storeMember(i, m)
	a.lock.Unlock()

	a.announceChange(change)
	if pressure == local.Evacuate {
		a.env.Info("moving blocks to other disks to make room for metadata", "disk", id)
	}
}

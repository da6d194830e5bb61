package array

import (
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

// updateMember calls change under the lock with a copy of a disk, and stores the copy if change returns true. It
// announces any difference that affects the use of the disk, and returns the disk before and after the update.
func (a *Array) updateMember(id string, change func(*local.MemberDisk) bool) (before, after local.MemberDisk) {
	i := slices.Index(a.ids, id)
	if i < 0 {
		rt.Break("array: no disk %q", id)
	}
	a.lock.Lock()
	before, announce := a.members[i], a.onChange
	if m := before; change(&m) {
		a.members = slices.Clone(a.members)
		a.members[i] = m
	}
	after = a.members[i]
	a.lock.Unlock()

	if before.State() != after.State() || before.Failures() != after.Failures() ||
		before.AwaitedUntil() != after.AwaitedUntil() || before.Pressure != after.Pressure {
		announce()
	}
	if before.State() != after.State() {
		a.logTransition(before, after)
	}
	return before, after
}

func (a *Array) logTransition(before, m local.MemberDisk) {
	fields := []any{"disk", m.ID, "at", m.Name}
	if m.Cause() != nil {
		fields = append(fields, "cause", m.Cause())
	}
	switch {
	case m.IsHung():
		a.env.Error("a disk does not respond, and is offline until it does", fields...)
		a.env.Count("disk_failures_total", 1)
	case !m.IsOnline() && (before.IsOnline() || before.IsHung()):
		a.env.Error("a disk failed and is offline", fields...)
		a.env.Count("disk_failures_total", 1)
		a.env.Sometimes("disk of several failed", true)
	case !m.IsOnline(): // the failure has been logged
	case before.IsHung():
		a.env.Info("a disk responds again and is in use", fields...)
		a.env.Sometimes("a hung disk returned", true)
	case !before.IsOnline():
		a.env.Info("a disk has appeared and is in use", fields...)
	case m.IsReadOnly():
		a.env.Error("a disk is read-only and only serves reads", fields...)
	case before.IsReadOnly() && m.State() == local.DiskInUse:
		a.env.Info("a disk is writable again", fields...)
	}
}

// applyEvent passes an event to a disk's health, and reports whether another disk is online. handle is the one on
// which the event was observed, or nil. An event of a handle that has since been replaced is ignored.
func (a *Array) applyEvent(id string, handle block.Disk, e local.DiskEvent) (_ local.MemberDisk, hasOthers bool) {
	_, after := a.updateMember(id, func(m *local.MemberDisk) bool {
		hasOthers = slices.ContainsFunc(a.members, func(o local.MemberDisk) bool { return o.ID != id && o.IsOnline() })
		e.IsLastDisk = !hasOthers
		m.DiskHealth = m.After(e, a.env.Now())
		return handle == nil || handle == m.Disk
	})
	return after, hasOthers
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
	d = a.watchDisk(id, d)
	a.updateMember(id, func(m *local.MemberDisk) bool {
		if m.IsOnline() {
			return false
		}
		m.Disk, m.Weight = d, weight
		m.DiskHealth = m.After(local.DiskEvent{Kind: local.EventReopened}, a.env.Now())
		if a.watchdogs != nil { // operations on the former handle may still hang
			m.DiskHealth = m.After(a.watchdogEvent(id), a.env.Now())
		}
		return true
	})
}

// SetPressure sets MemberDisk.Pressure of a disk.
func (a *Array) SetPressure(id string, pressure local.SpacePressure) {
	before, _ := a.updateMember(id, func(m *local.MemberDisk) bool {
		change := m.Pressure != pressure
		m.Pressure = pressure
		return change
	})
	if before.Pressure != pressure && pressure == local.Evacuate {
		a.env.Info("moving blocks to other disks to make room for metadata", "disk", id)
	}
}

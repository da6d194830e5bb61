package local

import (
	"cmp"
	"errors"
	"time"

	"granary/core/rt"
)

// DiskState is the state of one block disk. The disk is online in the first three, and offline in the others.
type DiskState uint8

// The states of a disk.
const (
	// DiskInUse means that the disk has no known fault.
	DiskInUse DiskState = iota
	// DiskReadOnly means that the file system or its permissions refuse changes.
	DiskReadOnly
	// DiskWritesFail means that the latest write has failed, but that no other disk could take over.
	DiskWritesFail
	// DiskHung means that the disk does not respond. Its handle works again once all operations have ended.
	DiskHung
	// DiskHungAtStart means that the disk does not respond, and has yet to be opened.
	DiskHungAtStart
	// DiskAbsent means that the disk is unmounted, unplugged or unreadable as a whole, or cannot be opened.
	DiskAbsent
	// DiskBroken means that the disk is present, but has returned I/O errors. It gets no grace period.
	DiskBroken

	diskStateCount
)

// DiskEventKind identifies what an operation, a probe or a watchdog has observed.
type DiskEventKind uint8

// The kinds of events.
const (
	EventWriteSucceeded DiskEventKind = iota
	EventWriteFailed                  // with an I/O error, and not for lack of space or permission
	EventSyncFailed                   // the handle refuses all further writes
	EventUnreadable                   // the disk cannot list its files or report its usage
	EventReadOnly                     // the disk refuses changes
	EventWritable                     // the disk permits changes, which may still fail
	EventHung                         // the watchdog has given up waiting
	EventResponded                    // all operations of a hung disk have ended
	EventAbsent                       // the disk is not at its path, or its drive is gone
	EventReopened                     // an offline disk has a new handle
	EventReopenFailed                 // an offline disk could not be opened, or has failed its test

	diskEventKindCount
)

// DiskEvent is an observation of a disk.
type DiskEvent struct {
	Kind DiskEventKind
	// Cause is the error, which every event that describes a fault must have.
	Cause error
	// IsLastDisk is set if no other disk of the node is online.
	IsLastDisk bool
	// Grace is how long a disk that turns out to be hung or absent is awaited. Zero selects DiskGrace.
	Grace time.Duration
}

const (
	// DiskGrace is how long a disk may hang or be absent before its blocks are rebuilt on the others.
	DiskGrace = 10 * time.Minute

	// A broken disk is tested at intervals of retryDelayMin. It may pass that test and still fail real work, and each
	// return costs a search of all disks. So if it breaks again within retryDelayMax, its first test is delayed by
	// retryDelayFactor times as much as before.
	retryDelayMin    = 10 * time.Second
	retryDelayMax    = 24 * time.Hour
	retryDelayFactor = 4
)

// ErrHungAtStart is the cause of DiskHungAtStart.
var ErrHungAtStart = errors.New("the disk has not responded since the node started")

// diskCondition is a state with its cause, which is nil only for DiskInUse.
type diskCondition struct {
	state DiskState
	cause error
}

// DiskHealth is the state of a disk, with the history that later transitions need. The status, the reports to other
// nodes and all decisions about the disk derive from it, and only [DiskHealth.After] changes it. The zero value is a
// disk in use. It is not persistent, and its times are on the Env.Now clock.
type DiskHealth struct {
	diskCondition
	afterHang    diskCondition // the online condition to which a hung disk returns
	failures     int64
	awaitedUntil time.Duration
	retryAt      time.Duration // when a broken disk is tested next
	retryDelay   time.Duration // from the latest breakdown to its first test; 0 if there was none
}

// UnopenedDisk returns the initial health of a disk that could not be opened. If awaitedUntil is 0, the disk has no
// grace period, and counts as broken.
func UnopenedDisk(cause error, awaitedUntil time.Duration) DiskHealth {
	state := DiskAbsent
	if errors.Is(cause, ErrHungAtStart) {
		state = DiskHungAtStart
	} else if awaitedUntil == 0 {
		state = DiskBroken
	}
	return DiskHealth{diskCondition: diskCondition{state, cause}, awaitedUntil: awaitedUntil}
}

// State returns the disk's state.
func (h DiskHealth) State() DiskState { return h.state }

// Cause returns the error that explains the state, or nil for DiskInUse.
func (h DiskHealth) Cause() error { return h.cause }

// Failures counts how often the disk has gone offline, or has proved unreadable while it was the last one. Files may
// have vanished at each of these events; see DiskEpoch.
func (h DiskHealth) Failures() int64 { return h.failures }

// AwaitedUntil returns the end of the grace period of a disk that is hung or absent, and 0 for any other.
func (h DiskHealth) AwaitedUntil() time.Duration { return h.awaitedUntil }

// IsOnline reports whether the disk serves reads.
func (h DiskHealth) IsOnline() bool { return h.IsWritable() || h.IsReadOnly() }

// IsWritable reports whether the disk is online and permits changes, even if the latest one has failed.
func (h DiskHealth) IsWritable() bool { return h.state == DiskInUse || h.state == DiskWritesFail }

// IsReadOnly reports whether the disk is online, but only serves reads.
func (h DiskHealth) IsReadOnly() bool { return h.state == DiskReadOnly }

// IsHung reports whether the disk is open, and offline only until it responds again.
func (h DiskHealth) IsHung() bool { return h.state == DiskHung }

// IsUnresponsive reports whether any access to the disk is likely to block.
func (h DiskHealth) IsUnresponsive() bool { return h.state == DiskHung || h.state == DiskHungAtStart }

// IsLate reports whether the disk has been offline ever since the node started.
func (h DiskHealth) IsLate() bool { return !h.IsOnline() && h.failures == 0 }

// IsReopenDue reports whether it is time for an attempt to open the disk anew.
func (h DiskHealth) IsReopenDue(now time.Duration) bool {
	return !h.isOpen() && (h.state != DiskBroken || now >= h.retryAt)
}

// isOpen reports whether the disk's handle is valid. Otherwise only EventReopened can bring the disk online.
func (h DiskHealth) isOpen() bool { return h.IsOnline() || h.IsHung() }

// After returns the health that follows an event at the time now. It is a pure function, and accepts every event in
// every state, because operations can end long after their disk has changed.
func (h DiskHealth) After(e DiskEvent, now time.Duration) DiskHealth {
	// A busy disk usually fails an operation before a probe notices its absence. The grace period must not wait for the
	// probe, since the search for missing blocks could begin before that.
	if errors.Is(e.Cause, ErrDiskAbsent) && e.Kind != EventReopenFailed {
		e.Kind = EventAbsent
	}

	switch e.Kind {
	case EventWriteSucceeded:
		return h.clearFault(DiskWritesFail)
	case EventWritable:
		return h.clearFault(DiskReadOnly)
	case EventReadOnly:
		return h.setFault(DiskReadOnly, e.Cause)
	case EventSyncFailed:
		return h.markBroken(e.Cause, now)
	case EventWriteFailed:
		if e.IsLastDisk {
			return h.setFault(DiskWritesFail, e.Cause)
		}
		return h.markBroken(e.Cause, now)
	case EventUnreadable:
		if !e.IsLastDisk {
			return h.markBroken(e.Cause, now)
		}
		if h.isOpen() {
			h.failures++ // the disk stays online, but the node claims no blocks until it has found them again
		}
	case EventHung:
		if h.IsOnline() {
			h.afterHang = h.diskCondition
			return h.takeOffline(DiskHung, e.Cause).awaitReturn(e, now)
		}
	case EventResponded:
		if h.IsHung() {
			h.diskCondition, h.awaitedUntil = h.afterHang, 0
		}
	case EventAbsent:
		if !h.isOpen() {
			e.Cause = h.cause // the first error tells more than those that follow from it
		}
		return h.takeOffline(DiskAbsent, e.Cause).awaitReturn(e, now)
	case EventReopened:
		if !h.IsOnline() {
			h.diskCondition, h.awaitedUntil = diskCondition{}, 0
		}
	case EventReopenFailed:
		if h.state == DiskBroken {
			h.cause, h.retryAt = e.Cause, now+retryDelayMin
		} else if !h.isOpen() {
			return h.takeOffline(DiskAbsent, e.Cause).awaitReturn(e, now)
		}
	default:
		rt.Break("unknown disk event %d in state %d", e.Kind, h.state)
	}
	return h
}

// setFault gives an open disk one of the online states. A hung disk enters it when it responds.
func (h DiskHealth) setFault(state DiskState, cause error) DiskHealth {
	if h.IsHung() {
		h.afterHang = diskCondition{state, cause}
	} else if h.IsOnline() {
		h.diskCondition = diskCondition{state, cause}
	}
	return h
}

// clearFault undoes setFault with the same state.
func (h DiskHealth) clearFault(state DiskState) DiskHealth {
	if h.state == state || (h.IsHung() && h.afterHang.state == state) {
		return h.setFault(DiskInUse, nil)
	}
	return h
}

func (h DiskHealth) takeOffline(state DiskState, cause error) DiskHealth {
	if h.IsOnline() {
		h.failures++
	}
	h.diskCondition = diskCondition{state, cause}
	return h
}

// awaitReturn begins a grace period. One that has already begun can become shorter, but never longer.
func (h DiskHealth) awaitReturn(e DiskEvent, now time.Duration) DiskHealth {
	until := now + cmp.Or(e.Grace, DiskGrace)
	h.awaitedUntil = min(until, cmp.Or(h.awaitedUntil, until))
	return h
}

func (h DiskHealth) markBroken(cause error, now time.Duration) DiskHealth {
	if !h.isOpen() {
		return h // the errors of an absent disk must not end its grace period
	}
	if hasProvedReliable := now-h.retryAt > retryDelayMax; hasProvedReliable {
		h.retryDelay = 0
	}
	h.retryDelay = min(max(retryDelayFactor*h.retryDelay, retryDelayMin), retryDelayMax)
	h.retryAt, h.awaitedUntil = now+h.retryDelay, 0
	return h.takeOffline(DiskBroken, cause)
}

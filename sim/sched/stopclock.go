package sched

import (
	"math"
	"slices"
	"time"
)

// StopClock pauses the node, and stops its monotonic clock together with its timeouts, as when its machine sleeps. The
// wall clock keeps running. It must not be called by the node's own tasks.
func (e *Env) StopClock() {
	if e.dead || e.clockStopped {
		return
	}
	e.Pause()
	e.clockStopped, e.clockStoppedAt = true, e.s.now
	e.rescheduleTimers()
}

// StartClock lets the monotonic clock continue from the reading at which StopClock has stopped it. The node stays
// paused until Resume is called.
func (e *Env) StartClock() {
	if !e.clockStopped {
		return
	}
	e.lostTime, e.clockStopped = e.LostTime(), false
	e.rescheduleTimers()
}

// LostTime returns the total time for which the monotonic clock of this incarnation has been stopped.
func (e *Env) LostTime() time.Duration {
	if e.clockStopped {
		return e.lostTime + e.s.now - e.clockStoppedAt
	}
	return e.lostTime
}

// awakeTime returns the virtual time without the node's LostTime. The node's deadlines are on this scale.
func (e *Env) awakeTime() time.Duration { return e.s.now - e.LostTime() }

// armTimer arms t to fire when awakeTime reaches due.
func (e *Env) armTimer(t *Timer, due time.Duration) {
	t.owner, t.due = e, due
	if e.clockStopped {
		e.s.armTimer(t, math.MaxInt64)
	} else {
		e.s.armTimer(t, due-e.awakeTime())
	}
}

// rescheduleTimers arms the node's pending timers again after its clock has stopped or started.
func (e *Env) rescheduleTimers() {
	for _, t := range slices.Clone(e.s.timers) {
		if t.owner == e {
			t.Stop()
			e.armTimer(t, t.due)
		}
	}
}

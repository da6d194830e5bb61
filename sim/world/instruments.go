package world

import (
	"time"

	"granary/core/rt"
	"granary/sim/sched"
)

// passiveInstruments implements timing.Instruments without calling the scheduler, so that timing a request
// never switches tasks. Its locks need no state, because only one task runs at a time.
type passiveInstruments struct{ sched *sched.Sched }

// Now returns the virtual time.
func (p passiveInstruments) Now() time.Duration { return p.sched.Now() }

// NewLock returns a lock that does nothing.
func (passiveInstruments) NewLock() rt.Locker { return noLock{} }

type noLock struct{}

func (noLock) Lock()   {}
func (noLock) Unlock() {}

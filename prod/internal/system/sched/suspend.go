package sched

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// suspensionMin is the least time asleep that counts as a suspension. No machine sleeps and wakes faster.
	suspensionMin = 500 * time.Millisecond
	// wallStepMin is the least change of the wall clock against the monotonic clock that is investigated.
	wallStepMin = suspensionMin / 5
)

// clocks gives access to the machine's clocks, which tests replace. Their origins are arbitrary.
type clocks struct {
	// read returns the wall clock and the monotonic clock. The latter stands still during a suspension.
	read func() (wall, monotonic time.Duration)
	// readBoot returns a clock that is never set, and keeps running during a suspension. ok is false if the system has
	// none.
	readBoot func() (t time.Duration, ok bool)
}

// imitatedSuspension is the total duration that was passed to SuspendForTest.
var imitatedSuspension atomic.Int64

// systemClocks returns the real clocks, with a monotonic clock that begins at start.
func systemClocks(start time.Time) clocks {
	return clocks{
		read: func() (wall, monotonic time.Duration) {
			now := time.Now()
			return time.Duration(now.UnixNano() + imitatedSuspension.Load()), now.Sub(start)
		},
		readBoot: func() (time.Duration, bool) {
			t, ok := readBootClock()
			return t + time.Duration(imitatedSuspension.Load()), ok
		},
	}
}

// suspendGuard stops the goroutines of a process whose machine has been suspended. A timer could not do that, because
// it would race with the requests that wake up with it. Instead, every goroutine passes the guard whenever it reads a
// clock or returns from a wait.
//
// The proof of a suspension is that the boot clock has gained on the monotonic clock. Reading the boot clock takes a
// system call, so the guard first looks at the wall clock, which is cheap to read and gains just as much.
type suspendGuard struct {
	clocks
	onSuspend func(time.Duration)

	wallLead atomic.Int64 // wall clock minus monotonic clock, when a suspension was last ruled out

	mu       sync.Mutex    // held during onSuspend, which blocks all other goroutines that reach the guard
	bootLead time.Duration // an upper bound on boot clock minus monotonic clock, without a suspension
}

// newSuspendGuard returns a guard, or nil if onSuspend is nil or the system cannot reveal a suspension.
func newSuspendGuard(c clocks, onSuspend func(time.Duration)) *suspendGuard {
	// The monotonic clock is read first, so that a delay between the readings can only enlarge bootLead.
	wall, monotonic := c.read()
	boot, ok := c.readBoot()
	if !ok || onSuspend == nil {
		return nil
	}
	g := &suspendGuard{clocks: c, onSuspend: onSuspend, bootLead: boot - monotonic}
	g.wallLead.Store(int64(wall - monotonic))
	return g
}

// check calls onSuspend if the machine has been suspended. It does nothing for a nil guard.
func (g *suspendGuard) check() {
	if g != nil {
		g.now()
	}
}

// now is like check, and returns the monotonic clock.
func (g *suspendGuard) now() time.Duration {
	wall, monotonic := g.read()
	if lead := wall - monotonic; (lead - time.Duration(g.wallLead.Load())).Abs() >= wallStepMin {
		g.investigateStep(lead)
	}
	return monotonic
}

// investigateStep decides whether the wall clock's new lead is due to a suspension, or to someone setting the date.
func (g *suspendGuard) investigateStep(wallLead time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()

	// A busy machine can interrupt this goroutine for any length of time. The boot clock is therefore read between two
	// readings of the monotonic clock, and each conclusion uses the one that argues against a suspension.
	_, before := g.read()
	boot, _ := g.readBoot()
	_, after := g.read()
	leadMin, leadMax := boot-after, boot-before

	switch {
	case leadMin-g.bootLead >= suspensionMin:
		g.onSuspend(leadMin - g.bootLead)
	case leadMax-g.bootLead < suspensionMin:
		g.bootLead = min(g.bootLead, leadMax)
		g.wallLead.Store(int64(wallLead))
	default: // the readings prove nothing, so the next check repeats them
	}
}

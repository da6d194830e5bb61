// Package congestion recognizes a slow metadata disk, and the periods in which it cannot keep up with the writes.
//
// A long commit alone is no evidence against the disk, since a machine that is short of CPU time has those too. But
// an SSD still completes many syncs quickly then, whereas a hard disk has to wait for a full revolution whenever a
// sector is rewritten. A disk therefore counts as slow only if none of a series of such syncs is fast.
package congestion

import (
	"sync"
	"time"

	"granary/prod/internal/system/durable"
)

const (
	// A disk is slow if each of probeSyncs syncs takes slowSync or longer. One revolution takes 8 ms at 7,200 rpm.
	probeSyncs, slowSync = 64, 5 * time.Millisecond
	// longStep is the duration from which a step of a commit on a slow disk indicates congestion.
	longStep = 500 * time.Millisecond
	// holdTime is how long congestion lasts after a long step. Throttling shortens the steps, and must not end at once
	// because of its own success. Checkpoints, which cause most long steps, can be a minute apart.
	holdTime = 90 * time.Second
	// bottleneckDelay is how long a congested disk must be busy to count as the bottleneck. Idle time is subtracted
	// idleWeight times, so a disk that is idle for a quarter of the time never gets there.
	bottleneckDelay, idleWeight = 2 * time.Minute, 3
)

// ProbeDisk reports whether a disk is slow, by syncing a scratch file at path. A disk that fails counts as fast.
//
// Cost: usually one or two syncs on an SSD, and half a second on a hard disk.
func ProbeDisk(path string) (slow bool) {
	slow, _ = durable.IsSyncSlow(path, probeSyncs, slowSync)
	return slow
}

// State describes how well a disk keeps up with the writes.
type State int

// The states of a disk, in the order of their severity.
const (
	Normal     State = iota
	Congested        // a commit has recently taken long
	Bottleneck       // in addition, commits have followed each other for minutes with hardly a pause
)

// Monitor observes the commits of a store on a slow disk. A nil Monitor stands for a fast disk, whose state is always
// Normal. It is safe for concurrent use, but steps must not overlap.
type Monitor struct {
	now func() time.Duration

	mu             sync.Mutex
	inStep         bool
	stepBegan      time.Duration
	congestedUntil time.Duration
	saturation     time.Duration // time in steps, less idleWeight times the time between them
	updated        time.Duration // when saturation was computed
}

// NewMonitor returns a Monitor that reads a monotonic clock with now.
func NewMonitor(now func() time.Duration) *Monitor { return &Monitor{now: now} }

// BeginStep records that a step has begun for which all queued updates have to wait.
func (m *Monitor) BeginStep() { m.setInStep(true) }

// EndStep records the end of that step.
func (m *Monitor) EndStep() { m.setInStep(false) }

func (m *Monitor) setInStep(inStep bool) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.inStep, m.stepBegan = inStep, m.updateLocked()
}

// updateLocked accounts for the time since its last call, and returns the current time.
func (m *Monitor) updateLocked() (now time.Duration) {
	now = m.now()
	if m.inStep {
		m.saturation = min(m.saturation+now-m.updated, 2*bottleneckDelay)
	} else {
		m.saturation = max(m.saturation-idleWeight*(now-m.updated), 0)
	}
	if m.inStep && now-m.stepBegan >= longStep {
		m.congestedUntil = now + holdTime
	}
	m.updated = now
	return now
}

// State returns the current state, which includes the step in progress.
func (m *Monitor) State() State {
	if m == nil {
		return Normal
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch now := m.updateLocked(); {
	case now >= m.congestedUntil:
		return Normal
	case m.saturation < bottleneckDelay:
		return Congested
	}
	return Bottleneck
}

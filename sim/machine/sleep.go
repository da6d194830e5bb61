package machine

import "time"

// SleepState describes whether a machine sleeps, and whether its operating system knows of that.
type SleepState uint8

// The sleep states. In each but Awake, the process takes no step and its monotonic clock stands still.
const (
	Awake SleepState = iota
	// VMPaused is the state of a virtual machine that its host has paused. The wall clock stops too, and the process
	// later continues as if nothing had happened.
	VMPaused
	// Suspended is the state of a machine that is suspended to RAM. The operating system counts the time, so the
	// production runtime restarts the process before any task takes another step.
	Suspended
)

// dateCorrectionDelay is the time after a pause at which a virtual machine's NTP client corrects its wall clock.
const dateCorrectionDelay = 5 * time.Second

// SetSleepState puts a machine to sleep, or wakes it. It must not be called from one of the machine's tasks.
func (c *Cluster) SetSleepState(h Host, state SleepState) {
	m := h.machine()
	if state != m.sleep {
		c.wake(m)
		m.sleep, m.asleepSince = state, c.Sched.Now()
	}
	if state != Awake {
		m.Env.StopClock() // even if the state is unchanged, because another fault may have replaced the process
	}
}

// wake applies the effects of the end of m's current sleep state.
func (c *Cluster) wake(m *Machine) {
	if m.sleep == Awake {
		return
	}
	m.Env.StartClock()
	m.Env.Resume()

	if m.sleep == VMPaused {
		lag := c.Sched.Now() - m.asleepSince
		m.addWallLag(lag)
		c.Sched.After(dateCorrectionDelay, func() { m.addWallLag(-lag) })
		return
	}

	isRunning := !m.Env.Dead() && m.pendingStop == nil
	if isRunning {
		c.Kill(m)
		c.BootIfDown(m)
	}
}

func (m *Machine) addWallLag(d time.Duration) {
	m.wallLag += d
	m.SetWallOffset(m.wallOffset)
}

package sched

import (
	"context"
	"runtime"
	"testing"
	"time"

	"granary/core/rt"
)

// fakeMachine has clocks that a test advances by hand.
type fakeMachine struct {
	wall, monotonic, boot time.Duration
	// stall is the time that passes before and after each reading of the boot clock.
	stall time.Duration
}

func (m *fakeMachine) run(d time.Duration) {
	m.suspend(d)
	m.monotonic += d
}

func (m *fakeMachine) suspend(d time.Duration) { m.wall, m.boot = m.wall+d, m.boot+d }

func (m *fakeMachine) clocks() clocks {
	return clocks{
		read: func() (wall, monotonic time.Duration) { return m.wall, m.monotonic },
		readBoot: func() (time.Duration, bool) {
			if m.stall > 0 {
				m.run(m.stall)
				defer m.run(m.stall)
			}
			return m.boot, true
		},
	}
}

func TestOnlySuspensionCountsAsSleep(t *testing.T) {
	for _, c := range []struct {
		name  string
		event func(*fakeMachine)
		want  time.Duration
	}{
		{"a stopped process", func(m *fakeMachine) { m.run(time.Hour) }, 0},
		{"the date is set forward", func(m *fakeMachine) { m.wall += time.Hour }, 0},
		{"the date is set back", func(m *fakeMachine) { m.wall -= time.Hour }, 0},
		{"the date is set on a busy machine", func(m *fakeMachine) { m.wall, m.stall = time.Hour, time.Minute }, 0},
		{"a short suspension", func(m *fakeMachine) { m.suspend(time.Second) }, time.Second},
		{"a suspension, and the date is set back", func(m *fakeMachine) {
			m.suspend(time.Hour)
			m.wall -= 5 * time.Hour
		}, time.Hour},
	} {
		machine := &fakeMachine{boot: 24 * time.Hour} // it had slept before the process started
		var got time.Duration
		guard := newSuspendGuard(machine.clocks(), func(asleep time.Duration) { got = asleep })

		c.event(machine)
		guard.check()
		if got != c.want {
			t.Errorf("%s: found a suspension of %v, want %v", c.name, got, c.want)
		}

		machine.stall = 0
		machine.suspend(time.Minute)
		guard.check()
		if want := c.want + time.Minute; got != want {
			t.Errorf("%s, and then a suspension: found %v, want %v", c.name, got, want)
		}
	}
}

func TestNoTaskStepsAfterSuspension(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for name, call := range map[string]func(*Env){
		"Now":         func(e *Env) { e.Now() },
		"Wall":        func(e *Env) { e.Wall() },
		"Remaining":   func(e *Env) { e.Remaining(ended) },
		"WithTimeout": func(e *Env) { e.WithTimeout(ended, time.Second) },
		"Sleep":       func(e *Env) { e.Sleep(ended, time.Second) },
		"Park":        func(e *Env) { e.NewWaiter().Park(ended) },
		"ParkFor":     func(e *Env) { e.NewWaiter().ParkFor(ended, time.Second) },
	} {
		machine, env := &fakeMachine{}, New(rt.NodeID{}, Options{})
		env.guard = newSuspendGuard(machine.clocks(), func(time.Duration) { runtime.Goexit() })
		env.Spawn("request", func() {
			machine.suspend(time.Hour)
			env.Spawn("job", func() { t.Error("a task started after the suspension") })
			call(env)
			t.Errorf("%s returned after the suspension", name)
		})
		env.tasks.Wait()
	}
}

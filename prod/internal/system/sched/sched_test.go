package sched

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"granary/core/rt"
	"granary/core/rt/rttest"
)

func TestConformance(t *testing.T) {
	rttest.Run(t, func(t *testing.T, f func(rt.Env)) {
		env := New(rt.NodeID{1}, Options{})
		env.Spawn("test", func() { f(env) })
		env.tasks.Wait()
		if !env.Stop(time.Minute) {
			t.Error("tasks left")
		}
	})
}

func TestBrokenReachesFatal(t *testing.T) {
	var got rt.Broken
	env := New(rt.NodeID{1}, Options{Fatal: func(b rt.Broken) { got = b }})
	func() {
		defer func() { recover() }()
		defer env.ReportFatalPanic()
		rt.Break("%d is not %d", 1, 2)
	}()
	if got.What != "1 is not 2" {
		t.Errorf("Fatal got %q", got.What)
	}
}

// A task never waits for a goroutine, the number of idle goroutines is bounded, and Stop ends them; otherwise
// the synctest bubble would not exit.
func TestWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := New(rt.NodeID{1}, Options{})
		for range 2 {
			var all sync.WaitGroup
			all.Add(2 * idleWorkersMax)
			for range 2 * idleWorkersMax {
				env.Spawn("test", func() { all.Done(); all.Wait() })
			}
			synctest.Wait()
			if n := len(env.idle.stack); n != idleWorkersMax {
				t.Errorf("%d idle workers, want %d", n, idleWorkersMax)
			}
		}
		env.Stop(time.Minute)
	})
}

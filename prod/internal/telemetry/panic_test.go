package telemetry

import (
	"testing"

	"granary/core/rt"
	"granary/prod/internal/system/sched"
	"granary/sim/paniclog"
)

// The tests with real nodes rely on recognizing a recovered panic in either format of the log.
func TestPanicsAreFoundInTheLog(t *testing.T) {
	for _, asJSON := range []bool{false, true} {
		for value, want := range map[any]bool{"bug": true, rt.InjectedPanic("bug"): false} {
			found := false
			log, err := NewLog(LogOptions{JSON: asJSON, Out: paniclog.NewWriter(func(...any) { found = true })})
			if err != nil {
				t.Fatal(err)
			}
			_ = rt.Guard(sched.New(rt.NodeID{}, sched.Options{Logger: log}), "task", func() error { panic(value) })
			if found != want {
				t.Errorf("panic %q, JSON %v: found %v", value, asJSON, found)
			}
		}
	}
}

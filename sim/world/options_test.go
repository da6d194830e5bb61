package world_test

import (
	"strings"
	"testing"
	"time"

	"granary/core/s3/lifecycle"
	"granary/netsim"
	"granary/sim/world"
)

func TestNewRejectsInvalidLifecycleDay(t *testing.T) {
	o := world.DefaultOptions(1, netsim.UniformTopology("one", 1, 1, netsim.Path{}, netsim.Path{}))
	for _, day := range []time.Duration{-time.Second, 999 * time.Millisecond, 1500 * time.Millisecond} {
		o.LifecycleDay = lifecycle.DayLength(day)
		if _, err := world.New(o); err == nil || !strings.Contains(err.Error(), "LifecycleDay is "+day.String()) {
			t.Errorf("a day of %v: %v", day, err)
		}
	}
}

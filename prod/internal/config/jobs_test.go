package config

import (
	"maps"
	"testing"

	"granary/core/lib/job"
)

// The tests of this package link none of the packages that declare the real jobs.
var _ = []job.Spec{
	job.Declare(job.Spec{Name: "trim", CanThrottle: true}),
	job.Declare(job.Spec{Name: "alarm"}),
	job.Declare(job.Spec{Name: "gc", CanThrottle: true}),
	job.Declare(job.Spec{Name: "scrub", CanThrottle: true}),
	job.Declare(job.Spec{Name: "resync", CanThrottle: true}),
	job.Declare(job.Spec{Name: "replication", CanThrottle: true}),
}

func TestJobSpeedLimits(t *testing.T) {
	got, err := Jobs{Speeds: []string{"resync=unlimited", "gc=0", "scrub = 50Mi", "replication=8Mbit/s"}}.SpeedLimits()
	want := map[string]int64{"resync": 0, "gc": 0, "scrub": 50 << 20, "replication": 1e6}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

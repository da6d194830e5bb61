package config

import (
	"maps"
	"testing"
)

func TestJobSpeedLimits(t *testing.T) {
	got, err := Jobs{Speeds: []string{"resync=unlimited", "gc=0", "scrub = 50Mi", "replication=8Mbit/s"}}.SpeedLimits()
	want := map[string]int64{"resync": 0, "gc": 0, "scrub": 50 << 20, "replication": 1e6}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

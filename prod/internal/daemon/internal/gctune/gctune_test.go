package gctune

import "testing"

func TestGCPercent(t *testing.T) {
	for _, c := range []struct {
		live, scanned uint64 // MiB
		want          int
	}{
		{live: 0, scanned: 0, want: 400},
		{live: 8, scanned: 8, want: 200},
		{live: 64, scanned: 4, want: 25},
		{live: 200, scanned: 200, want: 50},
		{live: 8000, scanned: 4, want: 10},
	} {
		if got := gcPercent(c.live<<20, c.scanned<<20); got != c.want {
			t.Errorf("%+v: %d %%", c, got)
		}
	}
}

func TestMemoryIsReleasedOnlyAfterWork(t *testing.T) {
	var tracker workTracker
	var allocated uint64
	for _, phase := range []struct {
		name            string
		bytes           uint64 // per interval
		intervals, want int
	}{
		{"idle", 100 << 10, 1000, 0},
		{"busy", 50 << 20, 10, 0},
		{"just after the work", 100 << 10, 1, 1},
		{"idle again", 100 << 10, 1000, 0},
		{"light work", 1 << 20, 6, 2},
	} {
		releases := 0
		for range phase.intervals {
			allocated += phase.bytes
			if tracker.isReleaseDue(allocated, 8<<20) {
				releases++
			}
		}
		if releases != phase.want {
			t.Errorf("%s: %d releases, want %d", phase.name, releases, phase.want)
		}
	}
}

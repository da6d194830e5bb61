package inbound

import (
	"testing"

	"granary/prod/internal/system/fdlimit"
)

func TestFitLimits(t *testing.T) {
	for descriptors, want := range map[int][2]int{256: {40, 8}, 1024: {160, 11}, 65536: {4096, 256}} {
		s3, admin := NewConnLimiter(LimiterOptions{Max: 4096}), NewConnLimiter(LimiterOptions{Max: 256})
		FitLimits([]*ConnLimiter{s3, admin}, fdlimit.Connections(descriptors, 2))
		if got := [2]int{s3.opts.Max, admin.opts.Max}; got != want {
			t.Errorf("%d descriptors allow %v connections, want %v", descriptors, got, want)
		}
	}
}

func TestFitLimitsPrefersFirstListener(t *testing.T) {
	var all []*ConnLimiter
	for range 6 {
		all = append(all, NewConnLimiter(LimiterOptions{Max: 4096}))
	}
	FitLimits(all, 200)
	if first, last := all[0].opts.Max, all[5].opts.Max; first != 100 || last != 20 {
		t.Errorf("the limits are %d and %d, want 100 and 20", first, last)
	}
}

func TestFitLimitsKeepsNeededConnections(t *testing.T) {
	for total, want := range map[int]int{90: 30, 768: 168} {
		s3, admin := NewConnLimiter(LimiterOptions{Max: 4096}), NewConnLimiter(LimiterOptions{Max: 512, Needed: 168})
		FitLimits([]*ConnLimiter{s3, admin}, total)
		if admin.opts.Max != want {
			t.Errorf("of %d connections, the admin API gets %d, want %d", total, admin.opts.Max, want)
		}
	}
}

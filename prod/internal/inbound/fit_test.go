package inbound

import (
	"testing"

	"granary/prod/internal/fdlimit"
)

func TestFitLimits(t *testing.T) {
	for descriptors, want := range map[int][2]int{256: {40, 8}, 1024: {160, 10}, 65536: {4096, 256}} {
		s3, admin := NewConnLimiter(LimiterOptions{Max: 4096}), NewConnLimiter(LimiterOptions{Max: 256})
		FitLimits([]*ConnLimiter{s3, admin}, fdlimit.Connections(descriptors, 2))
		if got := [2]int{s3.opts.Max, admin.opts.Max}; got != want {
			t.Errorf("%d descriptors allow %v connections, want %v", descriptors, got, want)
		}
	}
}

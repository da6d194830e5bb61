package crash

import (
	"testing"
	"time"
)

func TestCheckStalls(t *testing.T) {
	killed := stall{fault: "killed", writes: 100, latency: Latency{P99: 50 * time.Millisecond}}
	for _, tc := range []struct {
		stall
		ok bool
	}{
		{stall{"at the limit", true, 100, Latency{P99: 300 * time.Millisecond}}, true},
		{stall{"beyond the limit", true, 100, Latency{P99: 301 * time.Millisecond}}, false},
		{stall{"without a limit", false, 100, Latency{P99: time.Second}}, true},
		{stall{"not measured", true, 0, Latency{}}, false},
	} {
		if err := checkStalls([]stall{killed, tc.stall}); (err == nil) != tc.ok {
			t.Errorf("%s: %v", tc.fault, err)
		}
	}
}

package crash

import (
	"testing"
	"time"
)

func TestCheckStalls(t *testing.T) {
	killed := faultLatency{fault: "killed", writes: 100, latency: LatencySummary{P99: 50 * time.Millisecond}}
	for _, tc := range []struct {
		faultLatency
		ok bool
	}{
		{faultLatency{"at the limit", true, 100, LatencySummary{P99: 300 * time.Millisecond}}, true},
		{faultLatency{"beyond the limit", true, 100, LatencySummary{P99: 301 * time.Millisecond}}, false},
		{faultLatency{"without a limit", false, 100, LatencySummary{P99: time.Second}}, true},
		{faultLatency{"not measured", true, 0, LatencySummary{}}, false},
	} {
		if err := checkFaultLatencies([]faultLatency{killed, tc.faultLatency}); (err == nil) != tc.ok {
			t.Errorf("%s: %v", tc.fault, err)
		}
	}
}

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
		{faultLatency: faultLatency{"at the limit", true, 100, LatencySummary{P99: 300 * time.Millisecond}}, ok: true},
		{
			faultLatency: faultLatency{"beyond the limit", true, 100, LatencySummary{P99: 301 * time.Millisecond}},
			ok:           false,
		},
		{faultLatency: faultLatency{"without a limit", false, 100, LatencySummary{P99: time.Second}}, ok: true},
		{faultLatency: faultLatency{"not measured", true, 0, LatencySummary{}}, ok: false},
	} {
		if err := checkFaultLatencies([]faultLatency{killed, tc.faultLatency}); (err == nil) != tc.ok {
			t.Errorf("%s: %v", tc.fault, err)
		}
	}
}

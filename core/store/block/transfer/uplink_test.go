package transfer

import (
	"testing"

	"granary/core/lib/link"
	"granary/core/lib/rpc"
)

func TestOnlyReachableLimitBinds(t *testing.T) {
	for _, tc := range []struct{ limit, capacity, measured, want int64 }{
		{limit: 1000e6, capacity: 0, measured: 100e6, want: 0},
		{limit: 1000e6, capacity: 0, measured: 400e6, want: 1000e6},
		{limit: 1000e6, capacity: 120e6, measured: 100e6, want: 120e6},
		{limit: 1e6, capacity: 0, measured: 1e5, want: 1e6},
	} {
		s := rpc.UplinkStatus{UploadLimit: tc.limit, Capacity: tc.capacity}
		s.Rate = link.LowerLimit(tc.limit, tc.capacity)
		if got := bindingLimit(s, tc.measured); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}

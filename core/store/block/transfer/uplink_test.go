package transfer

import (
	"testing"

	"granary/core/lib/link"
	"granary/core/lib/rpc"
)

func TestOnlyReachableLimitBinds(t *testing.T) {
	for _, tc := range []struct{ limit, capacity, measured, want int64 }{
		{1000e6, 0, 100e6, 0},
		{1000e6, 0, 400e6, 1000e6},
		{1000e6, 120e6, 100e6, 120e6},
		{1e6, 0, 1e5, 1e6},
	} {
		s := rpc.UplinkStatus{UploadLimit: tc.limit, Capacity: tc.capacity}
		s.Rate = link.LowerLimit(tc.limit, tc.capacity)
		if got := bindingLimit(s, tc.measured); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}

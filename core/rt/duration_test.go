package rt_test

import (
	"math"
	"math/big"
	"testing"
	"time"

	"granary/core/rt"
)

// TestAddDurations compares all sums of boundary values with exact arithmetic.
func TestAddDurations(t *testing.T) {
	values := []time.Duration{math.MinInt64, math.MinInt64 + 1, -time.Hour, -1, 0, 1, time.Hour,
		math.MaxInt64 - 1, math.MaxInt64}
	for _, a := range values {
		for _, b := range values {
			exact := new(big.Int).Add(big.NewInt(int64(a)), big.NewInt(int64(b)))
			want := time.Duration(exact.Int64())
			if !exact.IsInt64() {
				if want = math.MaxInt64; exact.Sign() < 0 {
					want = math.MinInt64
				}
			}
			if got := rt.AddDurations(a, b); got != want {
				t.Errorf("AddDurations(%d, %d) = %d, want %d", a, b, got, want)
			}
		}
	}
}

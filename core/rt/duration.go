package rt

import (
	"math"
	"time"
)

// AddDurations returns a+b, saturating instead of overflowing. Use it wherever an operand is not bounded by
// the code, such as a reading of another node's clock, the time until a client-supplied date, or a caller's
// timeout.
func AddDurations(a, b time.Duration) time.Duration {
	sum := a + b
	switch {
	case b > 0 && sum < a:
		return math.MaxInt64
	case b < 0 && sum > a:
		return math.MinInt64
	}
	return sum
}

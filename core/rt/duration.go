package rt

import (
	"math"
	"time"
)

// AddDurations returns a+b, saturated to the range of a Duration. Use it wherever an operand is not bounded
// by the code: a reading of another node's clock, the time until a client's date, or a caller's timeout.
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

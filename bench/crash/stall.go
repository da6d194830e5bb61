package crash

import (
	"errors"
	"fmt"
	"time"
)

// stall is the latency of competing conditional writes under one fault.
type stall struct {
	fault   string
	bounded bool // the p99 latency must be within stallLimit
	writes  int
	latency Latency
}

// stallLimit returns the highest acceptable p99 with a silent or slow replica, given the stall with a killed
// one.
func stallLimit(killed stall) time.Duration { return 2*killed.latency.P99 + 200*time.Millisecond }

// formatLine formats the stall as one line of the report.
func (s stall) formatLine(killed stall) string {
	line := fmt.Sprintf("%-12s  p99 %6.3f s  median %6.3f s  max %6.3f s  %5d writes", s.fault,
		s.latency.P99.Seconds(), s.latency.Median.Seconds(), s.latency.Max.Seconds(), s.writes)
	if s.bounded {
		line += fmt.Sprintf("  (limit of p99: %.3f s)", stallLimit(killed).Seconds())
	}
	return line
}

// checkStalls returns an error for each stall that has no samples or exceeds its limit. stalls[0] must be the
// measurement with a killed replica.
func checkStalls(stalls []stall) error {
	var errs []error
	limit := stallLimit(stalls[0])
	for _, s := range stalls {
		switch {
		case s.writes == 0:
			errs = append(errs, fmt.Errorf("%s: no conditional write began during the measurement", s.fault))
		case s.bounded && s.latency.P99 > limit:
			errs = append(errs, fmt.Errorf("%s: p99 of conditional writes is %v, want at most %v", s.fault,
				s.latency.P99, limit))
		}
	}
	return errors.Join(errs...)
}

package crash

import (
	"errors"
	"fmt"
	"time"
)

// faultLatency is the latency of competing conditional writes, measured while one node is subject to a fault.
type faultLatency struct {
	fault   string
	bounded bool // the p99 latency must be within p99Limit
	writes  int
	latency LatencySummary
}

// p99Limit returns the highest acceptable p99 latency of conditional writes with an unresponsive or slow
// replica: twice the p99 measured with a killed replica, plus 200 ms.
func p99Limit(killed faultLatency) time.Duration { return 2*killed.latency.P99 + 200*time.Millisecond }

// formatLine formats the fault's latencies, and their limit if there is one, as a line of the report.
func (l faultLatency) formatLine(killed faultLatency) string {
	line := fmt.Sprintf("%-12s  p99 %6.3f s  median %6.3f s  max %6.3f s  %5d writes", l.fault,
		l.latency.P99.Seconds(), l.latency.Median.Seconds(), l.latency.Max.Seconds(), l.writes)
	if l.bounded {
		line += fmt.Sprintf("  (limit of p99: %.3f s)", p99Limit(killed).Seconds())
	}
	return line
}

// checkFaultLatencies returns an error for each fault under which no write was measured or the p99 latency
// exceeded its limit. stalls[0] must be the measurement with a killed replica.
func checkFaultLatencies(stalls []faultLatency) error {
	var errs []error
	limit := p99Limit(stalls[0])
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

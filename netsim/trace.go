package netsim

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"
)

// TraceMax is the maximum size of a trace file, in bytes.
const TraceMax = 64 << 20

// mahimahiRate is the rate of a link that delivers one full packet per millisecond.
const mahimahiRate = BitRate(8 * MTU * 1000)

// parseRateTrace parses a trace in the format of mahimahi. Each line holds a time in whole milliseconds at which
// the link can deliver 1500 bytes, and equal lines add up. The trace repeats after its last time.
//
// In the result, the link transmits those bytes during the millisecond before that time, and is out of service
// in a millisecond without a line.
//
// Source: Netravali et al., "Mahimahi: accurate record-and-replay for HTTP", USENIX ATC 2015; mm-link(1).
func parseRateTrace(data []byte) (*Schedule[BitRate], error) {
	var steps []Step[BitRate]
	var end time.Duration // of the steps so far
	var atZero BitRate
	err := forEachTraceLine(data, func(fields []string) error {
		at, ok := scaleDecimal(fields[0], int64(time.Millisecond))
		if !ok || len(fields) != 1 || at%int64(time.Millisecond) != 0 {
			return errors.New("want a time in whole milliseconds")
		}
		gap := time.Duration(at) - end
		switch {
		case gap < 0:
			return fmt.Errorf("the time goes back from %v to %v", end, time.Duration(at))
		case at == 0:
			atZero += mahimahiRate
		case gap == 0:
			steps[len(steps)-1].Value += mahimahiRate
		default:
			if gap > time.Millisecond {
				steps = append(steps, Step[BitRate]{Duration: gap - time.Millisecond})
			}
			steps = append(steps, Step[BitRate]{Duration: time.Millisecond, Value: mahimahiRate})
		}
		end += gap
		return nil
	})
	if err != nil {
		return nil, err
	}
	if end == 0 {
		return nil, errors.New("the trace has no time after 0")
	}
	// When the trace repeats, time 0 coincides with its last time.
	steps[len(steps)-1].Value += atZero
	return &Schedule[BitRate]{Steps: steps}, nil
}

// parseDelayTrace parses a trace of delays. As in a rate trace, each line begins with a time in milliseconds, and
// the trace repeats after the last one. The second column is the delay until that time, also in milliseconds.
func parseDelayTrace(data []byte) (*Schedule[time.Duration], error) {
	var steps []Step[time.Duration]
	var end time.Duration // of the steps so far
	err := forEachTraceLine(data, func(fields []string) error {
		at, isTime := scaleDecimal(fields[0], int64(time.Millisecond))
		delay, isDelay := scaleDecimal(fields[len(fields)-1], int64(time.Millisecond))
		if len(fields) != 2 || !isTime || !isDelay {
			return errors.New("want a time and a delay, both in milliseconds")
		}
		if time.Duration(at) <= end {
			return fmt.Errorf("the time %v is not after %v", time.Duration(at), end)
		}
		steps = append(steps, Step[time.Duration]{Duration: time.Duration(at) - end, Value: time.Duration(delay)})
		end = time.Duration(at)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &Schedule[time.Duration]{Steps: steps}, nil
}

// forEachTraceLine calls parse with the columns of each line that is not blank, and adds the line's number to its
// error. The columns have no sign.
func forEachTraceLine(data []byte, parse func(fields []string) error) error {
	if len(data) > TraceMax {
		return fmt.Errorf("%d bytes, want at most %d", len(data), TraceMax)
	}
	number := 0
	for line := range bytes.Lines(data) {
		number++
		if bytes.ContainsAny(line, "+-") {
			return fmt.Errorf("line %d: want numbers without a sign", number)
		}
		if fields := strings.Fields(string(line)); len(fields) > 0 {
			if err := parse(fields); err != nil {
				return fmt.Errorf("line %d: %w", number, err)
			}
		}
	}
	return nil
}

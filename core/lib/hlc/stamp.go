package hlc

import (
	"fmt"
	"math"
	"time"
)

// Stamp is a hybrid logical clock timestamp: milliseconds since 1970 in the upper 48 bits and a counter in
// the lower 16. Timestamps are compared as integers. Zero precedes every write.
type Stamp uint64

const (
	counterBits = 16
	counterMask = 1<<counterBits - 1
	millisMax   = 1<<48 - 1

	// StampMax is the highest timestamp that a Clock issues, in the year 6429. A higher timestamp must be
	// forged; it is stored as data, but does not advance the clock.
	StampMax Stamp = math.MaxInt64
)

// At returns the timestamp for the millisecond of t, with a zero counter. Times outside the representable
// range are clamped.
func At(t time.Time) Stamp {
	ms := t.UnixMilli()
	return Stamp(min(max(ms, 0), millisMax)) << counterBits
}

// Add returns s plus d, truncated to whole milliseconds, with the same counter. The result is clamped
// to the representable range.
func (s Stamp) Add(d time.Duration) Stamp {
	ms := int64(s>>counterBits) + d.Milliseconds()
	return Stamp(min(max(ms, 0), millisMax))<<counterBits | s&counterMask
}

// Sub returns the wall time from o to s, ignoring the counters.
func (s Stamp) Sub(o Stamp) time.Duration {
	ms := int64(s>>counterBits) - int64(o>>counterBits)
	const limit = math.MaxInt64 / int64(time.Millisecond)
	return time.Duration(min(max(ms, -limit), limit)) * time.Millisecond
}

// Time returns the wall time of s in UTC, with millisecond precision.
func (s Stamp) Time() time.Time { return time.UnixMilli(int64(s >> counterBits)).UTC() }

// Counter returns the logical counter, the lower 16 bits of s.
func (s Stamp) Counter() uint16 { return uint16(s & counterMask) }

// String formats s as its wall time followed by its counter, such as 2026-01-02T03:04:05.678Z+9.
func (s Stamp) String() string {
	return fmt.Sprintf("%s+%d", s.Time().Format("2006-01-02T15:04:05.000Z"), s.Counter())
}

package lifecycle

import (
	"cmp"
	"time"
)

// DayLength is the length of a day for the purposes of lifecycle rules, in whole seconds. Zero means
// CalendarDay; only development clusters and simulations use shorter days. It does not affect a rule's Date.
type DayLength time.Duration

// CalendarDay is the day that S3 uses: 24 hours, ending at midnight UTC.
const CalendarDay = DayLength(24 * time.Hour)

// Duration returns the length of the day.
func (d DayLength) Duration() time.Duration { return time.Duration(cmp.Or(d, CalendarDay)) }

func (d DayLength) seconds() int64 { return int64(d.Duration() / time.Second) }

// DaysSinceEpoch returns the number of whole days between the Unix epoch and t.
func (d DayLength) DaysSinceEpoch(t time.Time) int64 { return t.Unix() / d.seconds() }

// deadlineAfter returns the first day boundary that is more than the given number of days after t.
func (d DayLength) deadlineAfter(t time.Time, days int) time.Time {
	return time.Unix((d.DaysSinceEpoch(t)+int64(days)+1)*d.seconds(), 0).UTC() // a Duration would overflow at 292 years
}

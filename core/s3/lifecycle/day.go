package lifecycle

import (
	"cmp"
	"time"
)

// Day is the length of a day for the purposes of lifecycle rules, in whole seconds. Zero means CalendarDay;
// only development clusters and simulations use shorter days. It does not affect a rule's Date.
type Day time.Duration

// CalendarDay is the day that S3 uses: 24 hours, ending at midnight UTC.
const CalendarDay = Day(24 * time.Hour)

// Duration returns the length of the day.
func (d Day) Duration() time.Duration { return time.Duration(cmp.Or(d, CalendarDay)) }

func (d Day) seconds() int64 { return int64(d.Duration() / time.Second) }

// Number returns the number of whole days between the Unix epoch and t.
func (d Day) Number(t time.Time) int64 { return t.Unix() / d.seconds() }

// deadlineAfter returns the first day boundary that is more than the given number of days after t.
func (d Day) deadlineAfter(t time.Time, days int) time.Time {
	return time.Unix((d.Number(t)+int64(days)+1)*d.seconds(), 0).UTC() // a Duration would overflow at 292 years
}

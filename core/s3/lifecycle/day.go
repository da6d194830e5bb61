package lifecycle

import (
	"cmp"
	"time"
)

// Day is the length of the days that rules count: a whole number of seconds. Zero means CalendarDay. Only
// development stores and simulations use a shorter one. It does not affect the Date of a rule.
type Day time.Duration

// CalendarDay is the day of S3, which ends at midnight UTC.
const CalendarDay = Day(24 * time.Hour)

// Duration returns the length of the day.
func (d Day) Duration() time.Duration { return time.Duration(cmp.Or(d, CalendarDay)) }

func (d Day) seconds() int64 { return int64(d.Duration() / time.Second) }

// Number returns the number of whole days between the Unix epoch and t.
func (d Day) Number(t time.Time) int64 { return t.Unix() / d.seconds() }

// after returns the first start of a day that is more than the given number of days after t.
func (d Day) after(t time.Time, days int) time.Time {
	return time.Unix((d.Number(t)+int64(days)+1)*d.seconds(), 0).UTC() // a Duration ends at 292 years
}

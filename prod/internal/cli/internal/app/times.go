package app

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
)

// This file parses the times and durations of all flags, and of the manifest of granary apply.

const oneDay = 24 * time.Hour

// durationUnits maps the names of units to their length. Months are missing, because they have no fixed length.
var durationUnits = map[string]time.Duration{
	"ms":      time.Millisecond,
	"s":       time.Second,
	"sec":     time.Second,
	"second":  time.Second,
	"seconds": time.Second,
	"m":       time.Minute,
	"min":     time.Minute,
	"minute":  time.Minute,
	"minutes": time.Minute,
	"h":       time.Hour,
	"hour":    time.Hour,
	"hours":   time.Hour,
	"d":       oneDay,
	"day":     oneDay,
	"days":    oneDay,
	"w":       7 * oneDay,
	"week":    7 * oneDay,
	"weeks":   7 * oneDay,
	"y":       365 * oneDay,
	"year":    365 * oneDay,
	"years":   365 * oneDay,
}

// durationTerm matches the first number and unit of a duration. Upper case is not accepted, because 1M could
// mean a month.
var durationTerm = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?([a-z]+) ?`)

var errDurationTooLong = errors.New("the longest duration is 292 years")

// parseDuration parses a sum of terms, such as 90m, 1d12h or "2 weeks". Only 0 needs no unit.
func parseDuration(text string) (sum time.Duration, err error) {
	if text == "0" {
		return 0, nil
	}
	for rest := text; ; {
		term := durationTerm.FindStringSubmatch(rest)
		if term == nil || durationUnits[term[2]] == 0 {
			return 0, fmt.Errorf("%.40q: expected a duration such as 90d, 12h or 30s", text)
		}
		n, _ := strconv.ParseFloat(term[1], 64) // infinite if it is out of range
		millis := math.Round(n * float64(durationUnits[term[2]]/time.Millisecond))
		if millis > float64((math.MaxInt64-sum)/time.Millisecond) {
			return 0, fmt.Errorf("%.40q: %w", text, errDurationTooLong)
		}
		sum += time.Duration(millis) * time.Millisecond
		rest = rest[len(term[0]):]
		if rest == "" {
			return sum, nil
		}
	}
}

// timeLayouts lists the accepted forms of a point in time, with a T between the date and the time of day.
var timeLayouts = []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04",
	time.DateOnly}

// parsePointInTime parses a date with an optional time of day. Without an offset it is in UTC, so that the times
// that commands print can be pasted.
func parsePointInTime(text string, now time.Time) (time.Time, bool) {
	switch text {
	case "now":
		return now, true
	case "today":
		return now.UTC().Truncate(oneDay), true
	case "yesterday":
		return now.UTC().Truncate(oneDay).Add(-oneDay), true
	}
	text = strings.Replace(strings.TrimSuffix(text, " UTC"), " ", "T", 1)
	for _, layout := range timeLayouts {
		if at, err := time.Parse(layout, text); err == nil {
			return at, true
		}
	}
	return time.Time{}, false
}

// ParsePastTime parses a point in time, or a duration before now with an optional "ago".
func ParsePastTime(text string, now time.Time) (time.Time, error) {
	if at, ok := parsePointInTime(text, now); ok {
		return at, nil
	}
	ago, err := parseDuration(strings.TrimSuffix(text, " ago"))
	if err != nil {
		return time.Time{}, fmt.Errorf("invalid time %.40q: expected a date such as 2026-12-26, a time such as "+
			"'2026-12-26 14:30' (UTC), or a duration ago such as 90m or 1d", text)
	}
	return now.Add(-ago), nil
}

// ParseUpperTimeLimit is ParsePastTime for selecting the last backup up to a time. A day without a time stands for its
// end in UTC, so that it includes the backups that are listed with that date.
func ParseUpperTimeLimit(text string, now time.Time) (time.Time, error) {
	at, err := ParsePastTime(text, now)
	isDate := strings.TrimSuffix(text, " UTC") == at.Format(time.DateOnly)
	if isDate || text == "today" || text == "yesterday" {
		at = at.Add(oneDay - time.Nanosecond)
	}
	return at, err
}

// DurationMapper makes kong parse flags of type time.Duration with parseDuration.
var DurationMapper = kong.TypeMapper(reflect.TypeFor[time.Duration](),
	kong.MapperFunc(func(ctx *kong.DecodeContext, target reflect.Value) error {
		var text string
		if err := ctx.Scan.PopValueInto("duration", &text); err != nil {
			return err
		}
		d, err := parseDuration(text)
		target.SetInt(int64(d))
		return err
	}))

// Duration is a duration in whole seconds, the resolution of the admin API. It is a struct because the TOML
// decoder would store a number without a unit in an integer type, as nanoseconds.
type Duration struct{ d time.Duration }

// UnmarshalText parses a duration, and rejects fractions of a second.
func (dur *Duration) UnmarshalText(text []byte) error {
	d, err := parseDuration(string(text))
	if err == nil && d%time.Second != 0 {
		err = fmt.Errorf("%.40q: expected whole seconds", text)
	}
	dur.d = d
	return err
}

// Seconds returns the duration in whole seconds.
func (dur Duration) Seconds() int64 { return int64(dur.d / time.Second) }

// Expiry is the time until an expiry. Zero means that there is no expiry.
type Expiry struct{ Duration }

// UnmarshalText parses a duration, or a point in the future.
func (e *Expiry) UnmarshalText(text []byte) error {
	now := time.Now()
	at, ok := parsePointInTime(string(text), now)
	if !ok {
		err := e.Duration.UnmarshalText(text)
		if err == nil && e.d == 0 { // it would read as "now", but mean "never"
			err = fmt.Errorf("%.40q is not in the future", text)
		}
		return err
	}
	if !at.After(now) {
		return fmt.Errorf("%.40q is not in the future", text)
	}
	e.d = max(time.Second, at.Sub(now.Truncate(time.Second)))
	return nil
}

// Days is a number of days.
type Days int

// UnmarshalText parses a duration of whole days, or a number of days.
func (days *Days) UnmarshalText(text []byte) error {
	if n, err := strconv.ParseUint(string(text), 10, 31); err == nil {
		*days = Days(n)
		return nil
	}
	d, err := parseDuration(string(text))
	if errors.Is(err, errDurationTooLong) {
		return err
	} else if err != nil || d%oneDay != 0 {
		return fmt.Errorf("%.40q: expected whole days, such as 30d, 2w or 1y", text)
	}
	*days = Days(d / oneDay)
	return nil
}

package app

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"granary/core/lib/phrase"
)

// This file parses the times and durations of all flags, and of the manifest of granary apply.

const oneDay = 24 * time.Hour

// The accepted forms of a date and of a time of day. Only a month's name or a leading year makes the order certain.
var (
	dateLayouts = []string{"2006-1-2", "2006/1/2", "2 Jan 2006", "2 January 2006", "Jan 2 2006", "January 2 2006"}
	timeLayouts = []string{"", " 15:04", " 15:04:05", " 15:04Z07:00", " 15:04:05Z07:00"}
)

var (
	// dateStart matches what is meant as a date and not as a duration.
	dateStart = regexp.MustCompile(`(?i)^\d+([-/]|\.\d+\.)|\b(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)`)
	// isoSeparator matches the T between a date and a time of day.
	isoSeparator = regexp.MustCompile(`(\d)T(\d)`)
)

// relativeDays maps words to the number of days after today.
var relativeDays = map[string]int{"yesterday": -1, "today": 0, "tomorrow": 1}

// errNoDate means that a text does not resemble a date.
var errNoDate = errors.New("not a date")

// parsePointInTime parses a date with an optional time of day, and reports whether that is missing. Without an offset
// it is in UTC, so that the times that commands print can be pasted.
func parsePointInTime(text string, now time.Time) (at time.Time, isWholeDay bool, err error) {
	if days, ok := relativeDays[strings.ToLower(text)]; ok {
		return now.UTC().Truncate(oneDay).AddDate(0, 0, days), true, nil
	}
	if strings.EqualFold(text, "now") {
		return now, false, nil
	}
	plain := strings.NewReplacer(" UTC", "", ", ", " ").Replace(strings.TrimSpace(text))
	if !dateStart.MatchString(plain) {
		return at, false, errNoDate
	}
	plain = isoSeparator.ReplaceAllString(plain, "$1 $2")
	reason := "expected a date such as 2026-12-26, or a time such as '2026-12-26 14:30' (UTC)"
	for _, date := range dateLayouts {
		for _, clock := range timeLayouts {
			if at, err = time.Parse(date+clock, plain); err == nil {
				return at, clock == "", nil
			}
			if e, ok := errors.AsType[*time.ParseError](err); ok && strings.HasSuffix(e.Message, "out of range") {
				reason = strings.TrimPrefix(e.Message, ": ")
			}
		}
	}
	return at, false, fmt.Errorf("%.40q: %s", text, reason)
}

// parsePastTime implements ParsePastTime, and reports whether the text names a whole day.
func parsePastTime(text string, now time.Time) (at time.Time, isWholeDay bool, err error) {
	if at, isWholeDay, err = parsePointInTime(text, now); !errors.Is(err, errNoDate) {
		return at, isWholeDay, err
	}
	ago, err := phrase.ParseDuration(strings.TrimSuffix(text, " ago"))
	return now.Add(-ago), false, suggestDate(err)
}

// suggestDate completes the error of a duration where a date is allowed too.
func suggestDate(err error) error {
	if err == nil || errors.Is(err, phrase.ErrDurationTooLong) {
		return err
	}
	return fmt.Errorf("%w, or a date such as 2026-12-26", err)
}

// ParsePastTime parses a point in time, or a duration before now with an optional "ago".
func ParsePastTime(text string, now time.Time) (time.Time, error) {
	at, _, err := parsePastTime(text, now)
	return at, err
}

// ParseUpperTimeLimit is ParsePastTime for selecting the last backup up to a time. A day without a time stands for its
// end in UTC, so that it includes the backups that are listed with that date.
func ParseUpperTimeLimit(text string, now time.Time) (time.Time, error) {
	at, isWholeDay, err := parsePastTime(text, now)
	if isWholeDay {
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
		d, err := phrase.ParseDuration(text)
		target.SetInt(int64(d))
		return err
	}))

// Duration is a duration in whole seconds, the resolution of the admin API. It is a struct because the TOML
// decoder would store a number without a unit in an integer type, as nanoseconds.
type Duration struct{ d time.Duration }

// UnmarshalText parses a duration, and rejects fractions of a second.
func (dur *Duration) UnmarshalText(text []byte) error {
	d, err := phrase.ParseDuration(string(text))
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
	at, _, err := parsePointInTime(string(text), now)
	if errors.Is(err, errNoDate) {
		err := suggestDate(e.Duration.UnmarshalText(text))
		if err == nil && e.d == 0 { // it would read as "now", but mean "never"
			err = fmt.Errorf("%.40q is not in the future", text)
		}
		return err
	}
	if err != nil {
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
	d, err := phrase.ParseDuration(string(text))
	if errors.Is(err, phrase.ErrDurationTooLong) {
		return err
	} else if err != nil || d%oneDay != 0 {
		return fmt.Errorf("%.40q: expected whole days, such as 30d, 2w or 1y", text)
	}
	*days = Days(d / oneDay)
	return nil
}

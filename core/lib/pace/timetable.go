package pace

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// LimitMin is the lowest bandwidth limit, 1 Mbit/s. Below it, transfers of whole blocks would time out.
const LimitMin = 125_000

const minutesPerDay = 24 * 60

// Timetable is a bandwidth limit that may change with the day of the week and the time of day. The zero
// value has no limit.
type Timetable struct {
	text     string
	changes  []limitChange // sorted by minute
	location *time.Location
}

// limitChange is the start of a period with a constant limit.
type limitChange struct {
	minute int // since Sunday, 00:00
	rate   int64
}

// ParseTimetable parses a limit in the format of rclone's --bwlimit. It is either a single rate, or a list of
// entries such as "08:00,RATE" and "Sat-08:00,RATE", separated by spaces. An entry applies until the next one,
// and an entry without a day is repeated daily. The rate "off", like an empty text, means no limit.
//
// parseRate converts any other rate to bytes per second. Times are in the given location.
func ParseTimetable(text string, location *time.Location, parseRate func(string) (int64, error)) (Timetable, error) {
	entries := strings.Fields(text)
	t := Timetable{text: strings.Join(entries, " "), location: location}
	if len(entries) > 0 && !strings.ContainsAny(text, ",:") {
		entries = []string{"00:00," + t.text}
	}

	var errs []error
	for _, entry := range entries {
		when, amount, ok := strings.Cut(entry, ",")
		if !ok {
			errs = append(errs, fmt.Errorf("entry %q: want a time and a rate, such as 08:00,5Mbit/s", entry))
			continue
		}
		minutes, timeErr := parseStart(when)
		rate, rateErr := parseLimit(amount, parseRate)
		errs = append(errs, timeErr, rateErr)
		for _, minute := range minutes {
			if slices.ContainsFunc(t.changes, func(c limitChange) bool { return c.minute == minute }) {
				errs = append(errs, fmt.Errorf("entry %q starts at the same time as an earlier entry", entry))
				break
			}
			t.changes = append(t.changes, limitChange{minute, rate})
		}
	}

	if err := errors.Join(errs...); err != nil {
		return Timetable{}, err
	}
	slices.SortStableFunc(t.changes, func(a, b limitChange) int { return cmp.Compare(a.minute, b.minute) })
	return t, nil
}

func parseLimit(text string, parseRate func(string) (int64, error)) (int64, error) {
	if text == "off" {
		return 0, nil
	}
	rate, err := parseRate(text)
	if err == nil && (rate < LimitMin || rate > rateMax) {
		err = fmt.Errorf("rate %q is out of range: want 1Mbit/s to 800Gbit/s, or off", text)
	}
	return rate, err
}

// parseStart returns the minutes of the week at which an entry starts.
func parseStart(text string) (minutes []int, err error) {
	day, clock, hasDay := strings.Cut(text, "-")
	if !hasDay {
		clock = text
	}
	at, err := time.Parse("15:04", clock)
	if err != nil {
		return nil, fmt.Errorf("time %q: want HH:MM, from 00:00 to 23:59", clock)
	}
	for d := time.Sunday; d <= time.Saturday; d++ {
		if !hasDay || strings.EqualFold(day, d.String()) || strings.EqualFold(day, d.String()[:3]) {
			minutes = append(minutes, int(d)*minutesPerDay+at.Hour()*60+at.Minute())
		}
	}
	if minutes == nil {
		return nil, fmt.Errorf("day %q: want Mon, Tue, Wed, Thu, Fri, Sat or Sun", day)
	}
	return minutes, nil
}

// At returns the limit at a given time, or 0 if there is none.
func (t Timetable) At(wall time.Time) int64 {
	if len(t.changes) == 0 {
		return 0
	}
	local := wall.In(t.location)
	minute := int(local.Weekday())*minutesPerDay + local.Hour()*60 + local.Minute()
	rate := t.changes[len(t.changes)-1].rate // the last entry continues into the next week
	for _, c := range t.changes {
		if c.minute <= minute {
			rate = c.rate
		}
	}
	return rate
}

// Varies reports whether the limit depends on the time.
func (t Timetable) Varies() bool {
	return slices.ContainsFunc(t.changes, func(c limitChange) bool { return c.rate != t.changes[0].rate })
}

// String returns the text that was parsed.
func (t Timetable) String() string { return t.text }

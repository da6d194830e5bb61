package phrase

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

// durationUnits lists the units with their names. Months are missing, because they have no fixed length.
var durationUnits = []durationUnit{
	{time.Millisecond, "ms"},
	{time.Second, "s sec secs second seconds"},
	{time.Minute, "m min mins minute minutes"},
	{time.Hour, "h hr hrs hour hours"},
	{day, "d day days"},
	{7 * day, "w wk wks week weeks"},
	{365 * day, "y yr yrs year years"},
}

type durationUnit struct {
	length time.Duration
	names  string
}

// durationTerm matches the first number and unit of a duration.
var durationTerm = regexp.MustCompile(`^(\d+(?:\.\d+)?) *(\pL*) *`)

// ErrDurationTooLong means that a duration is well-formed, but does not fit into a time.Duration.
var ErrDurationTooLong = errors.New("the longest duration is 292 years")

// ParseDuration parses a sum of terms, such as 90m, 1d12h or "2 weeks". Only 0 needs no unit.
func ParseDuration(text string) (sum time.Duration, err error) {
	if d, err := time.ParseDuration(text); err == nil && d >= 0 {
		return d, nil
	}
	const advice = "expected a duration such as 90d, 12h or 30s"
	for rest := strings.TrimSpace(text); ; {
		term := durationTerm.FindStringSubmatch(rest)
		if term == nil || term[2] == "" {
			return 0, fmt.Errorf("%.40q: %s", text, advice)
		}
		i := slices.IndexFunc(durationUnits, func(u durationUnit) bool {
			return slices.Contains(strings.Fields(u.names), strings.ToLower(term[2]))
		})
		if i < 0 || term[2] == "M" { // it could mean a month
			return 0, fmt.Errorf("%.40q: unknown unit %.20q; %s", text, term[2], advice)
		}
		n, _ := strconv.ParseFloat(term[1], 64) // infinite if it is out of range
		millis := math.Round(n * float64(durationUnits[i].length/time.Millisecond))
		if millis > float64((math.MaxInt64-sum)/time.Millisecond) {
			return 0, fmt.Errorf("%.40q: %w", text, ErrDurationTooLong)
		}
		sum += time.Duration(millis) * time.Millisecond
		rest = rest[len(term[0]):]
		if rest == "" {
			return sum, nil
		}
	}
}

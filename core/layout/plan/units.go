package plan

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"granary/core/lib/phrase"
)

// formatBytes is like phrase.Size, but has three significant digits, so that similar layouts can be told apart.
func formatBytes(n uint64) string {
	size, unit := phrase.ScaleSize(n)
	return formatNumber(size) + " " + unit
}

// formatNumber formats a value between 0 and about 1000 with three significant digits and no trailing zeros.
func formatNumber(value float64) string {
	digits := 0
	switch {
	case value < 9.995:
		digits = 2
	case value < 99.95:
		digits = 1
	}
	text := strconv.FormatFloat(value, 'f', digits, 64)
	if strings.Contains(text, ".") {
		text = strings.TrimRight(strings.TrimRight(text, "0"), ".")
	}
	return text
}

// formatByteDelta formats a signed number of bytes.
func formatByteDelta(n int64) string {
	switch {
	case n > 0:
		return "+" + formatBytes(uint64(n))
	case n < 0:
		return "-" + formatBytes(uint64(-n))
	}
	return "nothing"
}

// formatPercent formats a fraction as a percentage, such as "8.33 %".
func formatPercent(share float64) string { return formatNumber(share*100) + " %" }

// formatSeconds formats a duration in its two largest units, such as "3 h 20 min".
func formatSeconds(seconds float64) string {
	if seconds >= float64(math.MaxInt64/time.Second) {
		return "centuries"
	}
	d := time.Duration(math.Ceil(seconds)) * time.Second
	days, hours := d/(24*time.Hour), d/time.Hour%24
	minutes, rest := d/time.Minute%60, d/time.Second%60
	switch {
	case days > 0:
		return fmt.Sprintf("%d d %d h", days, hours)
	case hours > 0:
		return fmt.Sprintf("%d h %d min", hours, minutes)
	case minutes > 0:
		return fmt.Sprintf("%d min %d s", minutes, rest)
	}
	return fmt.Sprintf("%d s", rest)
}

// formatNames joins names with commas and "and", abbreviating a long list with a count.
func formatNames(names []string) string {
	const most = 5
	switch n := len(names); {
	case n == 0:
		return "nothing"
	case n > most+1:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), n-most)
	default:
		return phrase.JoinNames(names)
	}
}

// saturatingDiff returns a−b, clamped to the range of int64.
func saturatingDiff(a, b uint64) int64 {
	if a >= b {
		return int64(min(a-b, math.MaxInt64))
	}
	return -int64(min(b-a, math.MaxInt64))
}

// ratio returns a/b, and 0 if b is 0.
func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}

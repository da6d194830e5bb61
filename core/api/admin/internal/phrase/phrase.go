package phrase

import (
	"fmt"
	"strings"
	"unicode"

	"granary/core/layout/outage"
)

// Count formats a number with a noun that has a regular plural.
func Count(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// QuoteForShell returns a name as one argument of a command that an operator may paste into a shell.
func QuoteForShell(name string) string {
	isSpecial := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_.", r)
	}
	if !strings.ContainsFunc(name, isSpecial) {
		return name
	}
	return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
}

// JoinNames formats names as a list, such as "a, b and c".
func JoinNames(names []string) string { return outage.JoinList(names, " and ") }

// Agree returns the form of a word that agrees with a number, such as "is" or "are".
func Agree(n int64, singular, plural string) string {
	if n == 1 {
		return singular
	}
	return plural
}

// Size formats a number of bytes with a decimal unit, such as "1.5 GB".
func Size(bytes int64) string {
	if bytes < 1000 {
		return fmt.Sprintf("%d B", bytes)
	}
	size, units := float64(bytes)/1000, "KMGTPE"
	for size >= 999.95 {
		size, units = size/1000, units[1:]
	}
	return fmt.Sprintf("%.1f %cB", size, units[0])
}

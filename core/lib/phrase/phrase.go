package phrase

import (
	"fmt"
	"strings"
	"unicode"
)

// Count formats a number with a noun that has a regular plural.
func Count[N ~int | ~int64](n N, noun string) string {
	return fmt.Sprintf("%d %s", n, Agree(int64(n), noun, noun+"s"))
}

// QuoteForShell returns text as one argument of a command that an operator may paste into a POSIX shell. It adds
// quotes only if they are necessary.
func QuoteForShell(text string) string {
	isSpecial := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_./:=+,@", r)
	}
	if text != "" && !strings.ContainsFunc(text, isSpecial) {
		return text
	}
	return AlwaysQuoteForShell(text)
}

// AlwaysQuoteForShell returns text as a single-quoted word of a POSIX shell.
func AlwaysQuoteForShell(text string) string {
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// FormatEach formats each element of a list. It returns nil for an empty list.
func FormatEach[E any](list []E, format func(E) string) (texts []string) {
	for _, e := range list {
		texts = append(texts, format(e))
	}
	return texts
}

// JoinNames formats names as a list, such as "a, b and c".
func JoinNames(names []string) string { return JoinList(names, " and ") }

// JoinList joins a list with commas, except that last precedes its last element.
func JoinList(list []string, last string) string {
	if len(list) < 2 {
		return strings.Join(list, "")
	}
	return strings.Join(list[:len(list)-1], ", ") + last + list[len(list)-1]
}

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
	size, unit := ScaleSize(uint64(bytes))
	return fmt.Sprintf("%.1f %s", size, unit)
}

// ScaleSize converts bytes to the decimal unit in which they have at most three digits before the point.
func ScaleSize(bytes uint64) (size float64, unit string) {
	size, units := float64(bytes), []string{"B", "KB", "MB", "GB", "TB", "PB", "EB"}
	for size >= 999.5 {
		size, units = size/1000, units[1:]
	}
	return size, units[0]
}

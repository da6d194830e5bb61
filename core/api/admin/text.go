package admin

import (
	"fmt"
	"strings"
	"unicode"
)

// formatCount formats a number with a noun that has a regular plural.
func formatCount(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// quoteForShell returns a name as one argument of a command that an operator may paste into a shell.
func quoteForShell(name string) string {
	isSpecial := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_.", r)
	}
	if !strings.ContainsFunc(name, isSpecial) {
		return name
	}
	return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
}

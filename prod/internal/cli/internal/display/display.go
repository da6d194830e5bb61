package display

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/lib/phrase"
	"granary/prod/internal/config"
)

// Choose returns one of two texts.
func Choose(condition bool, ifTrue, ifFalse string) string {
	if condition {
		return ifTrue
	}
	return ifFalse
}

// TimestampLayout is a time format in whole seconds that flags accept.
const TimestampLayout = "2006-01-02T15:04:05Z"

// Quota formats the limits of a quota, or returns "" if it has none.
func Quota(q bucketapi.Quota) string {
	var list []string
	if q.Objects > 0 {
		list = append(list, Count(int(q.Objects), "object"))
	}
	if q.Bytes > 0 {
		list = append(list, Size(q.Bytes))
	}
	return strings.Join(list, ", ")
}

// JoinOrDash joins a list with commas, or returns a dash if it is empty.
func JoinOrDash(list []string) string { return cmp.Or(strings.Join(list, ","), "-") }

// ShellQuoteIfNeeded is phrase.QuoteForShell.
func ShellQuoteIfNeeded(s string) string { return phrase.QuoteForShell(s) }

// ShellQuote is phrase.AlwaysQuoteForShell.
func ShellQuote(s string) string { return phrase.AlwaysQuoteForShell(s) }

// Time formats a time in UTC, to the minute.
func Time(t time.Time) string { return t.UTC().Format("2006-01-02 15:04") }

// YesNo returns "yes" or "no".
func YesNo(b bool) string { return Choose(b, "yes", "no") }

// Count is phrase.Count.
func Count(n int, noun string) string { return phrase.Count(n, noun) }

// ShortID returns the first eight characters of an ID.
func ShortID(id string) string { return id[:min(len(id), 8)] }

// Size formats a rounded number of bytes with its unit.
func Size[N int64 | uint64](n N) string { return config.Size(n).FormatRounded() }

// FormatExpiry formats an expiry time. The zero time means "never".
func FormatExpiry(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return Time(t)
}

// Trash returns one line about the trash of a place, or none if the bucket has no trash.
func Trash(b bucketapi.Bucket) []string {
	if b.TrashDays == 0 {
		return nil
	}
	emptiers := append([]string{"operators"}, b.TrashEmptiers...)
	if strings.HasPrefix(b.Owner, "user/") && !slices.Contains(emptiers, b.Owner) {
		emptiers = append(emptiers, b.Owner)
	}
	return []string{fmt.Sprintf("keeps files for %d days; can be emptied by %s", b.TrashDays,
		strings.Join(emptiers, ", "))}
}

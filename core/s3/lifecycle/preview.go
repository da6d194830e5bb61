package lifecycle

import (
	"slices"
	"strings"
	"time"
)

// AddedExpirations returns a rule with only those expirations of objects and versions by which next goes beyond the
// rule with the same ID. ok is false if there are none.
func (r Rules) AddedExpirations(next Rule) (added Rule, ok bool) {
	var old Rule
	for _, o := range r {
		if o.ID == next.ID && !o.Disabled && o.Prefix == next.Prefix && slices.Equal(o.Tags, next.Tags) &&
			o.SizeMin == next.SizeMin && o.SizeMax == next.SizeMax {
			old = o
		}
	}

	added = Rule{ID: next.ID, Filter: next.Filter}
	if old.Days == 0 || next.Days < old.Days {
		added.Days = next.Days
	}
	if old.Date == 0 || next.Date < old.Date {
		added.Date = next.Date
	}
	if old.NoncurrentDays == 0 || next.NoncurrentDays < old.NoncurrentDays || next.NoncurrentKept < old.NoncurrentKept {
		added.NoncurrentDays, added.NoncurrentKept = next.NoncurrentDays, next.NoncurrentKept
	}
	return added, !next.Disabled && (added.Days > 0 || added.Date != 0 || added.NoncurrentDays > 0)
}

// Horizon returns a time at which all versions that exist now are old enough for the rule's expirations.
func (r *Rule) Horizon(now time.Time) time.Time {
	// One more day than the rounding to midnight needs allows for writers whose clocks are ahead.
	return time.Unix(max(r.Date, CalendarDay.deadlineAfter(now, max(r.Days, r.NoncurrentDays)+1).Unix()), 0).UTC()
}

// CommonPrefix returns the longest prefix of all keys that the rules can match.
func (r Rules) CommonPrefix() (prefix string) {
	for i := range r {
		if i == 0 {
			prefix = r[i].Prefix
		}
		for !strings.HasPrefix(r[i].Prefix, prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	return prefix
}

package lifecycle

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/s3/tagging"
)

// Limits of S3.
const (
	RulesMax = 1000
	IDMax    = 255 // bytes of a rule's id
	KeepMax  = 100 // noncurrent versions that a rule may keep
)

// daysMax bounds the days of a rule: 1,000 years.
const daysMax = 365_000

// ErrInvalid means that a rule contradicts itself, or breaks a limit of S3.
var ErrInvalid = errors.New("invalid lifecycle rule")

// Rules are those of a bucket. They act side by side: what one of them says goes.
type Rules []Rule

// Rule says what goes of a bucket's objects, and when. An action whose number is 0 does nothing.
type Rule struct {
	ID       string `cbor:"1,keyasint,omitempty" json:"id"`
	Disabled bool   `cbor:"2,keyasint,omitempty" json:"disabled,omitempty"`
	Filter

	// Days after it was written, an object expires.
	Days int `cbor:"10,keyasint,omitempty" json:"days,omitempty"`
	// Date is when all objects expire, also later ones: midnight UTC, in seconds since the Unix epoch.
	Date int64 `cbor:"11,keyasint,omitempty" json:"date,omitempty"`
	// Markers: delete markers go that no older version is behind.
	Markers bool `cbor:"12,keyasint,omitempty" json:"markers,omitempty"`
	// NoncurrentDays after it was replaced, a version goes, but for the newest NoncurrentKept of these.
	NoncurrentDays int `cbor:"13,keyasint,omitempty" json:"noncurrent_days,omitempty"`
	NoncurrentKept int `cbor:"14,keyasint,omitempty" json:"noncurrent_kept,omitempty"`
	// UploadDays after it began, an upload is aborted.
	UploadDays int `cbor:"15,keyasint,omitempty" json:"upload_days,omitempty"`
}

// Filter chooses objects. The zero Filter has all.
type Filter struct {
	Prefix string `cbor:"3,keyasint,omitempty" json:"prefix,omitempty"`
	// Tags are all needed.
	Tags tagging.Set `cbor:"4,keyasint,omitempty" json:"tags,omitempty"`
	// SizeMin and SizeMax are in bytes, both included; SizeMax 0: no limit.
	SizeMin int64 `cbor:"5,keyasint,omitempty" json:"size_min,omitempty"`
	SizeMax int64 `cbor:"6,keyasint,omitempty" json:"size_max,omitempty"`
	// Old says that the document had the prefix outside of a Filter, as before 2016. It returns so.
	Old bool `cbor:"7,keyasint,omitempty" json:"-"`
}

// byKey reports whether the filter looks at nothing but keys.
func (f *Filter) byKey() bool { return len(f.Tags) == 0 && f.SizeMin == 0 && f.SizeMax == 0 }

// has reports whether the filter has a version.
func (f *Filter) has(key string, v *Version) bool {
	if !strings.HasPrefix(key, f.Prefix) || v.Marker && !f.byKey() {
		return false
	}
	for _, t := range f.Tags {
		if value, ok := v.Tags.Get(t.Key); !ok || value != t.Value {
			return false
		}
	}
	return v.Size >= f.SizeMin && (f.SizeMax == 0 || v.Size <= f.SizeMax)
}

// Check checks the rules, and gives an id to those without one.
//
// Errors: ErrInvalid, with the rule.
func (r Rules) Check() error {
	if len(r) == 0 || len(r) > RulesMax {
		return fmt.Errorf("%w: %d rules: want 1 to %d", ErrInvalid, len(r), RulesMax)
	}
	seen := map[string]bool{}
	for i := range r {
		if err := r[i].check(); err != nil {
			return fmt.Errorf("%w: rule %d (%.40q): %w", ErrInvalid, i+1, r[i].ID, err)
		}
		if id := r[i].ID; id != "" && seen[id] {
			return fmt.Errorf("%w: two rules have the ID %.40q", ErrInvalid, id)
		}
		seen[r[i].ID] = true
	}
	for i, n := 0, 0; i < len(r); i++ {
		for r[i].ID == "" {
			n++
			if id := fmt.Sprintf("rule-%d", n); !seen[id] {
				r[i].ID = id
			}
		}
	}
	return nil
}

// check checks one rule.
func (r *Rule) check() error {
	for _, n := range []int{r.Days, r.NoncurrentDays, r.UploadDays} {
		if n < 0 || n > daysMax {
			return fmt.Errorf("%d days: want 1 to %d", n, daysMax)
		}
	}
	switch {
	case len(r.ID) > IDMax:
		return fmt.Errorf("the ID has %d bytes, at most %d", len(r.ID), IDMax)
	case r.Days == 0 && r.Date == 0 && !r.Markers && r.NoncurrentDays == 0 && r.UploadDays == 0:
		return errors.New("it has no action")
	case r.Date%CalendarDay.seconds() != 0:
		return errors.New("the Date must be at midnight UTC")
	case r.Days != 0 && r.Date != 0 || r.Markers && (r.Days != 0 || r.Date != 0):
		return errors.New("an Expiration has one of Days, Date and ExpiredObjectDeleteMarker")
	case r.Markers && !r.byKey():
		return errors.New("delete markers have no tags and sizes: filter them by prefix alone")
	case r.UploadDays != 0 && !r.byKey():
		return errors.New("uploads have no tags and sizes: filter them by prefix alone")
	case r.NoncurrentKept < 0 || r.NoncurrentKept > KeepMax || r.NoncurrentKept > 0 && r.NoncurrentDays == 0:
		return fmt.Errorf("NewerNoncurrentVersions %d: want 1 to %d, with NoncurrentDays", r.NoncurrentKept,
			KeepMax)
	case r.SizeMin < 0 || r.SizeMax < 0 || r.SizeMax != 0 && r.SizeMin > r.SizeMax:
		return fmt.Errorf("no object has %d to %d bytes", r.SizeMin, r.SizeMax)
	}
	return r.Tags.Check()
}

// String says in words what the rule does.
func (r Rule) String() string {
	var does []string
	add := func(set bool, format string, args ...any) {
		if set {
			does = append(does, fmt.Sprintf(format, args...))
		}
	}
	add(r.Days > 0, "objects expire after %s", days(r.Days))
	add(r.Date != 0, "objects expire from %s on", time.Unix(r.Date, 0).UTC().Format(time.DateOnly))
	add(r.Markers, "delete markers go when no older version is left")
	add(r.NoncurrentDays > 0 && r.NoncurrentKept == 0, "replaced versions go after %s",
		days(r.NoncurrentDays))
	add(r.NoncurrentKept > 0, "replaced versions go after %s, but for the newest %d", days(r.NoncurrentDays),
		r.NoncurrentKept)
	add(r.UploadDays > 0, "uploads are aborted after %s", days(r.UploadDays))
	return strings.Join(does, "; ")
}

// days is a number of days in words.
func days(n int) string {
	if n == 1 {
		return "1 day"
	}
	return fmt.Sprintf("%d days", n)
}

// String says in words what the filter has.
func (f Filter) String() string {
	var has []string
	if f.Prefix != "" {
		has = append(has, f.Prefix+"*")
	}
	for _, t := range f.Tags {
		has = append(has, t.Key+"="+t.Value)
	}
	if f.SizeMin > 0 {
		has = append(has, fmt.Sprintf("at least %d bytes", f.SizeMin))
	}
	if f.SizeMax > 0 {
		has = append(has, fmt.Sprintf("at most %d bytes", f.SizeMax))
	}
	if has == nil {
		return "everything"
	}
	return strings.Join(has, ", ")
}

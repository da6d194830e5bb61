package lifecycle

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/lib/phrase"
	"granary/core/s3/tagging"
)

// Limits on a lifecycle configuration, as in S3.
const (
	RulesMax          = 1000
	IDMax             = 255 // length of a rule's ID, in bytes
	NoncurrentKeptMax = 100 // noncurrent versions that a rule may retain
)

// daysMax is the maximum number of days in a rule: 1,000 years.
const daysMax = 365_000

// ErrInvalid means that a rule is contradictory or exceeds an S3 limit.
var ErrInvalid = errors.New("invalid lifecycle rule")

// Rules is a bucket's lifecycle configuration. The rules apply independently: a version expires if any rule
// expires it.
type Rules []Rule

// Rule is a lifecycle rule: a filter and the actions for the objects that match it. An action with
// a zero value is disabled.
type Rule struct {
	ID       string `cbor:"1,keyasint,omitempty" json:"id"`
	Disabled bool   `cbor:"2,keyasint,omitempty" json:"disabled,omitempty"`
	Filter

	// Days is the age in days at which the current version of an object expires.
	Days int `cbor:"10,keyasint,omitempty" json:"days,omitempty"`
	// Date is the time from which all matching objects expire, including objects written later. It is a
	// midnight UTC, in seconds since the Unix epoch.
	Date int64 `cbor:"11,keyasint,omitempty" json:"date,omitempty"`
	// Markers enables the removal of delete markers that have no noncurrent versions left
	// (ExpiredObjectDeleteMarker).
	Markers bool `cbor:"12,keyasint,omitempty" json:"expire_delete_markers,omitempty"`
	// NoncurrentDays is the number of days after which a noncurrent version is deleted, counted from when it
	// became noncurrent. The newest NoncurrentKept noncurrent versions are retained.
	NoncurrentDays int `cbor:"13,keyasint,omitempty" json:"noncurrent_days,omitempty"`
	NoncurrentKept int `cbor:"14,keyasint,omitempty" json:"keep_noncurrent,omitempty"`
	// UploadDays is the number of days after initiation at which an incomplete multipart upload is aborted.
	UploadDays int `cbor:"15,keyasint,omitempty" json:"abort_upload_days,omitempty"`
	// Transitions apply to current versions, and NoncurrentTransitions to noncurrent ones.
	Transitions           []Transition `cbor:"18,keyasint,omitempty" json:"transitions,omitempty"`
	NoncurrentTransitions []Transition `cbor:"19,keyasint,omitempty" json:"noncurrent_transitions,omitempty"`
	// MinimumVariesByClass is set if the default minimum object size for transitions is varies_by_storage_class,
	// which exempts the archive classes from it. It is the same in all rules of a bucket.
	MinimumVariesByClass bool `cbor:"17,keyasint,omitempty" json:"-"`

	// MarkersOff records an ExpiredObjectDeleteMarker element with the value false. It has no effect, but clients
	// such as Terraform compare the configuration that they read with the one that they wrote.
	MarkersOff bool `cbor:"16,keyasint,omitempty" json:"-"`
}

// Filter selects the objects to which a rule applies. The zero Filter matches all objects.
type Filter struct {
	Prefix string `cbor:"3,keyasint,omitempty" json:"prefix,omitempty"`
	// Tags lists tags that an object must all have.
	Tags tagging.Set `cbor:"4,keyasint,omitempty" json:"tags,omitempty"`
	// SizeMin and SizeMax are inclusive limits on the object size, in bytes. A SizeMax of 0 means no limit.
	SizeMin int64 `cbor:"5,keyasint,omitempty" json:"min_size_bytes,omitempty"`
	SizeMax int64 `cbor:"6,keyasint,omitempty" json:"max_size_bytes,omitempty"`
	// LegacyPrefix records that the rule had its Prefix outside a Filter element, as before 2016, so that it
	// is returned in the same form.
	LegacyPrefix bool `cbor:"7,keyasint,omitempty" json:"-"`
	// EmptyPrefix and And likewise record that the Filter element had an empty Prefix or an And element.
	EmptyPrefix bool `cbor:"8,keyasint,omitempty" json:"-"`
	And         bool `cbor:"9,keyasint,omitempty" json:"-"`
}

// isPrefixOnly reports whether the filter has no conditions on tags or size.
func (f *Filter) isPrefixOnly() bool { return len(f.Tags) == 0 && f.SizeMin == 0 && f.SizeMax == 0 }

// matches reports whether the filter selects a version of the object with the given key.
func (f *Filter) matches(key string, v *Version) bool {
	if !strings.HasPrefix(key, f.Prefix) {
		return false
	}
	if v.Marker && !f.isPrefixOnly() { // a delete marker has neither tags nor a size
		return false
	}
	for _, t := range f.Tags {
		if value, ok := v.Tags.Get(t.Key); !ok || value != t.Value {
			return false
		}
	}
	return v.Size >= f.SizeMin && (f.SizeMax == 0 || v.Size <= f.SizeMax)
}

// CheckAndAssignIDs validates the rules and assigns an ID to each rule that has none.
//
// Errors: ErrInvalid, naming the rule.
func (r Rules) CheckAndAssignIDs() error {
	if len(r) == 0 || len(r) > RulesMax {
		return fmt.Errorf("%w: %d rules: want 1 to %d", ErrInvalid, len(r), RulesMax)
	}
	seen := map[string]bool{}
	for i := range r {
		if err := r[i].validate(); err != nil {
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

// validate checks a single rule against the constraints of S3.
func (r *Rule) validate() error {
	for _, n := range []int{r.Days, r.NoncurrentDays, r.UploadDays} {
		if n < 0 || n > daysMax {
			return fmt.Errorf("%d days: want 1 to %d", n, daysMax)
		}
	}

	expiresObjects := r.Days != 0 || r.Date != 0
	mentionsMarkers := r.Markers || r.MarkersOff
	hasAction := expiresObjects || mentionsMarkers || r.NoncurrentDays != 0 || r.UploadDays != 0 || r.hasTransitions()
	hasTwoExpirations := (r.Days != 0 && r.Date != 0) || (r.Markers && expiresObjects)
	isKeptOutOfRange := r.NoncurrentKept < 0 || r.NoncurrentKept > NoncurrentKeptMax
	keepsWithoutDays := r.NoncurrentKept > 0 && r.NoncurrentDays == 0
	hasNegativeSize := r.SizeMin < 0 || r.SizeMax < 0
	isSizeRangeEmpty := r.SizeMax != 0 && r.SizeMin > r.SizeMax

	switch {
	case len(r.ID) > IDMax:
		return fmt.Errorf("the ID has %d bytes, at most %d", len(r.ID), IDMax)
	case !hasAction:
		return errors.New("the rule has no action")
	case r.Date%CalendarDay.seconds() != 0:
		return errors.New("the Date must be at midnight UTC")
	case hasTwoExpirations:
		return errors.New("an Expiration must have only one of Days, Date and ExpiredObjectDeleteMarker")
	case r.Markers && !r.isPrefixOnly():
		return errors.New("ExpiredObjectDeleteMarker cannot be combined with a tag or size filter: filter by " +
			"prefix only")
	case r.UploadDays != 0 && !r.isPrefixOnly():
		return errors.New("AbortIncompleteMultipartUpload cannot be combined with a tag or size filter: filter " +
			"by prefix only")
	case isKeptOutOfRange || keepsWithoutDays:
		return fmt.Errorf("NewerNoncurrentVersions %d: want 1 to %d, with NoncurrentDays", r.NoncurrentKept,
			NoncurrentKeptMax)
	case hasNegativeSize || isSizeRangeEmpty:
		return fmt.Errorf("the size range of %d to %d bytes is invalid", r.SizeMin, r.SizeMax)
	}
	return errors.Join(validateTransitions(r.Transitions, false), validateTransitions(r.NoncurrentTransitions, true),
		r.Tags.Check())
}

// String describes the rule's actions in English.
func (r Rule) String() string {
	var actions []string
	add := func(set bool, format string, args ...any) {
		if set {
			actions = append(actions, fmt.Sprintf(format, args...))
		}
	}

	for _, t := range r.Transitions {
		actions = append(actions, "objects "+t.String())
	}
	for _, t := range r.NoncurrentTransitions {
		actions = append(actions, "noncurrent versions "+t.String())
	}

	add(r.Days > 0, "objects expire after %s", phrase.Count(r.Days, "day"))
	add(r.Date != 0, "objects expire from %s on", time.Unix(r.Date, 0).UTC().Format(time.DateOnly))
	add(r.Markers, "expired delete markers are removed")
	add(r.NoncurrentDays > 0 && r.NoncurrentKept == 0, "noncurrent versions expire after %s",
		phrase.Count(r.NoncurrentDays, "day"))
	add(r.NoncurrentKept > 0, "noncurrent versions expire after %s, except the newest %d",
		phrase.Count(r.NoncurrentDays, "day"), r.NoncurrentKept)
	add(r.UploadDays > 0, "uploads are aborted after %s", phrase.Count(r.UploadDays, "day"))
	return strings.Join(actions, "; ")
}

// String describes the filter's conditions in English.
func (f Filter) String() string {
	var parts []string
	if f.Prefix != "" {
		parts = append(parts, f.Prefix+"*")
	}
	for _, t := range f.Tags {
		parts = append(parts, t.Key+"="+t.Value)
	}
	if f.SizeMin > 0 {
		parts = append(parts, fmt.Sprintf("at least %d bytes", f.SizeMin))
	}
	if f.SizeMax > 0 {
		parts = append(parts, fmt.Sprintf("at most %d bytes", f.SizeMax))
	}
	if parts == nil {
		return "everything"
	}
	return strings.Join(parts, ", ")
}

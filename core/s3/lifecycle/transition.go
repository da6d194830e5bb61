package lifecycle

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/lib/phrase"
)

// ClassStandard is the storage class of an object for which none was specified.
const ClassStandard = "STANDARD"

// storageClasses lists the S3 storage classes from warmest to coldest. A transition only moves an object towards
// the end of the list.
//
// Source: "Transitioning objects using Amazon S3 Lifecycle" in the S3 user guide.
var storageClasses = []string{ClassStandard, "REDUCED_REDUNDANCY", "STANDARD_IA", "INTELLIGENT_TIERING",
	"ONEZONE_IA", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE"}

// transitionClasses lists the classes that a transition can have as its target.
var transitionClasses = storageClasses[2:]

// StorageClasses returns the names of all storage classes, from warmest to coldest.
func StorageClasses() []string { return slices.Clone(storageClasses) }

// ColderClass returns the colder of two storage classes. An unknown name is warmer than any class.
func ColderClass(a, b string) string {
	if slices.Index(storageClasses, b) > slices.Index(storageClasses, a) {
		return b
	}
	return a
}

// transitionSizeMin is the default size in bytes below which objects are not transitioned.
const transitionSizeMin = 128 << 10

// Transition moves versions to a colder storage class.
type Transition struct {
	// Class is the target storage class.
	Class string `cbor:"1,keyasint" json:"class"`
	// Days is the age of a current version, or the time since a version became noncurrent, at which the transition
	// is due. With 0 days and no Date it is due at once.
	Days int `cbor:"2,keyasint,omitempty" json:"days,omitempty"`
	// Date replaces Days for current versions. It is a midnight UTC, in seconds since the Unix epoch.
	Date int64 `cbor:"3,keyasint,omitempty" json:"date,omitempty"`
	// Kept is the number of the newest noncurrent versions that are not transitioned.
	Kept int `cbor:"4,keyasint,omitempty" json:"keep,omitempty"`
}

// HasTransitions reports whether any rule has a transition.
func (r Rules) HasTransitions() bool {
	return slices.ContainsFunc(r, func(rule Rule) bool { return rule.hasTransitions() })
}

func (r *Rule) hasTransitions() bool { return len(r.Transitions)+len(r.NoncurrentTransitions) > 0 }

// TargetClass returns the coldest storage class to which a transition is due for the version that was added last,
// or "" if there is none. It does not consider the version's present class.
func (e *Evaluator) TargetClass() (class string) {
	for i := range e.rules {
		rule := &e.rules[i]
		transitions, since := rule.Transitions, e.last.Modified
		if e.count > 1 {
			transitions, since = rule.NoncurrentTransitions, e.lastReplaced
		}
		if rule.Disabled || len(transitions) == 0 || e.last.Marker || !rule.matches(e.key, &e.last) {
			continue
		}
		for _, t := range transitions {
			newer := max(0, e.count-2) // noncurrent versions
			if newer >= t.Kept && t.isDue(e.day, e.now, since) && !rule.isTooSmall(e.last.Size, t.Class) {
				class = ColderClass(class, t.Class)
			}
		}
	}
	return class
}

// isDue reports whether the transition is due for a version whose age is counted from since. S3 delays a
// transition after 0 days until midnight; here it is due at once, so that a bucket can be converted on demand.
func (t Transition) isDue(day DayLength, now, since time.Time) bool {
	if t.Date != 0 {
		return now.Unix() >= t.Date
	}
	return t.Days == 0 || !now.Before(day.deadlineAfter(since, t.Days))
}

// isTooSmall reports whether the default minimum size excludes an object from a transition to class. A size filter
// overrides that minimum.
func (r *Rule) isTooSmall(size int64, class string) bool {
	return size < transitionSizeMin && r.SizeMin == 0 && r.SizeMax == 0 &&
		!(r.MinimumVariesByClass && IsArchiveClass(class))
}

// IsArchiveClass reports whether S3 clients expect to restore an object of the storage class before they read it.
func IsArchiveClass(class string) bool { return class == "GLACIER" || class == "DEEP_ARCHIVE" }

// validateTransitions checks the transitions of a rule for current or for noncurrent versions.
func validateTransitions(all []Transition, noncurrent bool) error {
	for i, t := range all {
		switch {
		case !slices.Contains(transitionClasses, t.Class):
			return fmt.Errorf("transition to the storage class %.40q: want one of %s", t.Class,
				strings.Join(transitionClasses, ", "))
		case slices.ContainsFunc(all[:i], func(earlier Transition) bool { return earlier.Class == t.Class }):
			return fmt.Errorf("two transitions have the storage class %s", t.Class)
		case t.Days < 0 || t.Days > daysMax:
			return fmt.Errorf("transition after %d days: want 0 to %d", t.Days, daysMax)
		case t.Date < 0 || t.Date%CalendarDay.seconds() != 0:
			return errors.New("the Date of a transition must be at midnight UTC")
		case t.Date != 0 && (t.Days != 0 || noncurrent):
			return errors.New("a transition cannot have a Date together with days, or for noncurrent versions")
		case t.Kept < 0 || t.Kept > NoncurrentKeptMax || (t.Kept > 0 && !noncurrent):
			return fmt.Errorf("NewerNoncurrentVersions %d: want 1 to %d, for noncurrent versions only", t.Kept,
				NoncurrentKeptMax)
		}
	}
	return nil
}

// String describes the transition in English, as in "move to GLACIER after 30 days".
func (t Transition) String() string {
	text := "move to " + t.Class
	switch {
	case t.Date != 0:
		text += " from " + time.Unix(t.Date, 0).UTC().Format(time.DateOnly) + " on"
	case t.Days > 0:
		text += " after " + phrase.Count(t.Days, "day")
	default:
		text += " at once"
	}
	if t.Kept > 0 {
		text += fmt.Sprintf(", except the newest %d", t.Kept)
	}
	return text
}

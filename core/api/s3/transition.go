package s3

import (
	"strconv"
	"strings"
	"time"

	"granary/core/s3/lifecycle"
)

// transitionElement is a Transition element of a lifecycle rule.
type transitionElement struct {
	Days  *string `xml:"Days"`
	Date  *string `xml:"Date"`
	Class string  `xml:"StorageClass"`
}

// noncurrentTransitionElement is a NoncurrentVersionTransition element of a lifecycle rule.
type noncurrentTransitionElement struct {
	Days  *string `xml:"NoncurrentDays"`
	Kept  *string `xml:"NewerNoncurrentVersions"`
	Class string  `xml:"StorageClass"`
}

// applyTransitionsTo sets the transitions of a rule.
func (x *lifecycleRule) applyTransitionsTo(r *lifecycle.Rule) (err error) {
	for _, e := range x.Transitions {
		if (e.Days == nil) == (e.Date == nil) || e.Class == "" {
			return errInvalidConfig("A Transition needs a StorageClass, and exactly one of Days and Date.")
		}
		t := lifecycle.Transition{Class: e.Class}
		if t.Date, err = parseDateElement(e.Date); err != nil {
			return err
		}
		if t.Days, err = parseTransitionDays("Days", e.Days); err != nil {
			return err
		}
		r.Transitions = append(r.Transitions, t)
	}
	for _, e := range x.NoncurrentTransitions {
		if e.Days == nil || e.Class == "" {
			return errInvalidConfig("A NoncurrentVersionTransition needs NoncurrentDays and a StorageClass.")
		}
		t := lifecycle.Transition{Class: e.Class}
		if t.Days, err = parseTransitionDays("NoncurrentDays", e.Days); err != nil {
			return err
		}
		if t.Kept, err = parsePositiveInt("NewerNoncurrentVersions", e.Kept); err != nil {
			return err
		}
		r.NoncurrentTransitions = append(r.NoncurrentTransitions, t)
	}
	return nil
}

// parseTransitionDays is like parsePositiveInt, but also accepts 0.
func parseTransitionDays(element string, text *string) (int, error) {
	if text == nil {
		return 0, nil
	}
	n, err := strconv.Atoi(strings.TrimSpace(*text))
	if err != nil || n < 0 {
		return 0, invalidArgument(element, sanitizeForMessage(*text), "'"+element+"' must be 0 or a positive integer.")
	}
	return n, nil
}

// writeTransitions appends the transitions of a lifecycle rule.
func (d *xmlWriter) writeTransitions(r *lifecycle.Rule) {
	for _, t := range r.Transitions {
		d.open("Transition")
		if t.Date != 0 {
			d.writeTime("Date", time.Unix(t.Date, 0).UTC())
		} else {
			d.writeInt("Days", int64(t.Days))
		}
		d.writeText("StorageClass", t.Class)
		d.close("Transition")
	}
	for _, t := range r.NoncurrentTransitions {
		d.open("NoncurrentVersionTransition")
		d.writeInt("NoncurrentDays", int64(t.Days))
		if t.Kept > 0 {
			d.writeInt("NewerNoncurrentVersions", int64(t.Kept))
		}
		d.writeText("StorageClass", t.Class)
		d.close("NoncurrentVersionTransition")
	}
}

package buckets

import (
	"strconv"
	"strings"
	"time"

	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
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
func (e *lifecycleRuleElement) applyTransitionsTo(r *lifecycle.Rule) (err error) {
	for _, element := range e.Transitions {
		if (element.Days == nil) == (element.Date == nil) || element.Class == "" {
			return s3xml.ErrInvalidConfig("A Transition needs a StorageClass, and exactly one of Days and Date.")
		}
		t := lifecycle.Transition{Class: element.Class}
		if t.Date, err = parseDateElement(element.Date); err != nil {
			return err
		}
		if t.Days, err = parseTransitionDays("Days", element.Days); err != nil {
			return err
		}
		r.Transitions = append(r.Transitions, t)
	}

	for _, element := range e.NoncurrentTransitions {
		if element.Days == nil || element.Class == "" {
			return s3xml.ErrInvalidConfig("A NoncurrentVersionTransition needs NoncurrentDays and a StorageClass.")
		}
		t := lifecycle.Transition{Class: element.Class}
		if t.Days, err = parseTransitionDays("NoncurrentDays", element.Days); err != nil {
			return err
		}
		if t.Kept, err = parsePositiveInt("NewerNoncurrentVersions", element.Kept); err != nil {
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
		return 0, s3err.InvalidArgument(element, s3err.Sanitize(*text),
			"'"+element+"' must be 0 or a positive integer.")
	}
	return n, nil
}

// writeTransitions appends the transitions of a lifecycle rule.
func writeTransitions(d *s3xml.Writer, r *lifecycle.Rule) {
	for _, t := range r.Transitions {
		d.Open("Transition")
		if t.Date != 0 {
			d.WriteTime("Date", time.Unix(t.Date, 0).UTC())
		} else {
			d.WriteInt("Days", int64(t.Days))
		}
		d.WriteText("StorageClass", t.Class)
		d.Close("Transition")
	}

	for _, t := range r.NoncurrentTransitions {
		d.Open("NoncurrentVersionTransition")
		d.WriteInt("NoncurrentDays", int64(t.Days))
		if t.Kept > 0 {
			d.WriteInt("NewerNoncurrentVersions", int64(t.Kept))
		}
		d.WriteText("StorageClass", t.Class)
		d.Close("NoncurrentVersionTransition")
	}
}

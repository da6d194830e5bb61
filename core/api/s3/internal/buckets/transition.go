package buckets

import (
	"time"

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
		if t.Days, err = parseIntElement("Days", element.Days, 0); err != nil {
			return err
		}
		r.Transitions = append(r.Transitions, t)
	}

	for _, element := range e.NoncurrentTransitions {
		if element.Days == nil || element.Class == "" {
			return s3xml.ErrInvalidConfig("A NoncurrentVersionTransition needs NoncurrentDays and a StorageClass.")
		}
		t := lifecycle.Transition{Class: element.Class}
		if t.Days, err = parseIntElement("NoncurrentDays", element.Days, 0); err != nil {
			return err
		}
		if t.Kept, err = parseIntElement("NewerNoncurrentVersions", element.Kept, 1); err != nil {
			return err
		}
		r.NoncurrentTransitions = append(r.NoncurrentTransitions, t)
	}
	return nil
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

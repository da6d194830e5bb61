package buckets

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/lifecycle"
	"granary/core/s3/tagging"
	"granary/core/store/object"
)

// lifecycleBodyMax limits the body of PutBucketLifecycleConfiguration, in bytes. Every node stores the rules, and
// every request reads them.
const lifecycleBodyMax = 1 << 20

// setTransitionMinimumHeader reports the operation.HeaderTransitionMinimum with which the rules were written. rules
// must not be empty.
func setTransitionMinimumHeader(w *response.Writer, rules lifecycle.Rules) {
	value := operation.Minimum128K
	if rules[0].MinimumVariesByClass {
		value = operation.MinimumVariesByClass
	}
	w.SetHeader(operation.HeaderTransitionMinimum, value)
}

// getLifecycle handles the S3 GetBucketLifecycleConfiguration operation.
func getLifecycle(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if len(a.Bucket.Lifecycle) == 0 {
		return s3err.New("NoSuchLifecycleConfiguration", "").AddDetail("BucketName", r.BucketName)
	}
	setTransitionMinimumHeader(w, a.Bucket.Lifecycle)
	return w.SendXMLResult("LifecycleConfiguration", func(d *s3xml.Writer) { writeLifecycle(d, a.Bucket.Lifecycle) })
}

// putLifecycle handles the S3 PutBucketLifecycleConfiguration operation.
func (h *Handlers) putLifecycle(w *response.Writer, r *request.Request, a *access.Authorization) error {
	rules, err := readConfiguration(a, lifecycleBodyMax, parseLifecycle)
	if err != nil {
		return err
	}

	variesByClass := r.Headers.Get(operation.HeaderTransitionMinimum) == operation.MinimumVariesByClass
	for i := range rules {
		rules[i].MinimumVariesByClass = variesByClass
	}
	if err := h.Buckets.SetLifecycle(r.Context, a.Bucket, rules); err != nil {
		return err
	}
	setTransitionMinimumHeader(w, rules)
	return nil
}

// lifecycleFilterElement is the Filter element of a lifecycle rule, or the And element inside it.
type lifecycleFilterElement struct {
	Prefix  *string            `xml:"Prefix"`
	Tag     []s3xml.TagElement `xml:"Tag"`
	Greater *string            `xml:"ObjectSizeGreaterThan"`
	Less    *string            `xml:"ObjectSizeLessThan"`
}

// lifecycleExpirationElement is the Expiration element of a lifecycle rule.
type lifecycleExpirationElement struct {
	Days   *string `xml:"Days"`
	Date   *string `xml:"Date"`
	Marker *bool   `xml:"ExpiredObjectDeleteMarker"`
}

// lifecycleRuleElement is a Rule element of a lifecycle configuration.
type lifecycleRuleElement struct {
	ID     string  `xml:"ID"`
	Status string  `xml:"Status"`
	Prefix *string `xml:"Prefix"`
	Filter *struct {
		lifecycleFilterElement
		And *lifecycleFilterElement `xml:"And"`
	} `xml:"Filter"`
	Expiration *lifecycleExpirationElement `xml:"Expiration"`
	Noncurrent *struct {
		Days *string `xml:"NoncurrentDays"`
		Kept *string `xml:"NewerNoncurrentVersions"`
	} `xml:"NoncurrentVersionExpiration"`
	Abort *struct {
		Days *string `xml:"DaysAfterInitiation"`
	} `xml:"AbortIncompleteMultipartUpload"`
	Transitions           []transitionElement           `xml:"Transition"`
	NoncurrentTransitions []noncurrentTransitionElement `xml:"NoncurrentVersionTransition"`
}

// parseLifecycle parses and validates the body of a PutBucketLifecycleConfiguration request.
func parseLifecycle(b []byte) (lifecycle.Rules, error) {
	var x struct {
		Rule []lifecycleRuleElement `xml:"Rule"`
	}
	if err := s3xml.UnmarshalConfig(b, "LifecycleConfiguration", &x); err != nil {
		return nil, err
	}
	if len(x.Rule) == 0 {
		return nil, s3xml.ErrInvalidConfig("A LifecycleConfiguration needs at least one Rule.")
	}

	rules := make(lifecycle.Rules, 0, len(x.Rule))
	for i := range x.Rule {
		rule, err := x.Rule[i].toRule()
		if err != nil {
			return nil, err
		}
		rules = append(rules, rule)
	}
	return rules, rules.CheckAndAssignIDs()
}

// toRule converts the XML element to a rule.
func (e *lifecycleRuleElement) toRule() (r lifecycle.Rule, err error) {
	r.ID, r.Disabled = e.ID, e.Status == "Disabled"
	switch {
	case !r.Disabled && e.Status != "Enabled":
		return r, s3xml.ErrInvalidConfig("The Status of a rule must be Enabled or Disabled.")
	case e.Noncurrent != nil && e.Noncurrent.Days == nil:
		return r, s3xml.ErrInvalidConfig("A NoncurrentVersionExpiration needs NoncurrentDays.")
	case e.Abort != nil && e.Abort.Days == nil:
		return r, s3xml.ErrInvalidConfig("An AbortIncompleteMultipartUpload needs DaysAfterInitiation.")
	case e.Expiration == nil && e.Noncurrent == nil && e.Abort == nil &&
		len(e.Transitions)+len(e.NoncurrentTransitions) == 0:
		return r, s3err.New("InvalidRequest", "A rule needs at least one action.")
	}

	r.Filter, err = e.toFilter()
	if err == nil && e.Expiration != nil {
		err = e.Expiration.applyTo(&r)
	}
	if err == nil && e.Noncurrent != nil {
		if r.NoncurrentDays, err = parseIntElement("NoncurrentDays", e.Noncurrent.Days, 1); err == nil {
			r.NoncurrentKept, err = parseIntElement("NewerNoncurrentVersions", e.Noncurrent.Kept, 1)
		}
	}
	if err == nil && e.Abort != nil {
		r.UploadDays, err = parseIntElement("DaysAfterInitiation", e.Abort.Days, 1)
	}
	if err == nil {
		err = e.applyTransitionsTo(&r)
	}
	return r, err
}

// toFilter returns the filter of a rule, in any of its three forms.
func (e *lifecycleRuleElement) toFilter() (f lifecycle.Filter, err error) {
	switch {
	case (e.Filter == nil) == (e.Prefix == nil):
		return f, s3xml.ErrInvalidConfig("A rule needs either a Filter, which may be empty, or a Prefix.")
	case e.Prefix != nil:
		return lifecycle.Filter{Prefix: *e.Prefix, LegacyPrefix: true}, nil
	case e.Filter.countCriteria()+countTrue(e.Filter.And != nil) > 1:
		return f, s3xml.ErrInvalidConfig("A Filter can contain only one element: put several criteria inside And.")
	case e.Filter.And != nil:
		f, err = e.Filter.And.toFilter()
		f.And = true
		return f, err
	}
	return e.Filter.toFilter()
}

// applyTo sets the expiration actions of a rule.
func (e *lifecycleExpirationElement) applyTo(r *lifecycle.Rule) (err error) {
	if e.Marker != nil {
		r.Markers, r.MarkersOff = *e.Marker, !*e.Marker
	}
	if countTrue(e.Days != nil, e.Date != nil, r.Markers) > 1 || *e == (lifecycleExpirationElement{}) {
		return s3xml.ErrInvalidConfig("An Expiration needs exactly one of Days, Date and ExpiredObjectDeleteMarker.")
	}
	if r.Date, err = parseDateElement(e.Date); err != nil {
		return err
	}
	r.Days, err = parseIntElement("Days", e.Days, 1)
	return err
}

// parseDateElement parses an optional Date element into seconds since the Unix epoch. It returns 0 if the element
// is absent.
func parseDateElement(text *string) (int64, error) {
	if text == nil {
		return 0, nil
	}
	at, err := parseLifecycleDate(strings.TrimSpace(*text))
	if err != nil || at.Unix() <= 0 {
		return 0, s3err.InvalidArgument("Date", s3err.Sanitize(*text),
			"The date must have the form 2027-01-31T00:00:00Z, and be later than 1970-01-01.")
	}
	return at.Unix(), nil
}

// parseIntElement parses the text of an optional element, whose least value is 0 or 1. It returns 0 if the element is
// absent.
func parseIntElement(element string, text *string, least int) (int, error) {
	if text == nil {
		return 0, nil
	}
	n, err := strconv.Atoi(strings.TrimSpace(*text))
	if err != nil || n < least {
		want := [...]string{"0 or a positive integer", "a positive integer"}[least]
		return 0, s3err.InvalidArgument(element, s3err.Sanitize(*text), "'"+element+"' must be "+want+".")
	}
	return n, nil
}

// countTrue returns the number of conditions that hold.
func countTrue(conditions ...bool) (n int) {
	for _, holds := range conditions {
		if holds {
			n++
		}
	}
	return n
}

// countCriteria returns the number of child elements, not counting And.
func (e *lifecycleFilterElement) countCriteria() int {
	return len(e.Tag) + countTrue(e.Prefix != nil, e.Greater != nil, e.Less != nil)
}

// parseLifecycleDate parses an ISO 8601 date, with or without a time.
func parseLifecycleDate(text string) (time.Time, error) {
	if at, err := time.Parse(time.DateOnly, text); err == nil {
		return at, nil
	}
	return time.Parse(time.RFC3339, text)
}

// toFilter converts the XML element to a lifecycle filter.
func (e *lifecycleFilterElement) toFilter() (f lifecycle.Filter, err error) {
	if e.Prefix != nil {
		f.Prefix, f.EmptyPrefix = *e.Prefix, *e.Prefix == ""
	}
	if f.Tags, err = s3xml.ToTagSet(e.Tag); err != nil {
		return f, err
	}
	for i, t := range f.Tags {
		if slices.ContainsFunc(f.Tags[:i], func(earlier tagging.Tag) bool { return earlier.Key == t.Key }) {
			return f, s3err.New("InvalidRequest", "A Filter cannot contain two tags with the same key.")
		}
	}

	for _, n := range []struct {
		name string
		text *string
		more int64 // offset from the exclusive limit to the inclusive one
		into *int64
	}{{"ObjectSizeGreaterThan", e.Greater, 1, &f.SizeMin}, {"ObjectSizeLessThan", e.Less, -1, &f.SizeMax}} {
		if n.text == nil {
			continue
		}
		size, err := strconv.ParseInt(strings.TrimSpace(*n.text), 10, 64)
		if err != nil || size < 0 || size > object.ObjectMax || size+n.more <= 0 {
			return f, s3err.InvalidArgument(n.name, s3err.Sanitize(*n.text), "The value must be a number of bytes.")
		}
		*n.into = size + n.more
	}
	return f, nil
}

// writeLifecycle appends the content of the response document of GetBucketLifecycleConfiguration.
func writeLifecycle(d *s3xml.Writer, rules lifecycle.Rules) {
	for i := range rules {
		r := &rules[i]
		d.Open("Rule")
		d.WriteText("ID", r.ID)
		if r.LegacyPrefix {
			d.WriteText("Prefix", r.Prefix)
		} else {
			writeLifecycleFilter(d, &r.Filter)
		}
		if r.Disabled {
			d.WriteText("Status", "Disabled")
		} else {
			d.WriteText("Status", "Enabled")
		}

		writeTransitions(d, r)
		writeLifecycleActions(d, r)
		d.Close("Rule")
	}
}

// writeLifecycleFilter appends a Filter element in the form in which it was written.
func writeLifecycleFilter(d *s3xml.Writer, f *lifecycle.Filter) {
	d.Open("Filter")
	hasPrefix := f.Prefix != "" || f.EmptyPrefix
	and := f.And || len(f.Tags)+countTrue(hasPrefix, f.SizeMin > 0, f.SizeMax > 0) > 1
	if and {
		d.Open("And")
	}

	if hasPrefix {
		d.WriteText("Prefix", f.Prefix)
	}
	for _, t := range f.Tags {
		d.WriteTag(t)
	}
	if f.SizeMin > 0 {
		d.WriteInt("ObjectSizeGreaterThan", f.SizeMin-1)
	}
	if f.SizeMax > 0 {
		d.WriteInt("ObjectSizeLessThan", f.SizeMax+1)
	}

	if and {
		d.Close("And")
	}
	d.Close("Filter")
}

// writeLifecycleActions appends the expiration and abort actions of a lifecycle rule.
func writeLifecycleActions(d *s3xml.Writer, r *lifecycle.Rule) {
	if r.Days > 0 || r.Date != 0 || r.Markers || r.MarkersOff {
		d.Open("Expiration")
		if r.Days > 0 {
			d.WriteInt("Days", int64(r.Days))
		}
		if r.Date != 0 {
			d.WriteTime("Date", time.Unix(r.Date, 0).UTC())
		}
		if r.Markers || r.MarkersOff {
			d.WriteBool("ExpiredObjectDeleteMarker", r.Markers)
		}
		d.Close("Expiration")
	}

	if r.NoncurrentDays > 0 {
		d.Open("NoncurrentVersionExpiration")
		d.WriteInt("NoncurrentDays", int64(r.NoncurrentDays))
		if r.NoncurrentKept > 0 {
			d.WriteInt("NewerNoncurrentVersions", int64(r.NoncurrentKept))
		}
		d.Close("NoncurrentVersionExpiration")
	}

	if r.UploadDays > 0 {
		d.WriteNestedText("AbortIncompleteMultipartUpload", "DaysAfterInitiation", strconv.Itoa(r.UploadDays))
	}
}

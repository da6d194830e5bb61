package s3

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/s3/lifecycle"
	"granary/core/s3/tagging"
	"granary/core/store/object"
)

// setExpirationHeader sets x-amz-expiration if a lifecycle rule will expire the object.
func (c *request) setExpirationHeader(info *object.Info) {
	if len(c.bucket.Lifecycle) == 0 || c.version != "" { // the header applies only to the current version
		return
	}
	at, rule, ok := c.bucket.Lifecycle.ExpirationTime(c.h.lifecycleDay, string(info.Key),
		lifecycle.Version{Size: info.Size, Tags: tagsOf(info), Modified: info.Modified()})
	if ok {
		c.setHeader("X-Amz-Expiration", `expiry-date="`+formatHTTPTime(at)+`", rule-id="`+url.QueryEscape(rule)+`"`)
	}
}

// headerTransitionMinimum selects the size below which S3 does not transition objects, and has one of the two
// values below.
const (
	headerTransitionMinimum = "X-Amz-Transition-Default-Minimum-Object-Size"
	minimum128K             = "all_storage_classes_128K"
	minimumVariesByClass    = "varies_by_storage_class"
)

// setTransitionMinimumHeader reports the headerTransitionMinimum with which the rules were written. rules
// must not be empty.
func (c *request) setTransitionMinimumHeader(rules lifecycle.Rules) {
	value := minimum128K
	if rules[0].MinimumVariesByClass {
		value = minimumVariesByClass
	}
	c.setHeader(headerTransitionMinimum, value)
}

// getLifecycle handles the S3 GetBucketLifecycleConfiguration operation.
func (c *request) getLifecycle() error {
	if len(c.bucket.Lifecycle) == 0 {
		return newError("NoSuchLifecycleConfiguration", "").addDetail("BucketName", c.bucketName)
	}
	c.setTransitionMinimumHeader(c.bucket.Lifecycle)
	return c.sendXMLResult(func(d *xmlWriter) { d.writeLifecycle(c.bucket.Lifecycle) })
}

// putLifecycle handles the S3 PutBucketLifecycleConfiguration operation.
func (c *request) putLifecycle() error {
	b, err := c.readBufferedBody(lifecycleBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	rules, err := parseLifecycle(b)
	if err != nil {
		return err
	}
	for i := range rules {
		rules[i].MinimumVariesByClass = c.headers.Get(headerTransitionMinimum) == minimumVariesByClass
	}
	if err := c.h.buckets.SetLifecycle(c.ctx, c.bucket, rules); err != nil {
		return err
	}
	c.setTransitionMinimumHeader(rules)
	return c.sendEmpty(http.StatusOK)
}

// deleteLifecycle handles the S3 DeleteBucketLifecycle operation.
func (c *request) deleteLifecycle() error {
	if err := c.h.buckets.SetLifecycle(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}

// lifecycleFilter is the Filter element of a lifecycle rule, or the And element inside it.
type lifecycleFilter struct {
	Prefix  *string      `xml:"Prefix"`
	Tag     []tagElement `xml:"Tag"`
	Greater *string      `xml:"ObjectSizeGreaterThan"`
	Less    *string      `xml:"ObjectSizeLessThan"`
}

// lifecycleExpiration is the Expiration element of a lifecycle rule.
type lifecycleExpiration struct {
	Days   *string `xml:"Days"`
	Date   *string `xml:"Date"`
	Marker *bool   `xml:"ExpiredObjectDeleteMarker"`
}

// lifecycleRule is a Rule element of a lifecycle configuration.
type lifecycleRule struct {
	ID     string  `xml:"ID"`
	Status string  `xml:"Status"`
	Prefix *string `xml:"Prefix"`
	Filter *struct {
		lifecycleFilter
		And *lifecycleFilter `xml:"And"`
	} `xml:"Filter"`
	Expiration *lifecycleExpiration `xml:"Expiration"`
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
		Rule []lifecycleRule `xml:"Rule"`
	}
	if err := unmarshalConfig(b, "LifecycleConfiguration", &x); err != nil {
		return nil, err
	}
	if len(x.Rule) == 0 {
		return nil, errInvalidConfig("A LifecycleConfiguration needs at least one Rule.")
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
func (x *lifecycleRule) toRule() (r lifecycle.Rule, err error) {
	r.ID, r.Disabled = x.ID, x.Status == "Disabled"
	switch {
	case !r.Disabled && x.Status != "Enabled":
		return r, errInvalidConfig("The Status of a rule must be Enabled or Disabled.")
	case x.Noncurrent != nil && x.Noncurrent.Days == nil:
		return r, errInvalidConfig("A NoncurrentVersionExpiration needs NoncurrentDays.")
	case x.Abort != nil && x.Abort.Days == nil:
		return r, errInvalidConfig("An AbortIncompleteMultipartUpload needs DaysAfterInitiation.")
	case x.Expiration == nil && x.Noncurrent == nil && x.Abort == nil &&
		len(x.Transitions)+len(x.NoncurrentTransitions) == 0:
		return r, newError("InvalidRequest", "A rule needs at least one action.")
	}
	r.Filter, err = x.toFilter()
	if err == nil && x.Expiration != nil {
		err = x.Expiration.applyTo(&r)
	}
	if err == nil && x.Noncurrent != nil {
		if r.NoncurrentDays, err = parsePositiveInt("NoncurrentDays", x.Noncurrent.Days); err == nil {
			r.NoncurrentKept, err = parsePositiveInt("NewerNoncurrentVersions", x.Noncurrent.Kept)
		}
	}
	if err == nil && x.Abort != nil {
		r.UploadDays, err = parsePositiveInt("DaysAfterInitiation", x.Abort.Days)
	}
	if err == nil {
		err = x.applyTransitionsTo(&r)
	}
	return r, err
}

// toFilter returns the filter of a rule, in any of its three forms.
func (x *lifecycleRule) toFilter() (f lifecycle.Filter, err error) {
	switch {
	case (x.Filter == nil) == (x.Prefix == nil):
		return f, errInvalidConfig("A rule needs either a Filter, which may be empty, or a Prefix.")
	case x.Prefix != nil:
		return lifecycle.Filter{Prefix: *x.Prefix, LegacyPrefix: true}, nil
	case x.Filter.countCriteria()+countTrue(x.Filter.And != nil) > 1:
		return f, errInvalidConfig("A Filter can contain only one element: put several criteria inside And.")
	case x.Filter.And != nil:
		f, err = x.Filter.And.toFilter()
		f.And = true
		return f, err
	}
	return x.Filter.toFilter()
}

// applyTo sets the expiration actions of a rule.
func (x *lifecycleExpiration) applyTo(r *lifecycle.Rule) (err error) {
	if x.Marker != nil {
		r.Markers, r.MarkersOff = *x.Marker, !*x.Marker
	}
	if countTrue(x.Days != nil, x.Date != nil, r.Markers) > 1 || *x == (lifecycleExpiration{}) {
		return errInvalidConfig("An Expiration needs exactly one of Days, Date and ExpiredObjectDeleteMarker.")
	}
	if r.Date, err = parseDateElement(x.Date); err != nil {
		return err
	}
	r.Days, err = parsePositiveInt("Days", x.Days)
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
		return 0, invalidArgument("Date", sanitizeForMessage(*text),
			"The date must have the form 2027-01-31T00:00:00Z, and be later than 1970-01-01.")
	}
	return at.Unix(), nil
}

// parsePositiveInt parses the text of an optional element. It returns 0 if the element is absent.
func parsePositiveInt(element string, text *string) (int, error) {
	if text == nil {
		return 0, nil
	}
	n, err := strconv.Atoi(strings.TrimSpace(*text))
	if err != nil || n <= 0 {
		return 0, invalidArgument(element, sanitizeForMessage(*text), "'"+element+"' must be a positive integer.")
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
func (x *lifecycleFilter) countCriteria() int {
	return len(x.Tag) + countTrue(x.Prefix != nil, x.Greater != nil, x.Less != nil)
}

// parseLifecycleDate parses an ISO 8601 date, with or without a time.
func parseLifecycleDate(text string) (time.Time, error) {
	if at, err := time.Parse(time.DateOnly, text); err == nil {
		return at, nil
	}
	return time.Parse(time.RFC3339, text)
}

// toFilter converts the XML element to a lifecycle filter.
func (x *lifecycleFilter) toFilter() (f lifecycle.Filter, err error) {
	if x.Prefix != nil {
		f.Prefix, f.EmptyPrefix = *x.Prefix, *x.Prefix == ""
	}
	if f.Tags, err = toTagSet(x.Tag); err != nil {
		return f, err
	}
	for i, t := range f.Tags {
		if slices.ContainsFunc(f.Tags[:i], func(earlier tagging.Tag) bool { return earlier.Key == t.Key }) {
			return f, newError("InvalidRequest", "A Filter cannot contain two tags with the same key.")
		}
	}
	for _, n := range []struct {
		name string
		text *string
		more int64 // offset from the exclusive limit to the inclusive one
		into *int64
	}{{"ObjectSizeGreaterThan", x.Greater, 1, &f.SizeMin}, {"ObjectSizeLessThan", x.Less, -1, &f.SizeMax}} {
		if n.text == nil {
			continue
		}
		size, err := strconv.ParseInt(strings.TrimSpace(*n.text), 10, 64)
		if err != nil || size < 0 || size > object.ObjectMax || size+n.more <= 0 {
			return f, invalidArgument(n.name, sanitizeForMessage(*n.text), "The value must be a number of bytes.")
		}
		*n.into = size + n.more
	}
	return f, nil
}

// writeLifecycle appends the response document of GetBucketLifecycleConfiguration.
func (d *xmlWriter) writeLifecycle(rules lifecycle.Rules) {
	d.openRoot("LifecycleConfiguration")
	for i := range rules {
		r := &rules[i]
		d.open("Rule")
		d.writeText("ID", r.ID)
		if r.LegacyPrefix {
			d.writeText("Prefix", r.Prefix)
		} else {
			d.writeLifecycleFilter(&r.Filter)
		}
		if r.Disabled {
			d.writeText("Status", "Disabled")
		} else {
			d.writeText("Status", "Enabled")
		}
		d.writeTransitions(r)
		d.writeLifecycleActions(r)
		d.close("Rule")
	}
	d.close("LifecycleConfiguration")
}

// writeLifecycleFilter appends a Filter element in the form in which it was written.
func (d *xmlWriter) writeLifecycleFilter(f *lifecycle.Filter) {
	d.open("Filter")
	hasPrefix := f.Prefix != "" || f.EmptyPrefix
	and := f.And || len(f.Tags)+countTrue(hasPrefix, f.SizeMin > 0, f.SizeMax > 0) > 1
	if and {
		d.open("And")
	}
	if hasPrefix {
		d.writeText("Prefix", f.Prefix)
	}
	for _, t := range f.Tags {
		d.writeTag(t)
	}
	if f.SizeMin > 0 {
		d.writeInt("ObjectSizeGreaterThan", f.SizeMin-1)
	}
	if f.SizeMax > 0 {
		d.writeInt("ObjectSizeLessThan", f.SizeMax+1)
	}
	if and {
		d.close("And")
	}
	d.close("Filter")
}

// writeLifecycleActions appends the expiration and abort actions of a lifecycle rule.
func (d *xmlWriter) writeLifecycleActions(r *lifecycle.Rule) {
	if r.Days > 0 || r.Date != 0 || r.Markers || r.MarkersOff {
		d.open("Expiration")
		if r.Days > 0 {
			d.writeInt("Days", int64(r.Days))
		}
		if r.Date != 0 {
			d.writeTime("Date", time.Unix(r.Date, 0).UTC())
		}
		if r.Markers || r.MarkersOff {
			d.writeBool("ExpiredObjectDeleteMarker", r.Markers)
		}
		d.close("Expiration")
	}
	if r.NoncurrentDays > 0 {
		d.open("NoncurrentVersionExpiration")
		d.writeInt("NoncurrentDays", int64(r.NoncurrentDays))
		if r.NoncurrentKept > 0 {
			d.writeInt("NewerNoncurrentVersions", int64(r.NoncurrentKept))
		}
		d.close("NoncurrentVersionExpiration")
	}
	if r.UploadDays > 0 {
		d.open("AbortIncompleteMultipartUpload")
		d.writeInt("DaysAfterInitiation", int64(r.UploadDays))
		d.close("AbortIncompleteMultipartUpload")
	}
}

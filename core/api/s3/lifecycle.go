package s3

import (
	"errors"
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"time"

	"granary/core/s3/lifecycle"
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

// getLifecycle handles the S3 GetBucketLifecycleConfiguration operation.
func (c *request) getLifecycle() error {
	if len(c.bucket.Lifecycle) == 0 {
		return newError("NoSuchLifecycleConfiguration", "").addDetail("BucketName", c.bucketName)
	}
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
	if err := c.h.buckets.SetLifecycle(c.ctx, c.bucket, rules); err != nil {
		return err
	}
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
	Prefix  *string              `xml:"Prefix"`
	Tag     []tagElement         `xml:"Tag"`
	Greater *string              `xml:"ObjectSizeGreaterThan"`
	Less    *string              `xml:"ObjectSizeLessThan"`
	Rest    unrecognizedElements `xml:",any"`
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
	Expiration struct {
		Days   *string `xml:"Days"`
		Date   *string `xml:"Date"`
		Marker string  `xml:"ExpiredObjectDeleteMarker"`
	} `xml:"Expiration"`
	Noncurrent struct {
		Days *string `xml:"NoncurrentDays"`
		Kept *string `xml:"NewerNoncurrentVersions"`
	} `xml:"NoncurrentVersionExpiration"`
	Abort struct {
		Days *string `xml:"DaysAfterInitiation"`
	} `xml:"AbortIncompleteMultipartUpload"`
	Rest unrecognizedElements `xml:",any"`
}

// parseLifecycle parses and validates the body of a PutBucketLifecycleConfiguration request.
func parseLifecycle(b []byte) (lifecycle.Rules, error) {
	var x struct {
		Rule []lifecycleRule `xml:"Rule"`
	}
	if err := unmarshalXML(b, "LifecycleConfiguration", &x); err != nil {
		return nil, err
	}
	rules := make(lifecycle.Rules, 0, len(x.Rule))
	for i := range x.Rule {
		if err := checkUnknownElements(x.Rule[i].Rest, "Rule"); err != nil {
			return nil, err
		}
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
	r.ID, r.Disabled = strings.TrimSpace(x.ID), x.Status == "Disabled"
	if !r.Disabled && x.Status != "Enabled" {
		return r, errMalformedXML(errors.New("the Status of a rule must be Enabled or Disabled"))
	}
	switch {
	case (x.Filter == nil) == (x.Prefix == nil):
		return r, errMalformedXML(errors.New("a rule needs a Filter, which may be empty"))
	case x.Prefix != nil:
		r.Filter = lifecycle.Filter{Prefix: *x.Prefix, LegacyPrefix: true}
	case x.Filter.And != nil && !reflect.ValueOf(x.Filter.lifecycleFilter).IsZero():
		return r, errMalformedXML(errors.New("a Filter with an And element must not have other criteria"))
	case x.Filter.And != nil:
		r.Filter, err = x.Filter.And.toFilter()
	default:
		r.Filter, err = x.Filter.toFilter()
	}
	if err != nil {
		return r, err
	}
	r.Markers = strings.TrimSpace(x.Expiration.Marker) == "true"
	if date := x.Expiration.Date; date != nil {
		at, err := parseLifecycleDate(strings.TrimSpace(*date))
		if err != nil {
			return r, invalidArgument("Date", sanitizeForMessage(*date),
				"The date must have the form 2027-01-31T00:00:00Z.")
		}
		r.Date = at.Unix()
	}
	for _, n := range []struct {
		name string
		text *string
		into *int
	}{{"Days", x.Expiration.Days, &r.Days}, {"NoncurrentDays", x.Noncurrent.Days, &r.NoncurrentDays},
		{"NewerNoncurrentVersions", x.Noncurrent.Kept, &r.NoncurrentKept},
		{"DaysAfterInitiation", x.Abort.Days, &r.UploadDays}} {
		if n.text == nil {
			continue
		}
		if *n.into, err = strconv.Atoi(strings.TrimSpace(*n.text)); err != nil || *n.into <= 0 {
			return r, invalidArgument(n.name, sanitizeForMessage(*n.text), "'"+n.name+"' must be a positive integer.")
		}
	}
	return r, nil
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
	if len(x.Rest) > 0 { // ignoring an unknown criterion would make the rule delete too much
		return f, errMalformedXML(errors.New("a Filter cannot contain the element " + x.Rest[0]))
	}
	if x.Prefix != nil {
		f.Prefix = *x.Prefix
	}
	for i := range x.Tag {
		t, err := x.Tag[i].toTag()
		if err != nil {
			return f, err
		}
		f.Tags = append(f.Tags, t)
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
		d.writeLifecycleActions(r)
		d.close("Rule")
	}
	d.close("LifecycleConfiguration")
}

// writeLifecycleFilter appends a Filter element. Multiple criteria are wrapped in an And element.
func (d *xmlWriter) writeLifecycleFilter(f *lifecycle.Filter) {
	d.open("Filter")
	criteria := len(f.Tags)
	for _, is := range []bool{f.Prefix != "", f.SizeMin > 0, f.SizeMax > 0} {
		if is {
			criteria++
		}
	}
	if criteria > 1 {
		d.open("And")
	}
	if f.Prefix != "" || criteria == 0 {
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
	if criteria > 1 {
		d.close("And")
	}
	d.close("Filter")
}

// writeLifecycleActions appends the expiration and abort actions of a lifecycle rule.
func (d *xmlWriter) writeLifecycleActions(r *lifecycle.Rule) {
	if r.Days > 0 || r.Date != 0 || r.Markers {
		d.open("Expiration")
		switch {
		case r.Days > 0:
			d.writeInt("Days", int64(r.Days))
		case r.Date != 0:
			d.writeTime("Date", time.Unix(r.Date, 0).UTC())
		default:
			d.writeBool("ExpiredObjectDeleteMarker", true)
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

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

// expiration sets the header that says when an object expires, if a rule does.
func (c *call) expiration(info *object.Info) {
	if len(c.bucket.Lifecycle) == 0 || c.version != "" { // the rules tell it of the object as it is
		return
	}
	at, rule, ok := c.bucket.Lifecycle.Expires(c.h.lifecycleDay, string(info.Key),
		lifecycle.Version{Size: info.Size, Tags: tagsOf(info), Modified: info.Modified()})
	if ok {
		c.set("X-Amz-Expiration", `expiry-date="`+httpTime(at)+`", rule-id="`+url.QueryEscape(rule)+`"`)
	}
}

// getLifecycle answers GetBucketLifecycleConfiguration.
func (c *call) getLifecycle() error {
	if len(c.bucket.Lifecycle) == 0 {
		return refuse("NoSuchLifecycleConfiguration", "").with("BucketName", c.bucketName)
	}
	return c.document(func(d *doc) { d.lifecycle(c.bucket.Lifecycle) })
}

// putLifecycle answers PutBucketLifecycleConfiguration.
func (c *call) putLifecycle() error {
	b, err := c.readDocument(lifecycleMax, digestsChecked)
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
	return c.empty(http.StatusOK)
}

// deleteLifecycle answers DeleteBucketLifecycle.
func (c *call) deleteLifecycle() error {
	if err := c.h.buckets.SetLifecycle(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.empty(http.StatusNoContent)
}

// lifecycleFilter is a Filter of the document, or its And.
type lifecycleFilter struct {
	Prefix  *string      `xml:"Prefix"`
	Tag     []tagElement `xml:"Tag"`
	Greater *string      `xml:"ObjectSizeGreaterThan"`
	Less    *string      `xml:"ObjectSizeLessThan"`
	Rest    others       `xml:",any"`
}

// lifecycleRule is one rule of the document.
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
	Rest others `xml:",any"`
}

// parseLifecycle parses and checks the document of a PutBucketLifecycleConfiguration.
func parseLifecycle(b []byte) (lifecycle.Rules, error) {
	var x struct {
		Rule []lifecycleRule `xml:"Rule"`
	}
	if err := unmarshal(b, "LifecycleConfiguration", &x); err != nil {
		return nil, err
	}
	rules := make(lifecycle.Rules, 0, len(x.Rule))
	for i := range x.Rule {
		if err := unsupported(x.Rule[i].Rest, "Rule"); err != nil {
			return nil, err
		}
		rule, err := x.Rule[i].rule()
		if err != nil {
			return nil, err
		}
		rules = append(rules, rule)
	}
	return rules, rules.Check()
}

// rule converts the element to a rule.
func (x *lifecycleRule) rule() (r lifecycle.Rule, err error) {
	r.ID, r.Disabled = strings.TrimSpace(x.ID), x.Status == "Disabled"
	if !r.Disabled && x.Status != "Enabled" {
		return r, malformed(errors.New("the Status of a rule is neither Enabled nor Disabled"))
	}
	switch {
	case (x.Filter == nil) == (x.Prefix == nil):
		return r, malformed(errors.New("a rule needs a Filter, which may be empty"))
	case x.Prefix != nil:
		r.Filter = lifecycle.Filter{Prefix: *x.Prefix, Old: true}
	case x.Filter.And != nil && !reflect.ValueOf(x.Filter.lifecycleFilter).IsZero():
		return r, malformed(errors.New("criteria stand beside the And of a Filter"))
	case x.Filter.And != nil:
		r.Filter, err = x.Filter.And.filter()
	default:
		r.Filter, err = x.Filter.filter()
	}
	if err != nil {
		return r, err
	}
	r.Markers = strings.TrimSpace(x.Expiration.Marker) == "true"
	if date := x.Expiration.Date; date != nil {
		at, err := lifecycleDate(strings.TrimSpace(*date))
		if err != nil {
			return r, invalidArgument("Date", printable(*date), "Give a date as 2027-01-31T00:00:00Z.")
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
			return r, invalidArgument(n.name, printable(*n.text), "'"+n.name+"' must be a positive integer.")
		}
	}
	return r, nil
}

// lifecycleDate parses ISO 8601, with or without a time.
func lifecycleDate(text string) (time.Time, error) {
	if at, err := time.Parse(time.DateOnly, text); err == nil {
		return at, nil
	}
	return time.Parse(time.RFC3339, text)
}

// filter converts the element to a filter.
func (x *lifecycleFilter) filter() (f lifecycle.Filter, err error) {
	if len(x.Rest) > 0 { // without it the rule would delete more
		return f, malformed(errors.New("a Filter has no element " + x.Rest[0]))
	}
	if x.Prefix != nil {
		f.Prefix = *x.Prefix
	}
	for i := range x.Tag {
		t, err := x.Tag[i].tag()
		if err != nil {
			return f, err
		}
		f.Tags = append(f.Tags, t)
	}
	for _, n := range []struct {
		name string
		text *string
		more int64 // than the number is the bound
		into *int64
	}{{"ObjectSizeGreaterThan", x.Greater, 1, &f.SizeMin}, {"ObjectSizeLessThan", x.Less, -1, &f.SizeMax}} {
		if n.text == nil {
			continue
		}
		size, err := strconv.ParseInt(strings.TrimSpace(*n.text), 10, 64)
		if err != nil || size < 0 || size > object.ObjectMax || size+n.more <= 0 {
			return f, invalidArgument(n.name, printable(*n.text), "Give a number of bytes.")
		}
		*n.into = size + n.more
	}
	return f, nil
}

// lifecycle adds the document of a GetBucketLifecycleConfiguration.
func (d *doc) lifecycle(rules lifecycle.Rules) {
	d.begin("LifecycleConfiguration")
	for i := range rules {
		r := &rules[i]
		d.open("Rule")
		d.text("ID", r.ID)
		if r.Old {
			d.text("Prefix", r.Prefix)
		} else {
			d.lifecycleFilter(&r.Filter)
		}
		if r.Disabled {
			d.text("Status", "Disabled")
		} else {
			d.text("Status", "Enabled")
		}
		d.lifecycleActions(r)
		d.close("Rule")
	}
	d.close("LifecycleConfiguration")
}

// lifecycleFilter adds a filter; several criteria stand in an And.
func (d *doc) lifecycleFilter(f *lifecycle.Filter) {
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
		d.text("Prefix", f.Prefix)
	}
	for _, t := range f.Tags {
		d.tag(t)
	}
	if f.SizeMin > 0 {
		d.int("ObjectSizeGreaterThan", f.SizeMin-1)
	}
	if f.SizeMax > 0 {
		d.int("ObjectSizeLessThan", f.SizeMax+1)
	}
	if criteria > 1 {
		d.close("And")
	}
	d.close("Filter")
}

// lifecycleActions adds what a rule does.
func (d *doc) lifecycleActions(r *lifecycle.Rule) {
	if r.Days > 0 || r.Date != 0 || r.Markers {
		d.open("Expiration")
		switch {
		case r.Days > 0:
			d.int("Days", int64(r.Days))
		case r.Date != 0:
			d.time("Date", time.Unix(r.Date, 0).UTC())
		default:
			d.bool("ExpiredObjectDeleteMarker", true)
		}
		d.close("Expiration")
	}
	if r.NoncurrentDays > 0 {
		d.open("NoncurrentVersionExpiration")
		d.int("NoncurrentDays", int64(r.NoncurrentDays))
		if r.NoncurrentKept > 0 {
			d.int("NewerNoncurrentVersions", int64(r.NoncurrentKept))
		}
		d.close("NoncurrentVersionExpiration")
	}
	if r.UploadDays > 0 {
		d.open("AbortIncompleteMultipartUpload")
		d.int("DaysAfterInitiation", int64(r.UploadDays))
		d.close("AbortIncompleteMultipartUpload")
	}
}

// Package lifecycle says what is to go of a bucket's objects, by rules that its owner has set: old objects,
// replaced versions, delete markers that nothing is behind, and abandoned uploads.
//
// Everything is a pure function of the rules, what there is, and the time. Days are counted as S3 does it:
// from the moment when something was written, and then up to the next midnight UTC.
//
// Source: "Managing the lifecycle of objects" in the S3 user guide.
package lifecycle

import (
	"time"

	"granary/core/s3/tagging"
)

// UploadDays is after how many days without a new part an upload is abandoned, if no rule is about it.
const UploadDays = 7

// Version is what rules look at of a version of an object.
type Version struct {
	Marker   bool // a delete marker
	Size     int64
	Tags     tagging.Set
	Modified time.Time
}

// Expires returns when the current version of an object expires, and the id of the rule that says so; ok is
// false if none does.
func (r Rules) Expires(day Day, key string, v Version) (at time.Time, rule string, ok bool) {
	for i := range r {
		one := &r[i]
		if one.Disabled || one.Days == 0 && one.Date == 0 || !one.has(key, &v) {
			continue
		}
		when := time.Unix(one.Date, 0).UTC()
		if one.Days > 0 {
			when = day.after(v.Modified, one.Days)
		}
		if !ok || when.Before(at) {
			at, rule, ok = when, one.ID, true
		}
	}
	return at, rule, ok
}

// Fate is what is to become of the newest version of an object.
type Fate uint8

// The fates.
const (
	// Stay: nothing.
	Stay Fate = iota
	// Expire: it is to be deleted as clients delete objects. Where versions are kept, that leaves a marker.
	Expire
	// Drop: it is a delete marker that nothing is behind, and goes for good.
	Drop
)

// Object judges the versions of one object at a time: first each by Add, the newest first, then Newest.
type Object struct {
	rules    Rules
	day      Day
	now      time.Time
	key      string
	newest   Version
	count    int
	replaced time.Time // when the next version was replaced
}

// Object begins to judge an object.
func (r Rules) Object(day Day, now time.Time, key string) *Object {
	return &Object{rules: r, day: day, now: now, key: key}
}

// Add adds the next version, and reports whether it is to go for good, because it was replaced long ago.
func (o *Object) Add(v Version) (gone bool) {
	if o.count == 0 {
		o.newest = v
	} else {
		gone = o.rules.noncurrent(o.day, o.now, o.key, &v, o.count-1, o.replaced)
	}
	o.count, o.replaced = o.count+1, v.Modified
	return gone
}

// Newest returns what is to become of the newest version.
func (o *Object) Newest() Fate {
	if o.count == 0 {
		return Stay
	}
	at, _, expires := o.rules.Expires(o.day, o.key, o.newest)
	expired := expires && !o.now.Before(at)
	switch {
	case !o.newest.Marker && expired:
		return Expire
	case o.newest.Marker && o.count == 1 && (expired || o.rules.dropsMarker(o.key, &o.newest)):
		return Drop
	}
	return Stay
}

// dropsMarker reports whether a rule drops delete markers that nothing is behind, whatever their age.
func (r Rules) dropsMarker(key string, v *Version) bool {
	for i := range r {
		if one := &r[i]; !one.Disabled && one.Markers && one.has(key, v) {
			return true
		}
	}
	return false
}

// noncurrent reports whether a version is to go that was replaced at a time. newer counts the replaced ones
// that are newer.
func (r Rules) noncurrent(day Day, now time.Time, key string, v *Version, newer int,
	replaced time.Time) bool {
	for i := range r {
		one := &r[i]
		if !one.Disabled && one.NoncurrentDays > 0 && newer >= one.NoncurrentKept && one.has(key, v) &&
			!now.Before(day.after(replaced, one.NoncurrentDays)) {
			return true
		}
	}
	return false
}

// DueUpload reports whether an upload is to be aborted now, which began at a time, and got its last part at
// another. Where rules are about it, they count from its beginning.
func (r Rules) DueUpload(day Day, now time.Time, key string, began, last time.Time) bool {
	ruled := false
	for i := range r {
		one := &r[i]
		if one.Disabled || one.UploadDays == 0 || !one.has(key, &Version{}) {
			continue
		}
		if ruled = true; !now.Before(day.after(began, one.UploadDays)) {
			return true
		}
	}
	return !ruled && !now.Before(day.after(last, UploadDays))
}

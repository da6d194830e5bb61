// Package lifecycle evaluates S3 lifecycle rules, which expire current objects, noncurrent versions, expired
// delete markers and incomplete multipart uploads, and which move versions to other storage classes.
//
// Evaluation is a pure function of the rules, the object's versions and the time. Days are counted as in S3:
// from the time of the write, rounded up to the next midnight UTC.
//
// Source: "Managing the lifecycle of objects" in the S3 user guide.
//
// This package is not public API, and may change at any time.
package lifecycle

import (
	"cmp"
	"time"

	"granary/core/s3/tagging"
)

// DefaultUploadDays is the number of days without a new part after which a multipart upload is aborted, if no
// rule applies to it.
const DefaultUploadDays = 7

// Version holds the properties of an object version that lifecycle rules depend on.
type Version struct {
	Marker   bool // a delete marker
	Size     int64
	Tags     tagging.Set
	Modified time.Time
	// Written, if not zero, replaces Modified as the time at which the next older version became noncurrent.
	Written time.Time
}

// ExpirationTime returns the earliest time at which a rule expires the current version of an object, and that rule's
// ID. ok is false if no rule expires it.
func (r Rules) ExpirationTime(day DayLength, key string, v Version) (at time.Time, rule string, ok bool) {
	for i := range r {
		candidate := &r[i]
		expiresObjects := candidate.Days != 0 || candidate.Date != 0
		if candidate.Disabled || !expiresObjects || !candidate.matches(key, &v) {
			continue
		}
		when := time.Unix(candidate.Date, 0).UTC()
		if candidate.Days > 0 {
			when = day.deadlineAfter(v.Modified, candidate.Days)
		}
		if !ok || when.Before(at) {
			at = when
			rule = candidate.ID
			ok = true
		}
	}
	return at, rule, ok
}

// Action is the lifecycle action that is due for the current version of an object.
type Action uint8

// The lifecycle actions.
const (
	// Keep leaves the version unchanged.
	Keep Action = iota
	// Expire deletes the object as a DeleteObject request would. In a versioned bucket, this adds a delete
	// marker.
	Expire
	// RemoveMarker permanently removes a delete marker that has no noncurrent versions left.
	RemoveMarker
)

// Evaluator applies lifecycle rules to the versions of one object. Call Add for each version, from newest to
// oldest, and then CurrentAction.
type Evaluator struct {
	rules        Rules
	day          DayLength
	now          time.Time
	key          string
	current      Version
	count        int
	last         Version   // the version that was added last
	lastReplaced time.Time // when last became noncurrent
}

// NewEvaluator returns an Evaluator for the object with the given key at the time now.
func (r Rules) NewEvaluator(day DayLength, now time.Time, key string) *Evaluator {
	return &Evaluator{rules: r, day: day, now: now, key: key}
}

// Add adds the next older version, and reports whether it is an expired noncurrent version that must
// be deleted permanently.
func (e *Evaluator) Add(v Version) (expired bool) {
	e.last, e.lastReplaced = v, cmp.Or(e.last.Written, e.last.Modified)
	if e.count == 0 {
		e.current = v
	} else {
		expired = e.rules.isNoncurrentExpired(e.day, e.now, e.key, &v, e.count-1, e.lastReplaced)
	}
	e.count++
	return expired
}

// CurrentAction returns the action that is due for the current version.
func (e *Evaluator) CurrentAction() Action {
	if e.count == 0 {
		return Keep
	}
	at, _, expires := e.rules.ExpirationTime(e.day, e.key, e.current)
	expired := expires && !e.now.Before(at)
	switch {
	case !e.current.Marker && expired:
		return Expire
	case e.current.Marker && e.count == 1 && (expired || e.rules.removesExpiredMarker(e.key, &e.current)):
		return RemoveMarker
	}
	return Keep
}

// removesExpiredMarker reports whether a rule with ExpiredObjectDeleteMarker matches v. Such a rule applies
// regardless of age.
func (r Rules) removesExpiredMarker(key string, v *Version) bool {
	for i := range r {
		if rule := &r[i]; !rule.Disabled && rule.Markers && rule.matches(key, v) {
			return true
		}
	}
	return false
}

// isNoncurrentExpired reports whether a rule expires a noncurrent version. newer is the number of newer
// noncurrent versions.
func (r Rules) isNoncurrentExpired(day DayLength, now time.Time, key string, v *Version, newer int,
	noncurrentSince time.Time) bool {
	for i := range r {
		rule := &r[i]
		if !rule.Disabled && rule.NoncurrentDays > 0 && newer >= rule.NoncurrentKept && rule.matches(key, v) &&
			!now.Before(day.deadlineAfter(noncurrentSince, rule.NoncurrentDays)) {
			return true
		}
	}
	return false
}

// ShouldAbortUpload reports whether an incomplete multipart upload is due to be aborted. Matching rules count
// days from initiated. If no rule matches, DefaultUploadDays are counted from lastPart.
func (r Rules) ShouldAbortUpload(day DayLength, now time.Time, key string, initiated, lastPart time.Time) bool {
	at, _, ok := r.AbortTime(day, key, initiated)
	if !ok {
		at = day.deadlineAfter(lastPart, DefaultUploadDays)
	}
	return !now.Before(at)
}

// AbortTime returns the earliest time at which a rule aborts an incomplete multipart upload, and that rule's ID.
// ok is false if no rule matches the key.
func (r Rules) AbortTime(day DayLength, key string, initiated time.Time) (at time.Time, rule string, ok bool) {
	for i := range r {
		candidate := &r[i]
		if candidate.Disabled || candidate.UploadDays == 0 || !candidate.matches(key, &Version{}) {
			continue
		}
		if when := day.deadlineAfter(initiated, candidate.UploadDays); !ok || when.Before(at) {
			at = when
			rule = candidate.ID
			ok = true
		}
	}
	return at, rule, ok
}

package model

import (
	"slices"
	"strings"
	"time"
)

// UploadDaysDefault is the number of days after which an upload is aborted if no rule sets another period.
const UploadDaysDefault = 7

// Rule is a lifecycle rule. An action whose field is zero is absent.
type Rule struct {
	Prefix string `json:"prefix,omitempty"`
	Tag    string `json:"tag,omitempty"` // "key=value"

	Days           int  `json:"days,omitempty"`       // deletes the object by its key
	NoncurrentDays int  `json:"noncurrent,omitempty"` // counts from the creation of the next version
	KeepNoncurrent int  `json:"keep,omitempty"`       // exempts that many of the newest noncurrent versions
	Markers        bool `json:"markers,omitempty"`    // removes a delete marker that hides nothing
	UploadDays     int  `json:"uploads,omitempty"`
}

// Selects reports whether the rule's filter matches v.
func (r Rule) Selects(v Version) bool {
	return strings.HasPrefix(v.Key, r.Prefix) && (r.Tag == "" || slices.Contains(strings.Split(v.Tags, "&"), r.Tag))
}

// Expiration is one atomic step of a lifecycle rule. It must happen eventually, but not before it is due.
type Expiration struct {
	Version Version
	Hides   bool // the object is deleted by its key; otherwise the version is deleted permanently
	Due     time.Duration
}

// Expirations returns the steps that the bucket's rules call for in its present state, at any time in the future.
// day is the length of a day. The guide rounds these times up to midnight, which only makes them later.
func (b Bucket) Expirations(key string, day time.Duration) (all []Expiration) {
	versions := b.VersionsOf(key)
	for _, rule := range b.Rules() {
		for i, v := range versions {
			e := Expiration{Version: v}
			switch {
			case !rule.Selects(v):
				continue
			case i == 0 && !v.Marker && rule.Days > 0:
				e.Hides, e.Due = true, v.Created+time.Duration(rule.Days)*day
			case len(versions) == 1 && v.Marker && rule.Markers:
				e.Due = v.Created
			case len(versions) == 1 && v.Marker && rule.Days > 0:
				e.Due = v.Created + time.Duration(rule.Days)*day
			case i > rule.KeepNoncurrent && rule.NoncurrentDays > 0 && !v.Lock.Hold:
				e.Due = max(versions[i-1].Created+time.Duration(rule.NoncurrentDays)*day, v.Lock.Until)
			default:
				continue
			}
			all = append(all, e)
		}
	}
	return all
}

// Expire executes one of the bucket's Expirations. markerID is the ID of the delete marker, if it creates one.
func (b Bucket) Expire(e Expiration, markerID string) Bucket {
	if !e.Hides {
		return b.Without(e.Version.Key, e.Version.ID)
	}
	x := execution{Bucket: b, env: Env{Created: e.Due, NewID: markerID}}
	x.hide(e.Version.Key)
	return x.Bucket
}

// UploadDays returns the number of days after its creation from which an upload of the key may be aborted.
func (s Settings) UploadDays(key string) int {
	days := UploadDaysDefault
	for _, rule := range s.Lifecycle {
		if rule.UploadDays > 0 && strings.HasPrefix(key, rule.Prefix) {
			days = min(days, rule.UploadDays)
		}
	}
	return days
}

package model

import "slices"

// SetNotification gives a bucket a webhook for all events, which it keeps until it is deleted.
const SetNotification Kind = "SetNotification"

// Names of events. Source: docs/how-to/event-notifications.md.
const (
	EventPut           = "ObjectCreated:Put"
	EventPost          = "ObjectCreated:Post"
	EventCopy          = "ObjectCreated:Copy"
	EventCompleted     = "ObjectCreated:CompleteMultipartUpload"
	EventDeleted       = "ObjectRemoved:Delete"
	EventMarker        = "ObjectRemoved:DeleteMarkerCreated"
	EventExpired       = "LifecycleExpiration:Delete"
	EventExpiredMarker = "LifecycleExpiration:DeleteMarkerCreated"
	EventTagging       = "ObjectTagging:Put"
	EventTagsDeleted   = "ObjectTagging:Delete"
)

// Event is the notification of one change.
type Event struct {
	Name, Key, VersionID string
	ETag                 string // of a version that was written or tagged
}

// WriteEvent returns the name of the event for an object that the request writes or tags, or "" if it owes none.
func (r *Request) WriteEvent() string {
	switch r.Kind {
	case PutObject:
		if r.Form {
			return EventPost
		}
		return EventPut
	case CopyObject, MoveObject, RestoreFromTrash:
		return EventCopy
	case CompleteUpload:
		return EventCompleted
	case PutTagging:
		if r.Tags == "" {
			return EventTagsDeleted
		}
		return EventTagging
	}
	return ""
}

// Events returns the events that a step of r owes, given the states before and after it. r is nil for the step of a
// lifecycle rule. A null version that is replaced has no event of its own.
func Events(r *Request, before, after Bucket) (all []Event) {
	written := ""
	marker := EventExpiredMarker
	deleted := EventExpired
	if r != nil {
		written = r.WriteEvent()
		marker = EventMarker
		deleted = EventDeleted
	}

	for _, v := range after.Versions {
		switch {
		case slices.Contains(before.Versions, v):
		case v.Marker:
			all = append(all, Event{Name: marker, Key: v.Key, VersionID: v.ID})
		case written != "":
			all = append(all, Event{Name: written, Key: v.Key, VersionID: v.ID, ETag: v.ETag})
		}
	}
	for _, v := range before.Versions {
		if !slices.ContainsFunc(after.VersionsOf(v.Key), func(o Version) bool { return o.ID == v.ID }) {
			all = append(all, Event{Name: deleted, Key: v.Key, VersionID: v.ID})
		}
	}
	return all
}

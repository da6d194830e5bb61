package check

import (
	"cmp"
	"encoding/json"
	"io"
	"maps"
	"net/url"
	"slices"
	"strings"

	"granary/core/store/bucket"
)

// Violation kinds for event notifications.
const (
	// Undelivered means that the webhook received no event notification for an acknowledged write.
	Undelivered ViolationKind = "change not delivered"
	// MirrorDiffers means that applying the events in sequencer order does not reproduce the bucket.
	MirrorDiffers ViolationKind = "mirror differs from the bucket"
	// PhantomVersion means that an event refers to a version ID that never existed; see [PhantomVersions].
	PhantomVersion ViolationKind = "event names a version that never existed"
	// DuplicateVersion means that one request has created two versions.
	DuplicateVersion ViolationKind = "one write made two versions"
)

// nullVersion is the version ID of an object that was written while versioning was not enabled.
const nullVersion = "null"

// NotificationEvent is a notification that a webhook has received: the creation or removal of an object or version.
type NotificationEvent struct {
	Name      string // for example bucket.EventPut
	Key       string
	Version   string // empty in a bucket without versioning
	ETag      string
	Sequencer string
}

func (e NotificationEvent) createsObject() bool { return strings.HasPrefix(e.Name, "ObjectCreated:") }

// removesVersion reports whether a client or a lifecycle rule has permanently deleted an object or version.
func (e NotificationEvent) removesVersion() bool {
	return e.Name == bucket.EventDeleted || e.Name == bucket.EventExpired
}

// createsMarker reports whether a client or a lifecycle rule has created a delete marker.
func (e NotificationEvent) createsMarker() bool {
	return e.Name == bucket.EventMarker || e.Name == bucket.EventExpiredMarker
}

// EventsDelivered checks that there is an event for each acknowledged write of a history.
func EventsDelivered(c *BucketContents, events []NotificationEvent, h *History) (all []Violation) {
	for i, op := range h.Ops {
		if !op.Kind.isWrite() || op.Outcome != OK {
			continue
		}
		announces := func(e NotificationEvent) bool {
			return e.Key == op.Key && e.createsObject() == (op.Kind == Put) &&
				(op.Kind == Delete || op.ETag == "" || e.ETag == op.ETag)
		}
		if !slices.ContainsFunc(events, announces) {
			all = append(all, c.NewViolation(Undelivered, op.Key, "no event for #%d %v", i, op))
		}
	}
	return all
}

// VersionEventsDelivered checks that there is an event for each acknowledged creation or deletion of a version.
func VersionEventsDelivered(c *BucketContents, events []NotificationEvent, h *VersionHistory) (all []Violation) {
	for i, op := range h.Ops {
		if !op.Kind.isWrite() || op.Outcome != OK {
			continue
		}
		name := bucket.EventDeleted
		if op.Kind == Put {
			name = bucket.EventPut
		} else if c.Versioned && !op.ByID {
			name = bucket.EventMarker
		}
		announces := func(e NotificationEvent) bool {
			// A client's deletion succeeds without an event if the version has just expired.
			named := e.Name == name || (name == bucket.EventPut && e.createsObject()) || (op.ByID && e.removesVersion())
			return named && e.Key == op.Key && e.Version == op.Version
		}
		if !slices.ContainsFunc(events, announces) {
			all = append(all, c.NewViolation(Undelivered, op.Key, "no %s of version %q for #%d", name, op.Version, i))
		}
	}
	return all
}

// EventsReproduceBucket checks that a mirror built from event notifications equals the bucket. As the
// operator's guide advises, the mirror keeps the event with the greatest sequencer for each version of each
// key. The current version of a key must have the key's greatest sequencer. events are in order of arrival.
func EventsReproduceBucket(c *BucketContents, events []NotificationEvent) (all []Violation) {
	mirror := map[string]NotificationEvent{}
	for _, e := range events {
		name := versionMapKey(e.Key, cmp.Or(e.Version, nullVersion))
		if e.Sequencer > mirror[name].Sequencer {
			mirror[name] = e
		}
	}
	var current NotificationEvent // a listing has the current version of each key first
	for _, v := range c.Versions {
		name := versionMapKey(v.Key, v.Version)
		e, ok := mirror[name]
		delete(mirror, name)
		if v.Latest {
			current = e
		}
		switch {
		case !ok:
			all = append(all, c.NewViolation(MirrorDiffers, v.Key, "lists %+v, for which there is no event", v))
		case v.Marker && !e.createsMarker(), !v.Marker && (!e.createsObject() || e.ETag != v.ETag):
			all = append(all, c.NewViolation(MirrorDiffers, v.Key, "lists %+v, and the last event is %+v", v, e))
		case !v.Latest && current.Key == v.Key && e.Sequencer >= current.Sequencer:
			all = append(all, c.NewViolation(MirrorDiffers, v.Key, "%+v is not before the current version's %+v",
				e, current))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(mirror)) {
		if e := mirror[name]; !e.removesVersion() {
			all = append(all, c.NewViolation(MirrorDiffers, e.Key, "does not list %s, and the last event is %+v",
				cmp.Or(e.Version, "the object"), e))
		}
	}
	return all
}

// PhantomVersions reports event notifications whose version ID is neither in the bucket nor was ever
// acknowledged to a client. It assumes that only the clients of h delete versions, and only acknowledged
// ones.
//
// The operator's guide makes one exception: a write may be retried under another ID after the first ID was
// announced. The first ID must then have a deletion event, and the same write a later event under a real ID.
func PhantomVersions(c *BucketContents, events []NotificationEvent, h *VersionHistory) (all []Violation) {
	known := map[string]bool{}
	for _, v := range c.Versions {
		known[versionMapKey(v.Key, v.Version)] = true
	}
	for _, op := range h.Ops {
		if op.Kind.isWrite() && op.Outcome == OK {
			known[versionMapKey(op.Key, op.Version)] = true
		}
	}
	for _, e := range events {
		if e.Version == "" || known[versionMapKey(e.Key, e.Version)] {
			continue
		}
		retracts := func(o NotificationEvent) bool {
			return o.Key == e.Key && o.Version == e.Version && o.Name == bucket.EventDeleted
		}
		retries := func(o NotificationEvent) bool { // a retraction does not identify the content
			return o.Key == e.Key && known[versionMapKey(o.Key, o.Version)] && o.Sequencer > e.Sequencer &&
				(retracts(e) || (o.Name == e.Name && o.ETag == e.ETag))
		}
		if !slices.ContainsFunc(events, retracts) || !slices.ContainsFunc(events, retries) {
			all = append(all, c.NewViolation(PhantomVersion, e.Key, "%+v", e))
		}
	}
	return all
}

// DuplicateVersions reports the versions of a key that have the same ETag. It assumes that each request wrote different
// content, and that no client has repeated a request.
func DuplicateVersions(c *BucketContents) (all []Violation) {
	first := map[string]string{} // version ID by key and ETag
	for _, v := range c.Versions {
		name := versionMapKey(v.Key, v.ETag)
		if id, ok := first[name]; ok && !v.Marker {
			all = append(all, c.NewViolation(DuplicateVersion, v.Key, "%q and %q have the ETag %s",
				id, v.Version, v.ETag))
		}
		first[name] = v.Version
	}
	return all
}

// UncertainKeys returns the keys that have a write with an unknown outcome.
func (h *History) UncertainKeys() map[string]bool {
	keys := map[string]bool{}
	for _, op := range h.Ops {
		if op.Kind.isWrite() && op.Outcome == Unknown {
			keys[op.Key] = true
		}
	}
	return keys
}

// UncertainKeys returns the keys that have a write or a deletion with an unknown outcome.
func (h *VersionHistory) UncertainKeys() map[string]bool {
	keys := map[string]bool{}
	for _, op := range h.Ops {
		if op.Kind.isWrite() && op.Outcome == Unknown {
			keys[op.Key] = true
		}
	}
	return keys
}

// EventLog holds the events that a webhook has received, by bucket name.
type EventLog map[string][]NotificationEvent

// Record appends the events of one S3 notification message. If the message is malformed, events that precede
// the fault may already have been appended.
func (l EventLog) Record(body io.Reader) error {
	var message struct {
		Records []struct {
			EventName string
			S3        struct {
				Bucket struct{ Name string }
				Object struct{ Key, VersionID, ETag, Sequencer string }
			}
		}
	}
	if err := json.NewDecoder(body).Decode(&message); err != nil {
		return err
	}
	for _, record := range message.Records {
		bucket, object := record.S3.Bucket.Name, record.S3.Object
		key, err := url.QueryUnescape(object.Key)
		if err != nil {
			return err
		}
		l[bucket] = append(l[bucket], NotificationEvent{
			Name:      record.EventName,
			Key:       key,
			Version:   object.VersionID,
			ETag:      object.ETag,
			Sequencer: object.Sequencer,
		})
	}
	return nil
}

package bucket

import (
	"fmt"
	"slices"
	"strings"
)

// Event types for notifications, with their S3 names.
//
// Source: "Event notification types and destinations" in the S3 user guide.
const (
	EventPut           = "ObjectCreated:Put"
	EventPost          = "ObjectCreated:Post"
	EventCopy          = "ObjectCreated:Copy"
	EventCompleted     = "ObjectCreated:CompleteMultipartUpload"
	EventDeleted       = "ObjectRemoved:Delete"
	EventMarker        = "ObjectRemoved:DeleteMarkerCreated"
	EventExpired       = "LifecycleExpiration:Delete"
	EventExpiredMarker = "LifecycleExpiration:DeleteMarkerCreated"
	EventTransition    = "LifecycleTransition"
	EventTagging       = "ObjectTagging:Put"
	EventTagsDeleted   = "ObjectTagging:Delete"
	EventACL           = "ObjectAcl:Put"
)

var (
	// events lists the event types that granary sends.
	events = []string{EventPut, EventPost, EventCopy, EventCompleted, EventDeleted, EventMarker, EventExpired,
		EventExpiredMarker, EventTransition, EventTagging, EventTagsDeleted, EventACL}
	// impossibleEvents lists the S3 event types that report something that never happens in granary. A rule may
	// select them, because it misses nothing.
	impossibleEvents = []string{"ObjectRestore:Post", "ObjectRestore:Completed", "ObjectRestore:Delete",
		"IntelligentTiering", "ReducedRedundancyLostObject"}
	// defaultEvents is used for a private webhook that specifies none. It suffices to mirror a bucket.
	defaultEvents = []string{"ObjectCreated:*", "ObjectRemoved:*", expirationEvents}
)

const expirationEvents = "LifecycleExpiration:*"

// DefaultEvents returns the events of a webhook that specifies none: those that create or remove objects.
func DefaultEvents() []string { return slices.Clone(defaultEvents) }

// CheckEventPattern checks that a pattern is an event type, or the prefix of one followed by *.
//
// Errors: ErrInvalidNotification.
func CheckEventPattern(pattern string) error {
	matches := func(event string) bool { return matchesEvent(pattern, event) }
	if slices.ContainsFunc(events, matches) || slices.ContainsFunc(impossibleEvents, matches) {
		return nil
	}
	return fmt.Errorf("%w: unsupported event %.80q: use one of %s, or a prefix followed by *",
		ErrInvalidNotification, pattern, strings.Join(events, ", "))
}

func matchesEvent(pattern, event string) bool {
	start, open := strings.CutSuffix(pattern, "*")
	return event == pattern || (open && strings.HasPrefix(event, start))
}

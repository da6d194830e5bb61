package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/rt/outbound"
)

// Event types for notifications, with their S3 names.
const (
	EventPut       = "ObjectCreated:Put"
	EventCompleted = "ObjectCreated:CompleteMultipartUpload"
	EventDeleted   = "ObjectRemoved:Delete"
	EventMarker    = "ObjectRemoved:DeleteMarkerCreated"
	EventTagging   = "ObjectTagging:Put"
)

// events lists all event types. defaultEvents is used for a Notification that specifies none.
var (
	events        = []string{EventPut, EventCompleted, EventDeleted, EventMarker, EventTagging}
	defaultEvents = []string{"ObjectCreated:*", "ObjectRemoved:*"}
)

// ErrInvalidNotification means that a notification configuration is invalid.
var ErrInvalidNotification = errors.New("invalid notification")

// NotificationConfig is a bucket's event notification configuration: a webhook and the events to send to it.
type NotificationConfig struct {
	URL string `cbor:"1,keyasint"`
	// Events lists the event types to send. A trailing * matches any suffix.
	Events []string `cbor:"2,keyasint"`
	// Prefix and Suffix restrict notifications to matching object keys.
	Prefix string `cbor:"3,keyasint,omitempty"`
	Suffix string `cbor:"4,keyasint,omitempty"`
	// Secret is the key with which deliveries are signed.
	Secret string `cbor:"5,keyasint"`
}

// String returns the webhook's URL, so that logging a Notification does not reveal its secret.
func (n NotificationConfig) String() string { return n.URL }

// GoString returns the same as String, to keep the secret out of logs.
func (n NotificationConfig) GoString() string { return n.URL }

// Matches reports whether an event on an object key passes the notification's filters.
func (n *NotificationConfig) Matches(event, key string) bool {
	return strings.HasPrefix(key, n.Prefix) && strings.HasSuffix(key, n.Suffix) &&
		slices.ContainsFunc(n.Events, func(pattern string) bool { return matchesEvent(pattern, event) })
}

func matchesEvent(pattern, event string) bool {
	start, open := strings.CutSuffix(pattern, "*")
	return event == pattern || open && strings.HasPrefix(event, start)
}

// keyMax limits the length of the prefix and suffix filters in bytes. It equals the maximum length of an
// object key.
const keyMax = 1024

// normalize fills in the default events and validates the configuration.
func (n *NotificationConfig) normalize() error {
	if len(n.Events) == 0 {
		n.Events = defaultEvents
	}
	if _, err := outbound.ParseURL(n.URL); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidNotification, err)
	}
	if len(n.Events) > len(events) || len(n.Prefix) > keyMax || len(n.Suffix) > keyMax {
		return fmt.Errorf("%w: at most %d events are allowed, and a prefix or suffix of at most %d bytes",
			ErrInvalidNotification, len(events), keyMax)
	}
	for _, pattern := range n.Events {
		if !slices.ContainsFunc(events, func(event string) bool { return matchesEvent(pattern, event) }) {
			return fmt.Errorf("%w: unknown event %.80q: use one of %s, or a prefix followed by *",
				ErrInvalidNotification, pattern, strings.Join(events, ", "))
		}
	}
	return nil
}

// SetNotification applies change to a bucket's event notification configuration, as read from a quorum, and
// returns the result. A nil result disables notifications. A configuration without a secret is given a random
// one. Every write that starts after SetNotification returns produces its events. Concurrent updates are
// resolved by last writer wins.
//
// Errors: ErrInvalidNotification; ErrNoSuchBucket, including when the bucket was recreated;
// quorum.ErrUnavailable while the bucket is being deleted; *quorum.Error. After either of the last two, the
// change may be partially applied and the call should be repeated.
func (s *Store) SetNotification(ctx context.Context, b Bucket,
	change func(now *NotificationConfig) *NotificationConfig) (*NotificationConfig, error) {
	row, stamp, err := s.readSameBucketForChange(ctx, b)
	if err != nil {
		return nil, err
	}
	n := change(row.Notification.Value)
	if n != nil {
		if err := n.normalize(); err != nil {
			return nil, err
		}
		if n.Secret == "" {
			n.Secret = s.newSecret()
		}
	}
	if err := writeRow(ctx, s, s.rows.buckets, b.Name, notificationSetting.delta(row, stamp, n)); err != nil {
		return nil, err
	}
	err = s.setNotifierConsumer(ctx, b, n != nil)
	return n, quorum.WrapPartialFailure(fmt.Sprintf("notification of bucket %q", b.Name), err)
}

// setNotifierConsumer adds or removes Notifier as a consumer of the bucket's changes. It then rereads the bucket's
// row and repeats if necessary, so that the consumer set matches the winner of concurrent updates.
func (s *Store) setNotifierConsumer(ctx context.Context, b Bucket, on bool) error {
	for {
		err := s.SetConsumers(ctx, b, func(c ChangeConsumers) ChangeConsumers {
			if on {
				return c | Notifier
			}
			return c &^ Notifier
		})
		if err != nil {
			return err
		}
		row, _, err := s.readSameBucketForChange(ctx, b)
		if err != nil || on == (row.Notification.Value != nil) {
			return err
		}
		on = !on
	}
}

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

// Events of which a webhook is told, by the names that S3 gives them.
const (
	EventPut       = "ObjectCreated:Put"
	EventCompleted = "ObjectCreated:CompleteMultipartUpload"
	EventDeleted   = "ObjectRemoved:Delete"
	EventMarker    = "ObjectRemoved:DeleteMarkerCreated"
	EventTagging   = "ObjectTagging:Put"
)

// events are all of them, and the patterns of a notification that names none.
var (
	events        = []string{EventPut, EventCompleted, EventDeleted, EventMarker, EventTagging}
	defaultEvents = []string{"ObjectCreated:*", "ObjectRemoved:*"}
)

// ErrInvalidNotification means that a Notification cannot be used.
var ErrInvalidNotification = errors.New("invalid notification")

// Notification says what a webhook is told of a bucket.
type Notification struct {
	URL string `cbor:"1,keyasint"`
	// Events are names of events. At the end of one, * stands for anything.
	Events []string `cbor:"2,keyasint"`
	// Prefix and Suffix are those of the keys that it is about.
	Prefix string `cbor:"3,keyasint,omitempty"`
	Suffix string `cbor:"4,keyasint,omitempty"`
	// Secret signs what is sent.
	Secret string `cbor:"5,keyasint"`
}

// String returns the address, so that a log line does not reveal the secret.
func (n Notification) String() string { return n.URL }

// GoString returns the address, as String does.
func (n Notification) GoString() string { return n.URL }

// Wants reports whether the webhook is told of an event of a key.
func (n *Notification) Wants(event, key string) bool {
	return strings.HasPrefix(key, n.Prefix) && strings.HasSuffix(key, n.Suffix) &&
		slices.ContainsFunc(n.Events, func(pattern string) bool { return matches(pattern, event) })
}

func matches(pattern, event string) bool {
	start, open := strings.CutSuffix(pattern, "*")
	return event == pattern || open && strings.HasPrefix(event, start)
}

// keyMax bounds the prefix and the suffix, in bytes, as keys are.
const keyMax = 1024

// check completes a notification, and validates it.
func (n *Notification) check() error {
	if len(n.Events) == 0 {
		n.Events = defaultEvents
	}
	if _, err := outbound.ParseURL(n.URL); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidNotification, err)
	}
	if len(n.Events) > len(events) || len(n.Prefix) > keyMax || len(n.Suffix) > keyMax {
		return fmt.Errorf("%w: want at most %d events, and %d bytes of a key", ErrInvalidNotification,
			len(events), keyMax)
	}
	for _, pattern := range n.Events {
		if !slices.ContainsFunc(events, func(event string) bool { return matches(pattern, event) }) {
			return fmt.Errorf("%w: no event is named %.80q: want some of %s, or the first part and *",
				ErrInvalidNotification, pattern, strings.Join(events, ", "))
		}
	}
	return nil
}

// SetNotification changes which webhook is told of a bucket's changes, as a quorum of the voters knows it,
// and returns it; nil: none is. One without a secret gets a random one. The webhook is told of every write
// that begins after SetNotification has returned. Of two concurrent changes one wins.
//
// Errors: ErrInvalidNotification; ErrNoSuchBucket, also if the name now belongs to another bucket;
// quorum.ErrUnavailable while the bucket is being deleted; *quorum.Error. After the last two it may have
// changed in part: repeat the call.
func (s *Store) SetNotification(ctx context.Context, b Bucket,
	change func(now *Notification) *Notification) (*Notification, error) {
	row, stamp, err := s.readSameForChange(ctx, b)
	if err != nil {
		return nil, err
	}
	n := change(row.Notification.Value)
	if n != nil {
		if err := n.check(); err != nil {
			return nil, err
		}
		if n.Secret == "" {
			n.Secret = s.newSecret()
		}
	}
	if err := write(ctx, s, s.rows.buckets, b.Name, notificationSetting.delta(row, stamp, n)); err != nil {
		return nil, err
	}
	err = s.setNotifier(ctx, b, n != nil)
	return n, quorum.Incomplete(fmt.Sprintf("notification of bucket %q", b.Name), err)
}

// setNotifier has changes kept for the notifier, or not. Then it looks at the bucket's row again, so that the
// last one of several concurrent changes is followed.
func (s *Store) setNotifier(ctx context.Context, b Bucket, on bool) error {
	for {
		err := s.SetConsumers(ctx, b, func(c Consumer) Consumer {
			if on {
				return c | Notifier
			}
			return c &^ Notifier
		})
		if err != nil {
			return err
		}
		row, _, err := s.readSameForChange(ctx, b)
		if err != nil || on == (row.Notification.Value != nil) {
			return err
		}
		on = !on
	}
}

package bucket

import (
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt/outbound"
	"granary/core/store/identity"
	"granary/core/store/internal/global"
)

// Limits on the bucket patterns of a shared webhook.
const (
	webhookPatternsMax = 100
	patternMax         = 255 // bytes
)

// webhookName matches the names of shared webhooks, which follow the rules for SQS queue names.
var webhookName = regexp.MustCompile(`^[A-Za-z0-9_-]{1,80}$`)

// ErrNoSuchWebhook means that a webhook does not exist, or is not available to a bucket.
var ErrNoSuchWebhook = errors.New("no such webhook")

// Webhook is a shared webhook: a destination for event notifications that an operator defines for the whole
// cluster, and that S3 clients select by its ARN. Clients never learn its URL or secret.
type Webhook struct {
	Name   string `cbor:"1,keyasint,omitempty"`
	URL    string `cbor:"2,keyasint,omitempty"`
	Secret string `cbor:"3,keyasint,omitempty"` // the key with which deliveries are signed
	// Buckets restricts the webhook to the buckets whose names match one of these patterns, in the syntax of
	// path.Match. If it is empty, every bucket may use the webhook.
	Buckets []string `cbor:"4,keyasint,omitempty"`
}

// ARN returns the name by which S3 clients select the webhook.
func (w Webhook) ARN() string { return "arn:aws:sqs:::" + w.Name }

// String returns the webhook's name, so that logging it does not reveal its secret.
func (w Webhook) String() string { return w.Name }

// GoString returns the same as String, to keep the secret out of logs.
func (w Webhook) GoString() string { return w.Name }

// CheckWebhookName checks that name is a valid name for a shared webhook.
//
// Errors: ErrInvalidNotification.
func CheckWebhookName(name string) error {
	if !webhookName.MatchString(name) {
		return fmt.Errorf("%w: the webhook name %.90q must consist of 1 to 80 letters, digits, hyphens and "+
			"underscores", ErrInvalidNotification, name)
	}
	return nil
}

func (w Webhook) validate() error {
	if _, err := outbound.ParseURL(w.URL); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidNotification, err)
	}
	if len(w.Buckets) > webhookPatternsMax {
		return fmt.Errorf("%w: at most %d bucket patterns are allowed", ErrInvalidNotification, webhookPatternsMax)
	}
	for _, pattern := range w.Buckets {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" || len(pattern) > patternMax {
			return fmt.Errorf("%w: %.80q is neither a bucket name nor a pattern such as app-*",
				ErrInvalidNotification, pattern)
		}
	}
	return CheckWebhookName(w.Name)
}

// isAvailableTo reports whether the webhook exists and a bucket may use it.
func (w Webhook) isAvailableTo(bucket string) bool {
	return w.URL != "" && (len(w.Buckets) == 0 || slices.ContainsFunc(w.Buckets, func(pattern string) bool {
		matches, _ := path.Match(pattern, bucket) // validate has checked the pattern
		return matches
	}))
}

var kindWebhook = codec.Register(0x5a, 1, "webhook row")

// webhookRow is a row of the webhook table. Its sort key is the webhook's name, and a deleted webhook has the
// zero value.
type webhookRow struct {
	State crdt.LWW[Webhook] `cbor:"1,keyasint"`
}

// Join implements crdt.Lattice.
func (w webhookRow) Join(o webhookRow) webhookRow { return webhookRow{State: w.State.Join(o.State)} }

// MaxStamp implements global.TimestampedRow.
func (w webhookRow) MaxStamp() hlc.Stamp { return w.State.Stamp }

// SetWebhook creates or changes a shared webhook, and returns it with its secret. If w has no secret, it gets a
// random one, unless it exists with the same URL and newSecret is not set: another receiver must not learn the
// old secret. Undelivered events are sent to the new URL.
//
// Errors: ErrInvalidNotification; *quorum.Error.
func (s *ClusterStore) SetWebhook(ctx context.Context, w Webhook, newSecret bool) (Webhook, error) {
	if err := w.validate(); err != nil {
		return w, err
	}
	err := s.editWebhook(ctx, w.Name, func(now Webhook) (Webhook, error) {
		if w.Secret == "" && now.URL == w.URL && !newSecret {
			w.Secret = now.Secret
		} else if w.Secret == "" {
			w.Secret = identity.NewSecret(s.env)
		}
		return w, nil
	})
	return w, err
}

// editWebhook replaces a shared webhook with the result of edit, under its edit lock. A missing one is the zero value.
func (s *ClusterStore) editWebhook(ctx context.Context, name string, edit func(Webhook) (Webhook, error)) error {
	return s.withEditLock(ctx, "webhook "+name, func(ctx context.Context, l *editLock) error {
		row, err := global.ReadQuorum(ctx, s.global, s.webhooks, "webhook", name)
		if err != nil {
			return err
		}
		next, err := edit(row.State.Value)
		if err != nil {
			return err
		}
		stamp, err := l.stampAfter(ctx, row.MaxStamp())
		if err != nil {
			return err
		}
		row.State = crdt.LWW[Webhook]{Stamp: stamp, Value: next}
		return global.Write(ctx, s.global, s.webhooks, name, row)
	})
}

// DeleteWebhook deletes a shared webhook. Rules that name it remain, and their events wait for a new webhook of
// that name.
//
// Errors: ErrNoSuchWebhook; *quorum.Error.
func (s *ClusterStore) DeleteWebhook(ctx context.Context, name string) error {
	missing := fmt.Errorf("%w: %.90q", ErrNoSuchWebhook, name)
	if CheckWebhookName(name) != nil {
		return missing
	}
	return s.editWebhook(ctx, name, func(now Webhook) (Webhook, error) {
		if now.URL == "" {
			return now, missing
		}
		return Webhook{}, nil
	})
}

// WebhookFor looks up a shared webhook on behalf of a bucket. The result is at most a few seconds old, and a
// failure is confirmed with a quorum.
//
// Errors: ErrNoSuchWebhook, including when the bucket may not use the webhook; *quorum.Error.
func (s *Store) WebhookFor(ctx context.Context, bucket, name string) (Webhook, error) {
	if err := s.AwaitLease(ctx); err != nil {
		return Webhook{}, err
	}
	row, err := global.ReadLocal(s.global, s.rows.webhooks, name)
	if err == nil && !row.State.Value.isAvailableTo(bucket) {
		row, err = global.ReadQuorum(ctx, s.global, s.rows.webhooks, "webhook", name)
	}
	if err == nil && !row.State.Value.isAvailableTo(bucket) {
		return Webhook{}, fmt.Errorf("%w for bucket %q: %q", ErrNoSuchWebhook, bucket, name)
	}
	return row.State.Value, err
}

// Webhooks returns the shared webhooks in this node's copy, ordered by name.
func (s *ClusterStore) Webhooks() (all []Webhook, err error) {
	err = global.ScanLocal(s.global, s.webhooks, "", func(_ string, row webhookRow) {
		if row.State.Value.URL != "" {
			all = append(all, row.State.Value)
		}
	})
	return all, err
}

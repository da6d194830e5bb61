package bucket

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt/outbound"
	"granary/core/store/identity"
)

// SetPrivateWebhook adds a private webhook to a bucket, or changes the events and filters of the one with the same
// URL, and returns it with its secret. An existing webhook keeps its secret unless newSecret is set. Without
// events, it receives those that create or remove objects. S3 clients can neither see nor remove it.
//
// Every write that starts after SetPrivateWebhook returns produces its events.
//
// Errors: ErrInvalidNotification; ErrNoSuchBucket, including when the bucket was recreated;
// quorum.ErrUnavailable while the bucket is being deleted; *quorum.Error. After either of the last two, the
// change may be partially applied and the call should be repeated.
func (s *Store) SetPrivateWebhook(ctx context.Context, b Bucket, n NotificationRule, newSecret bool) (
	NotificationRule, error) {
	if len(n.Events) == 0 {
		n.Events = defaultEvents
	}
	if _, err := outbound.ParseURL(n.URL); err != nil {
		return n, fmt.Errorf("%w: %w", ErrInvalidNotification, err)
	}
	if err := n.validate(); err != nil {
		return n, err
	}

	n.Secret = identity.NewSecret(s.env)
	err := s.changeRules(ctx, b, privateWebhooksSetting, privateFeeds, func(all []NotificationRule) []NotificationRule {
		i := slices.IndexFunc(all, func(o NotificationRule) bool { return o.URL == n.URL })
		if i < 0 {
			return append(all, n)
		}
		if !newSecret {
			n.Secret = all[i].Secret
		}
		all[i] = n
		return all
	})
	return n, err
}

// SetNotificationRules replaces a bucket's S3 notification configuration; no rules remove it. A rule without an ID
// gets a random one. The caller checks the rules' shared webhooks with WebhookFor.
//
// Guarantees and errors are those of SetPrivateWebhook.
func (s *Store) SetNotificationRules(ctx context.Context, b Bucket, rules []NotificationRule) error {
	if len(rules) > notificationRulesMax {
		return fmt.Errorf("%w: at most %d rules are allowed", ErrInvalidNotification, notificationRulesMax)
	}
	rules = slices.Clone(rules)
	for i, n := range rules {
		if err := n.validate(); err != nil {
			return err
		}
		if n.ID == "" {
			rules[i].ID = hex.EncodeToString(s.env.Secret(16))
		} else if slices.ContainsFunc(rules[:i], func(o NotificationRule) bool { return o.ID == n.ID }) {
			return fmt.Errorf("%w: several rules have the ID %q", ErrInvalidNotification, n.ID)
		}
	}
	return s.changeRules(ctx, b, notificationRulesSetting, sharedFeeds,
		func([]NotificationRule) []NotificationRule { return rules })
}

// RemoveNotifications removes the rules of a bucket that send events to a destination, which is the URL of a
// private webhook or the name of a shared one, and discards its backlog. An empty destination selects all rules.
//
// Errors: ErrNoSuchWebhook if no rule has the destination; otherwise as SetPrivateWebhook.
func (s *Store) RemoveNotifications(ctx context.Context, b Bucket, destination string) error {
	found := destination == ""
	remove := func(all []NotificationRule) []NotificationRule {
		return slices.DeleteFunc(all, func(n NotificationRule) bool {
			selected := destination == "" || n.Destination() == destination
			found = found || selected
			return selected
		})
	}

	if err := s.changeRules(ctx, b, privateWebhooksSetting, privateFeeds, remove); err != nil {
		return err
	}
	if err := s.changeRules(ctx, b, notificationRulesSetting, sharedFeeds, remove); err != nil {
		return quorum.WrapPartialFailure(fmt.Sprintf("notifications of bucket %q", b.Name), err)
	}
	if !found {
		return fmt.Errorf("bucket %q: %w: %.200q", b.Name, ErrNoSuchWebhook, destination)
	}
	return nil
}

// changeRules applies change to a copy of one of a bucket's rule lists, as read from a quorum, stores the result
// and updates the bucket's change feeds.
func (s *Store) changeRules(ctx context.Context, b Bucket, list setting[ruleList], pool ChangeConsumers,
	change func([]NotificationRule) []NotificationRule) error {
	// The lock also covers the feeds, because concurrent changes of the name's register can fail each other.
	return s.withSettingsLock(ctx, b.Name, func(ctx context.Context, _ *editLock) error {
		empty := false
		err := s.editSameRow(ctx, b, func(row bucketRow, delta *bucketRow, stamp hlc.Stamp) error {
			now := list(&row).Value
			next, err := now.replace(change(slices.Clone(now.Rules)), pool)
			empty = len(now.Rules)+len(next.Rules) == 0
			if !empty {
				list.assign(delta, stamp, next)
			}
			return err
		})
		if err != nil {
			return err
		}
		if empty {
			return nil
		}
		err = s.SyncNotificationFeeds(ctx, b)
		return quorum.WrapPartialFailure(fmt.Sprintf("notifications of bucket %q", b.Name), err)
	})
}

// SyncNotificationFeeds enables the change feeds of a bucket's notification destinations, and disables the feeds
// of removed destinations. It completes an interrupted change of the rules.
//
// A feed is enabled only after its rule is stored. If a feed was enabled before the rules are read and they do not
// use it, its rule has therefore been removed, and a concurrent change cannot lose its new feed. A concurrent
// change can leave an unused feed enabled until the next call.
//
// Errors: as SetConsumers.
func (s *Store) SyncNotificationFeeds(ctx context.Context, b Bucket) error {
	enabled, err := s.ConsumersOf(b.ID)
	if err != nil {
		return err
	}
	row, _, err := s.readSameBucketForChange(ctx, b)
	if err != nil {
		return err
	}
	enabled &^= Replicator
	used := feedsOf(row.PrivateWebhooks.Value.Rules) | feedsOf(row.NotificationRules.Value.Rules)
	if enabled|used == 0 {
		return nil
	}
	return s.SetConsumers(ctx, b, func(c ChangeConsumers) ChangeConsumers { return c&^enabled | used })
}

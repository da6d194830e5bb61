package bucket

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// Limits of a bucket's notification rules.
const (
	// DestinationsMax limits the private webhooks of a bucket, and separately the shared webhooks that its rules
	// name. Every write stores one change row per destination.
	DestinationsMax = 8
	// notificationRulesMax is S3's limit on the rules of a notification configuration.
	notificationRulesMax = 100
	ruleEventsMax        = 32
	ruleIDMax            = 255 // bytes
	// keyMax limits the length of the prefix and suffix filters in bytes. It equals the maximum length of an
	// object key.
	keyMax = 1024
)

// ErrInvalidNotification means that a notification configuration is invalid.
var ErrInvalidNotification = errors.New("invalid notification")

// NotificationRule sends some of a bucket's events to a destination. An operator's rule has a URL and a Secret,
// and is called a private webhook. An S3 client's rule has an ID, an ARN and the name of a shared Webhook.
type NotificationRule struct {
	URL string `cbor:"1,keyasint,omitempty"`
	// Events lists the event types to send. A trailing * matches any suffix.
	Events []string `cbor:"2,keyasint"`
	// Prefix and Suffix restrict the rule to matching object keys.
	Prefix string `cbor:"3,keyasint,omitempty"`
	Suffix string `cbor:"4,keyasint,omitempty"`
	// Secret is the key with which deliveries to URL are signed.
	Secret string `cbor:"5,keyasint,omitempty"`
	// ID identifies the rule in its events.
	ID string `cbor:"6,keyasint,omitempty"`
	// ARN is the destination as the client wrote it, and Webhook the name of the shared webhook that it denotes.
	ARN     string `cbor:"7,keyasint,omitempty"`
	Webhook string `cbor:"8,keyasint,omitempty"`
	// Feed is the consumer whose change feed holds the destination's backlog. The Store assigns it. The rules of
	// one destination share a feed, and no two destinations do, so that one cannot delay another.
	Feed ChangeConsumers `cbor:"9,keyasint,omitempty"`
}

// Destination returns the name of the rule's shared webhook, or the URL of its private webhook.
func (n NotificationRule) Destination() string { return cmp.Or(n.Webhook, n.URL) }

// String returns the destination, so that logging a rule does not reveal its secret.
func (n NotificationRule) String() string { return n.Destination() }

// GoString returns the same as String, to keep the secret out of logs.
func (n NotificationRule) GoString() string { return n.Destination() }

// Matches reports whether an event on an object key passes the rule's filters.
func (n NotificationRule) Matches(event, key string) bool {
	return n.matchesFilter(strings.HasPrefix, key, n.Prefix) && n.matchesFilter(strings.HasSuffix, key, n.Suffix) &&
		slices.ContainsFunc(n.Events, func(pattern string) bool { return matchesEvent(pattern, event) })
}

// matchesFilter applies a prefix or suffix filter to a key. AWS requires the filters of S3 clients to be
// URL-encoded, whereas other stores take them literally, so both forms match.
func (n NotificationRule) matchesFilter(has func(key, filter string) bool, key, filter string) bool {
	decoded, err := url.QueryUnescape(filter)
	return has(key, filter) || (n.Webhook != "" && err == nil && has(key, decoded))
}

// validate checks the rule's ID, events and filters.
func (n NotificationRule) validate() error {
	if len(n.Events) == 0 || len(n.Events) > ruleEventsMax || len(n.ID) > ruleIDMax ||
		max(len(n.Prefix), len(n.Suffix)) > keyMax {
		return fmt.Errorf("%w: a rule must have 1 to %d events, an ID of at most %d bytes, and a prefix and suffix "+
			"of at most %d bytes", ErrInvalidNotification, ruleEventsMax, ruleIDMax, keyMax)
	}
	for _, pattern := range n.Events {
		if err := CheckEventPattern(pattern); err != nil {
			return err
		}
	}
	return nil
}

// ruleList is the stored form of either a bucket's private webhooks or its S3 notification configuration.
type ruleList struct {
	Rules []NotificationRule `cbor:"1,keyasint,omitempty"`
	// LastFeed is the feed that was assigned last. The changes of a removed destination stay in its feed for some
	// days, so feeds are assigned in rotation to keep them from the next destination.
	LastFeed ChangeConsumers `cbor:"2,keyasint,omitempty"`
}

// replace returns the list with other rules. A destination keeps its feed, and a new one gets the next unused
// feed of pool.
//
// Errors: ErrInvalidNotification if the rules have too many destinations.
func (l ruleList) replace(rules []NotificationRule, pool ChangeConsumers) (ruleList, error) {
	next := ruleList{LastFeed: l.LastFeed}
	for _, n := range rules {
		known := slices.Concat(l.Rules, next.Rules)
		i := slices.IndexFunc(known, func(o NotificationRule) bool { return o.Destination() == n.Destination() })
		if i >= 0 {
			n.Feed = known[i].Feed
		} else {
			next.LastFeed = (pool &^ feedsOf(known)).firstAfter(next.LastFeed)
			n.Feed = next.LastFeed
		}
		next.Rules = append(next.Rules, n)
		if len(feedsOf(next.Rules).Split()) > DestinationsMax {
			return l, fmt.Errorf("%w: at most %d destinations are allowed", ErrInvalidNotification, DestinationsMax)
		}
	}
	return next, nil
}

func feedsOf(rules []NotificationRule) (all ChangeConsumers) {
	for _, n := range rules {
		all |= n.Feed
	}
	return all
}

// NotificationFeeds returns the feeds of all of the bucket's notification destinations.
func (b *Bucket) NotificationFeeds() ChangeConsumers {
	return feedsOf(b.PrivateWebhooks) | feedsOf(b.NotificationRules)
}

// RulesOfFeed returns the rules of the destination that consumes a feed, or nil if there is none.
func (b *Bucket) RulesOfFeed(feed ChangeConsumers) (rules []NotificationRule) {
	for _, n := range slices.Concat(b.PrivateWebhooks, b.NotificationRules) {
		if n.Feed == feed {
			rules = append(rules, n)
		}
	}
	return rules
}

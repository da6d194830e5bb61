package bucket

import (
	"fmt"
	"testing"

	"granary/core/lib/codec"
)

// TestSingleWebhookFormat checks that the webhook of a row in the earlier format keeps its secret, its backlog and
// its events about expired objects.
func TestSingleWebhookFormat(t *testing.T) {
	raw, err := codec.Seal(kindBucket, 1, NotificationRule{URL: "http://a/", Events: []string{"ObjectRemoved:*"},
		Suffix: ".jpg", Secret: "s"})
	if err != nil {
		t.Fatal(err)
	}
	list, err := codec.Load[ruleList](raw, kindBucket)
	if err != nil {
		t.Fatal(err)
	}
	if list, err = list.replace(append(list.all(), NotificationRule{URL: "http://b/"}), privateFeeds); err != nil {
		t.Fatal(err)
	}
	all := list.all()
	if len(all) != 2 || all[0].Secret != "s" || all[0].Feed != Notifier || all[1].Feed == Notifier ||
		!all[0].Matches(EventExpired, "a.jpg") {
		t.Errorf("%v with feeds %b", all, feedsOf(all))
	}
}

// TestFeedsRotate checks that a feed is reused only after all others of its pool.
func TestFeedsRotate(t *testing.T) {
	for _, pool := range []ChangeConsumers{privateFeeds, sharedFeeds} {
		var list ruleList
		feeds := pool.Split()
		for i := range 2 * len(feeds) {
			list, _ = list.replace([]NotificationRule{{Webhook: fmt.Sprint(i)}}, pool)
			if got, want := list.Rules[0].Feed, feeds[i%len(feeds)]; got != want || got == Replicator {
				t.Fatalf("destination %d has feed %b, want %b", i, got, want)
			}
		}
	}
}

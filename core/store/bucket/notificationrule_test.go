package bucket

import (
	"fmt"
	"testing"
)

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

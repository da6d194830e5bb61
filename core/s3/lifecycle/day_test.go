package lifecycle

import (
	"testing"
	"time"
)

// TestShortDay checks that all actions count in the configured day, and that a rule's date does not.
func TestShortDay(t *testing.T) {
	const day = DayLength(10 * time.Second)
	midnight := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	written, due := midnight.Add(4*time.Second), midnight.Add(30*time.Second)
	rules := Rules{{Days: 2, NoncurrentDays: 2, UploadDays: 2}}
	for now, want := range map[time.Time]bool{due.Add(-time.Millisecond): false, due: true} {
		o := rules.NewEvaluator(day, now, "key")
		o.Add(Version{Modified: written})
		noncurrent := o.Add(Version{Modified: midnight})
		current, upload := o.CurrentAction() == Expire, rules.ShouldAbortUpload(day, now, "key", written, written)
		if current != want || noncurrent != want || upload != want {
			t.Errorf("at %v: current %v, noncurrent %v, upload %v, want %v", now, current, noncurrent, upload, want)
		}
	}
	date := midnight.AddDate(0, 0, 1)
	if got, _, _ := (Rules{{Date: date.Unix()}}).ExpirationTime(day, "key", Version{}); !got.Equal(date) {
		t.Errorf("a rule with the date %v expires objects at %v", date, got)
	}
}

package rt_test

import (
	"math"
	"testing"
	"time"

	"granary/core/rt"
)

func TestBackoffDoublesUpToMax(t *testing.T) {
	b := rt.Backoff{Min: time.Second, Max: 5 * time.Second}
	for retry, seconds := range []time.Duration{1, 2, 4, 5, 5} {
		if got, want := b.Delay(retry), seconds*time.Second; got != want {
			t.Errorf("Delay(%d) = %v, want %v", retry, got, want)
		}
	}
}

// TestBackoffNextMatchesDelay runs long enough that an unguarded doubling would overflow.
func TestBackoffNextMatchesDelay(t *testing.T) {
	policies := []rt.Backoff{{Min: 1, Max: 1}, {Min: 3, Max: 24}, {Min: 3, Max: 25}, {Min: 3, Max: math.MaxInt64}}
	for _, b := range policies {
		var delay time.Duration
		for retry := range 100 {
			if delay = b.Next(delay); delay != b.Delay(retry) {
				t.Fatalf("%+v, retry %d: Next = %v, Delay = %v", b, retry, delay, b.Delay(retry))
			}
		}
	}
}

package link

import (
	"testing"
	"time"
)

func TestStretchTimeout(t *testing.T) {
	const base = 3 * time.Second
	for _, c := range []struct{ rtt, want time.Duration }{
		{0, base},
		{300 * time.Millisecond, base},
		{SlowRTT, base},
		{2 * time.Second, 12 * time.Second},
		{time.Hour, 15 * time.Second},
	} {
		if got := StretchTimeout(base, c.rtt); got != c.want {
			t.Errorf("at a round trip of %v: %v, want %v", c.rtt, got, c.want)
		}
	}
}

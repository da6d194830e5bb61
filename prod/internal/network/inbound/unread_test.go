package inbound

import (
	"testing"
	"time"
)

// The receive buffer is limited from the first read and after each pause, and is free while the
// server reads steadily.
func TestUnreadLimiter(t *testing.T) {
	limited, now := false, time.Unix(1, 0)
	u := unreadLimiter{limit: func(on bool) bool { limited = on; return true }}
	clock := func() time.Time { return now }
	for _, step := range []struct {
		name  string
		pause time.Duration
		bytes int
		want  bool
	}{
		{name: "the first read", pause: 0, bytes: 1000, want: true},
		{name: "an upload after a pause", pause: time.Minute, bytes: steadyBytes - 1, want: true},
		{name: "not yet steady", pause: pauseMin - 1, bytes: 1, want: true},
		{name: "steady", pause: 0, bytes: 1000, want: false},
		{name: "backpressure", pause: pauseMin, bytes: steadyBytes, want: true},
		{name: "continued backpressure", pause: pauseMin, bytes: steadyBytes, want: true},
		{name: "steady again", pause: 0, bytes: 1, want: false},
	} {
		now = now.Add(step.pause)
		if u.beforeRead(clock); limited != step.want {
			t.Errorf("%s: limited is %v, want %v", step.name, limited, step.want)
		}
		now = now.Add(time.Second) // waiting for the client is not a pause
		u.afterRead(step.bytes, clock)
	}
}

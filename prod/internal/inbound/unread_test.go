package inbound

import (
	"testing"
	"time"
)

// The receive buffer is limited from the start of an upload and after each pause, and is free while the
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
		{"a small request", 0, 1000, false},
		{"a pause between small requests", time.Minute, bulkBytes, false},
		{"the start of an upload", 0, steadyBytes - 1, true},
		{"not yet steady", pauseMin - 1, 1, true},
		{"steady", 0, 1000, false},
		{"backpressure", pauseMin, steadyBytes, true},
		{"continued backpressure", pauseMin, steadyBytes, true},
		{"steady again", 0, 1, false},
	} {
		now = now.Add(step.pause)
		if u.beforeRead(clock); limited != step.want {
			t.Errorf("%s: limited is %v, want %v", step.name, limited, step.want)
		}
		now = now.Add(time.Second) // waiting for the client is not a pause
		u.afterRead(step.bytes, clock)
	}
}

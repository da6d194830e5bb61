package congestion

import (
	"testing"
	"time"
)

func TestStates(t *testing.T) {
	var now time.Duration
	m := NewMonitor(func() time.Duration { return now })
	for _, tt := range []struct {
		name       string
		count      int
		step, idle time.Duration
		want       State
	}{
		{name: "busy with short steps", count: 1000, step: longStep - 1, want: Normal},
		{name: "light load with long steps", count: 100, step: 2 * time.Second, idle: time.Minute, want: Congested},
		{name: "a burst", count: 60, step: time.Second, want: Congested},
		{name: "a lasting overload", count: 600, step: time.Second, idle: time.Millisecond, want: Bottleneck},
		{name: "throttled", count: 600, step: 100 * time.Millisecond, want: Bottleneck},
		{name: "the load has ended", count: 1, step: time.Second, idle: time.Minute, want: Congested},
		{name: "idle", count: 1, idle: time.Minute, want: Normal},
	} {
		for range tt.count {
			m.BeginStep()
			now += tt.step
			m.EndStep()
			now += tt.idle
		}
		if got := m.State(); got != tt.want {
			t.Errorf("%s: state %d, want %d", tt.name, got, tt.want)
		}
	}
}

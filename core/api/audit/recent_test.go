package audit

import (
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/rt"
	"granary/sim/sched"
)

// TestRecent checks that requests are counted per minute and dropped after an hour, and that the list of
// denied requests is bounded.
func TestRecent(t *testing.T) {
	s, done := sched.New(sched.Options{Seed: 1}), false
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{}, "node")
	env.Go("test", func() {
		r := NewRecentRequests(env)
		for range 2 * deniedMax {
			r.Add(Entry{API: "admin", Status: 401})
		}
		for _, status := range []int{403, 503, 200, 404} {
			r.Add(Entry{API: "s3", Status: status, Sent: 2, Received: 1, Key: strings.Repeat("k", 9000)})
		}
		if l := r.Denied(); len(l) != deniedMax || l[0].Status != 503 || len(l[0].Key) != textMax {
			t.Errorf("%d refusals, the first %+v", len(l), l[0])
		}
		env.Sleep(env.Background(), 150*time.Second)
		want := make([]MinuteStats, minutesMax)
		want[minutesMax-3] = MinuteStats{Requests: 4, Denied: 1, Failed: 1, Received: 4, Sent: 8}
		if got := r.TrafficByMinute(); !slices.Equal(got, want) {
			t.Errorf("after two minutes: %v", got)
		}
		env.Sleep(env.Background(), 3*time.Hour)
		if got := r.TrafficByMinute(); !slices.Equal(got, make([]MinuteStats, minutesMax)) {
			t.Errorf("after hours: %v", got)
		}
		done = true
	})
	if err := s.RunUntil(4*time.Hour, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
}

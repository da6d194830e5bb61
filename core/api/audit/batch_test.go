package audit

import (
	"testing"

	"granary/core/rt"
	"granary/sim/sched"
)

// TestBatchIsOneRequest checks that the per-object entries of a batch count neither as requests nor as denied
// requests.
func TestBatchIsOneRequest(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	defer s.Stop()
	r := NewRecentRequests(s.NewEnv(rt.NodeID{1}, "node"))
	r.Add(Entry{API: "s3", Status: 403, Batch: true})
	r.Add(Entry{API: "s3", Status: 200})
	if last := r.TrafficByMinute()[minutesMax-1]; last != (MinuteStats{Requests: 1}) || len(r.Denied()) > 0 {
		t.Errorf("%+v, refusals %v", last, r.Denied())
	}
}

package audit

import (
	"testing"

	"granary/core/rt"
	"granary/sim/sched"
)

// TestBatchIsOneRequest: the entries of a request's objects count neither as requests nor as refusals.
func TestBatchIsOneRequest(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	defer s.Stop()
	r := NewRecent(s.NewEnv(rt.NodeID{1}, "node"))
	r.Add(Entry{API: "s3", Status: 403, Batch: true})
	r.Add(Entry{API: "s3", Status: 200})
	if last := r.Traffic()[minutesMax-1]; last != (Minute{Requests: 1}) || len(r.Refusals()) > 0 {
		t.Errorf("%+v, refusals %v", last, r.Refusals())
	}
}

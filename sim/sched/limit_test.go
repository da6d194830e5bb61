package sched

import (
	"testing"

	"granary/core/rt"
)

func TestBatchLimit(t *testing.T) {
	const production = 256
	seen := map[int]bool{}
	for seed := range uint64(400) {
		plain := New(Options{Seed: seed}).NewEnv(rt.NodeID{'a'}, "a")
		if got := plain.BatchLimit("rows", production); got != production {
			t.Fatalf("seed %d: the limit is %d without TinyLimits", seed, got)
		}

		s := New(Options{Seed: seed, TinyLimits: true})
		value := s.NewEnv(rt.NodeID{'a'}, "a").BatchLimit("rows", production)
		if value < 1 || (value > 15 && value != production) {
			t.Errorf("seed %d: the limit is %d, want 1 to 15, or %d", seed, value, production)
		}
		seen[value] = true

		// The value depends neither on the node nor on the limits that were used before.
		other := New(Options{Seed: seed, TinyLimits: true}).NewEnv(rt.NodeID{'b'}, "b")
		other.BatchLimit("bytes", 1<<20)
		if got := other.BatchLimit("rows", production); got != value {
			t.Errorf("seed %d: the limit is %d on one node and %d on another", seed, value, got)
		}
	}
	if !seen[1] || !seen[2] || !seen[15] || !seen[production] {
		t.Errorf("the seeds drew only %v", seen)
	}
}

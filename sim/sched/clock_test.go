package sched

import (
	"math"
	"testing"
	"time"

	"granary/core/rt"
)

// TestClockStart checks that each incarnation's monotonic clock starts at its own value, and then advances
// with virtual time.
func TestClockStart(t *testing.T) {
	s := New(Options{Seed: 1, ClockStartMax: time.Hour})
	defer s.Stop()
	seen := map[time.Duration]bool{}
	for range 5 {
		env := s.NewEnv(rt.NodeID{}, "node")
		start := env.Now()
		if start <= 0 || start > time.Hour || seen[start] {
			t.Errorf("the clock starts at %v; earlier incarnations: %v", start, seen)
		}
		seen[start] = true
		if err := s.Run(time.Second); err != nil || env.Now() != start+time.Second {
			t.Errorf("a second after %v the clock reads %v: %v", start, env.Now(), err)
		}
	}
}

// TestMaxTimeoutDoesNotOverflow checks that the deadline of a very long timeout does not wrap around into the
// past.
func TestMaxTimeoutDoesNotOverflow(t *testing.T) {
	s := New(Options{})
	defer s.Stop()
	if err := s.Run(time.Second); err != nil {
		t.Fatal(err)
	}
	env := s.NewEnv(rt.NodeID{}, "node")
	ctx, cancel := env.WithTimeout(env.Background(), math.MaxInt64)
	defer cancel()
	if err := s.Run(time.Hour); err != nil {
		t.Fatal(err)
	}
	if left, _ := env.Remaining(ctx); ctx.Err() != nil || left < time.Hour {
		t.Errorf("%v remain, error %v", left, ctx.Err())
	}
}

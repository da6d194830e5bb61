package transfer

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/sim/sched"
)

func TestReadAll(t *testing.T) {
	for n := range 12 {
		got, err := readAllBounded(make([]byte, 0, 8), bytes.NewReader(make([]byte, n)))
		if (n <= 8 && (err != nil || len(got) != n)) || (n > 8 && !errors.Is(err, local.ErrCorrupt)) {
			t.Errorf("%d bytes into 8: %d, %v", n, len(got), err)
		}
	}
}

// inSim runs f as the only node of a simulation.
func inSim(t testing.TB, f func(ctx context.Context, env *sched.Env)) *sched.Sched {
	t.Helper()
	s := sched.New(sched.Options{Seed: 1, Shuffle: true, YieldPerMille: 50})
	t.Cleanup(s.Stop)
	env, done := s.NewEnv(rt.NodeID{1}, "node"), false
	env.Go("test", func() { f(env.Background(), env); done = true })
	if err := s.RunUntil(time.Hour, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
	return s
}

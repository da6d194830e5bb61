package bolt

import (
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"granary/prod/internal/sched"
)

func TestPacerReleasesRoomAsCheckpointAdvances(t *testing.T) {
	for _, tt := range []struct{ filled, releasedAt float64 }{
		{filled: 0.5, releasedAt: 1},
		{filled: 0.6, releasedAt: 0.75},
		{filled: 0.85, releasedAt: 0.25},
		{filled: 1.5, releasedAt: 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, released := newCheckpointPacer(), make(chan struct{}, 1)
			p.begin()
			go func() { p.awaitRoom(tt.filled); released <- struct{}{} }()
			for _, remaining := range []float64{1, 0.75, 0.5, 0.25, 0} {
				p.setRemaining(remaining)
				synctest.Wait()
				if got, want := len(released) > 0, remaining <= tt.releasedAt; got != want {
					t.Errorf("%v filled, %v remaining: released: %v, want %v", tt.filled, remaining, got, want)
				}
			}
		})
	}
}

// TestOnlySlowDisksArePaced checks whether a commit waits for a checkpoint that makes no progress.
func TestOnlySlowDisksArePaced(t *testing.T) {
	for _, slow := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			opts := fast()
			opts.CheckpointBytes, opts.SlowDisk = 100_000, slow
			s, env := open(t, filepath.Join(t.TempDir(), "kv"), opts)
			defer env.(*sched.Env).Stop(time.Minute)
			defer s.Close()
			if err := put(s, "a", strings.Repeat("x", 70_000)); err != nil {
				t.Fatal(err)
			}
			s.pacer.begin()
			done := make(chan error, 1)
			go func() { done <- put(s, "b", "") }()
			synctest.Wait()
			if waits := len(done) == 0; waits != slow {
				t.Errorf("slow disk: %v, but the commit waits: %v", slow, waits)
			}
			time.Sleep(time.Second) // on the clock of the bubble
			if congested := s.IsCongested(); congested != slow {
				t.Errorf("slow disk: %v, but the store is congested: %v", slow, congested)
			}
			s.pacer.setRemaining(0.5)
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
	}
}

package bolt

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"granary/prod/internal/system/sched"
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

// After two crashes during one checkpoint, the active layer has no room left. A start can commit nevertheless, but
// further writes are paced.
func TestStartDoesNotWaitForResumedCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := outgrown()
		opts.CheckpointBytes = 64 * startupBytes
		m := newModel(t, 1, opts)
		defer m.store.env.(*sched.Env).Stop(time.Minute)
		(*commitEngine)(m.store).sealSegment() // its checkpoint never runs
		value := strings.Repeat("v", startupBytes)
		for i := range 13 {
			m.must(put(m.store, fmt.Sprint(i), value))
		}
		path := m.crash()
		m.store.commits.Fail(errors.New("abandoned"))
		m.store.Close()

		opts.CheckpointBytes = 8 * startupBytes
		s, env := open(t, path, opts)
		defer env.(*sched.Env).Stop(time.Minute)
		defer s.Close()
		m.must(s.checkpointTask.Wait())
		s.pacer.begin() // as if it were still running

		var commits atomic.Int32
		go func() {
			for _, v := range []string{"boot count", value, "more"} {
				if put(s, "key", v) == nil {
					commits.Add(1)
				}
			}
		}()
		synctest.Wait()
		if n := commits.Load(); n != 2 {
			t.Errorf("%d commits have completed during the checkpoint, want 2", n)
		}
		s.pacer.end()
	})
}

// No checkpoint competes with a start for the disk, whether it was interrupted or is due. Nothing waits for the end of
// the grace period either.
func TestNoCheckpointDuringStartupGrace(t *testing.T) {
	large := strings.Repeat("v", startupBytes)
	for name, end := range map[string]func(*Store) error{
		"writes":   func(s *Store) error { return errors.Join(put(s, "key", large), put(s, "key", "more")) },
		"snapshot": func(s *Store) error { return (*commitEngine)(s).checkpointAndWait() },
		"close":    (*Store).Close,
		"timeout":  func(s *Store) error { <-s.grace.Done(); return put(s, "key", "more") },
	} {
		for _, wasInterrupted := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				opts := outgrown()
				opts.CheckpointBytes = 64 * startupBytes
				m := newModel(t, 1, opts)
				defer m.store.env.(*sched.Env).Stop(time.Minute)
				for i := range 9 {
					m.must(put(m.store, fmt.Sprint(i), large))
				}
				if wasInterrupted {
					(*commitEngine)(m.store).sealSegment()
				}
				m.must(put(m.store, "last", "value"))
				path := m.crash()
				m.store.commits.Fail(errors.New("abandoned"))
				m.store.Close()

				opts.CheckpointBytes, opts.StartupGrace = 8*startupBytes, time.Minute
				s, env := open(t, path, opts)
				defer env.(*sched.Env).Stop(time.Minute)
				defer s.Close()
				m.must(put(s, "key", "boot count"))
				synctest.Wait()
				if s.appliedSegment.Load() != 0 {
					t.Fatalf("interrupted %t: a checkpoint has run during the start", wasInterrupted)
				}

				began := time.Now()
				m.must(end(s))
				synctest.Wait()
				hasWaited := time.Since(began) > time.Second
				if applied := s.appliedSegment.Load(); applied == 0 || hasWaited != (name == "timeout") {
					t.Errorf("%s, interrupted %t: %d segments applied after %v", name, wasInterrupted, applied,
						time.Since(began))
				}
			})
		}
	}
}

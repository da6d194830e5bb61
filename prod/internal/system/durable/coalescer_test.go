package durable

import (
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestSharedSyncCoversEarlierWrites checks that the run whose result Run returns covers all work done
// before the call, and that runs do not overlap.
func TestSharedSyncCoversEarlierWrites(t *testing.T) {
	const callers, calls = 16, 500
	var s Coalescer
	var done, covered atomic.Int64 // like renames, and those that a sync has made durable
	var inside atomic.Int32
	var runs int // by one run at a time
	var wg sync.WaitGroup
	for range callers {
		wg.Go(func() {
			for range calls {
				mine := done.Add(1)
				err := s.Run(func() error {
					if inside.Add(1) != 1 {
						t.Error("two runs at once")
					}
					runs++
					seen := done.Load()
					runtime.Gosched()
					covered.Store(seen)
					inside.Add(-1)
					return nil
				})
				if err != nil || covered.Load() < mine {
					t.Errorf("error %v; %d covered, %d asked", err, covered.Load(), mine)
				}
			}
		})
	}
	wg.Wait()
	t.Logf("%d runs for %d calls", runs, callers*calls)
}

// TestRoundsAreShared checks that all callers that arrive during one run share the next run.
func TestRoundsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Coalescer
		var runs atomic.Int32
		failure := errors.New("second run")
		act := func() error {
			n := runs.Add(1)
			time.Sleep(time.Second)
			if n == 2 {
				return failure
			}
			return nil
		}
		errs := make([]error, 10)
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() {
				if i > 0 {
					time.Sleep(time.Millisecond) // while the first run is under way
				}
				errs[i] = s.Run(act)
			})
		}
		wg.Wait()
		if runs.Load() != 2 {
			t.Errorf("%d runs, want 2", runs.Load())
		}
		for i, err := range errs {
			if (err == failure) != (i > 0) {
				t.Errorf("caller %d: %v", i, err)
			}
		}
		if err := s.Run(act); err != nil || runs.Load() != 3 {
			t.Errorf("a later call: %v after %d runs", err, runs.Load())
		}
	})
}

// TestRoundsAbandoned checks that all waiting callers fail if the goroutine running the action exits.
func TestRoundsAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Coalescer
		go s.Run(func() error { time.Sleep(time.Second); return nil })
		synctest.Wait()
		go s.Run(func() error { runtime.Goexit(); return nil })
		synctest.Wait()
		err := s.Run(func() error { t.Error("not ours to run"); return nil })
		if !errors.Is(err, errAbandoned) {
			t.Errorf("error %v, want errAbandoned", err)
		}
		if err := s.Run(func() error { return nil }); err != nil {
			t.Errorf("the next call: %v", err)
		}
	})
}

package kvtest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"

	"granary/core/lib/kv"
	"granary/core/rt"
)

func testStats(t *testing.T, env rt.Env, s kv.Store) {
	before := s.Stats()
	for i := range 5 {
		mustUpdate(t, env, s, func(w kv.Writer) { w.Put([]byte{byte(i)}, make([]byte, 1000)) })
	}
	after := s.Stats()
	if after.Updates-before.Updates != 5 || after.Commits-before.Commits != 5 || after.Queued != 0 {
		t.Errorf("5 updates one after the other: before %+v, after %+v", before, after)
	}
	if after.SizeBytes-after.FreeBytes < 5000 {
		t.Errorf("5,000 bytes stored, stats show %+v", after)
	}
}

func testClose(t *testing.T, h Harness) {
	h.Do(t, func(env rt.Env, s kv.Store) {
		mustUpdate(t, env, s, func(w kv.Writer) { w.Put([]byte("k"), []byte("v")) })
		for range 2 {
			if err := s.Close(); err != nil {
				t.Errorf("close: %v", err)
			}
		}
		ran := func(kv.Reader) error { t.Error("a function ran after close"); return nil }
		if err := s.View(ran); !errors.Is(err, kv.ErrClosed) {
			t.Errorf("view after close: %v", err)
		}
		err := s.Update(env.Background(), func(w kv.Writer) error { return ran(w) })
		if !errors.Is(err, kv.ErrClosed) {
			t.Errorf("update after close: %v", err)
		}
	})

	h.Do(t, func(env rt.Env, s kv.Store) {
		mustView(t, s, func(r kv.Reader) { checkEqual(t, "reopened", dumpAscending(r, nil, nil), "k=v") })
	})
}

func testCloseDrainsQueue(t *testing.T, h Harness) {
	var acked [20]bool
	h.Do(t, func(env rt.Env, s kv.Store) {
		g := rt.NewGroup(env, env.Background())
		for i := range acked {
			g.Go("update", func(ctx context.Context) error {
				err := s.Update(ctx, func(w kv.Writer) error {
					w.Put([]byte{byte(i)}, nil)
					return nil
				})
				if err != nil && !errors.Is(err, kv.ErrClosed) {
					t.Errorf("update: %v", err)
				}
				acked[i] = err == nil
				return nil
			})
		}

		env.Sleep(env.Background(), time.Microsecond)
		if err := s.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		g.Wait()
	})

	h.Do(t, func(env rt.Env, s kv.Store) {
		mustView(t, s, func(r kv.Reader) {
			for i, ok := range acked {
				if got := r.Get([]byte{byte(i)}) != nil; got != ok {
					t.Errorf("update %d: acknowledged %v, stored %v", i, ok, got)
				}
			}
		})
	})
}

// testCrashRecovery runs numbered updates and simulates a power failure. The recovered store must contain a
// prefix of the updates that includes every acknowledged update.
func testCrashRecovery(t *testing.T, open func(T) Harness) {
	if _, ok := open(t).(CrashHarness); !ok {
		return
	}
	rapid.Check(t, func(t *rapid.T) {
		h := open(t).(CrashHarness)
		acked := 0
		for range rapid.IntRange(1, 4).Draw(t, "crashes") {
			tasks := rapid.IntRange(1, 8).Draw(t, "tasks")
			after := time.Duration(rapid.IntRange(1, 20_000).Draw(t, "microseconds")) * time.Microsecond
			writeUntilCrash(t, h, tasks, after, &acked)
			h.Do(t, func(_ rt.Env, s kv.Store) {
				mustView(t, s, func(r kv.Reader) { acked = checkRecoveredUpdates(t, r, acked) })
			})
		}
	})
}

func writeUntilCrash(t T, h CrashHarness, tasks int, after time.Duration, acked *int) {
	h.Crash(t, func(env rt.Env, s kv.Store, crash func()) {
		g := rt.NewGroup(env, env.Background())
		for range tasks {
			g.Go("write", func(ctx context.Context) error {
				for {
					var n int
					err := s.Update(ctx, func(w kv.Writer) error {
						n = parseNumber(w.Get([]byte("n"))) + 1
						w.Put([]byte("n"), fmt.Appendf(nil, "%d", n))
						w.Put(fmt.Appendf(nil, "u%06d", n), nil)
						return nil
					})
					if err != nil {
						return err
					}
					*acked = max(*acked, n)
				}
			})
		}

		// Any update visible to a view must be durable, even before it is acknowledged.
		g.Go("read", func(ctx context.Context) error {
			for {
				mustView(t, s, func(r kv.Reader) { *acked = max(*acked, parseNumber(r.Get([]byte("n")))) })
				env.Sleep(ctx, 20*time.Microsecond)
			}
		})

		env.Sleep(env.Background(), after)
		crash()
		t.Errorf("crash returned")
	})
}

func checkRecoveredUpdates(t T, r kv.Reader, acked int) int {
	n := parseNumber(r.Get([]byte("n")))
	if n < acked {
		t.Errorf("update %d was acknowledged, but only %d survived the crash", acked, n)
	}
	next := 1
	r.Ascend([]byte("u"), []byte("v"), func(k, _ []byte) bool {
		if string(k) != fmt.Sprintf("u%06d", next) {
			t.Errorf("key %q at position %d", k, next)
			return false
		}
		next++
		return true
	})
	if next != n+1 {
		t.Errorf("found %d updates, but the counter is %d", next-1, n)
	}
	return n
}

// Package kvtest is the conformance suite for implementations of kv.Store, simulated or real.
//
// This package is part of granary's public API.
package kvtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/kv"
	"granary/core/rt"
)

// T is the common interface of testing.T and rapid.T.
type T = rapid.TB

// Harness holds the persistent data of one store, which is initially empty.
type Harness interface {
	// Do opens the store on a new node, runs f as a task of that node, and closes the store.
	Do(t T, f func(env rt.Env, s kv.Store))
}

// CrashHarness is a Harness that can also simulate a power failure of its node.
type CrashHarness interface {
	Harness
	// Crash is like Do, but without a clean shutdown: f or another task of the node calls crash, which kills
	// the node and does not return.
	Crash(t T, f func(env rt.Env, s kv.Store, crash func()))
}

// Run runs the conformance suite. open must return a new, empty harness that reports failures to t.
func Run(t *testing.T, open func(t T) Harness) {
	run := func(name string, test func(*testing.T, rt.Env, kv.Store)) {
		t.Run(name, func(t *testing.T) {
			open(t).Do(t, func(env rt.Env, s kv.Store) { test(t, env, s) })
		})
	}
	run("an empty value is not an absent one", testEmptyValue)
	run("writer keeps no reference to its arguments", testArgumentsNotRetained)
	run("bounds of scans", testScanBounds)
	run("an update reads its own writes", testReadsOwnWrites)
	run("exceeding a limit fails only that update", testLimits)
	run("errors and panics fail only their own update", testFailedUpdateIsolation)
	run("a view is a stable snapshot", testSnapshotIsolation)
	run("stats count", testStats)

	t.Run("close", func(t *testing.T) { testClose(t, open(t)) })
	t.Run("close commits what is queued", func(t *testing.T) { testCloseDrainsQueue(t, open(t)) })
	t.Run("a model agrees", func(t *testing.T) { testAgainstReference(t, open) })
	t.Run("a crash keeps acknowledged updates", func(t *testing.T) { testCrashRecovery(t, open) })
}

var errRefused = errors.New("refused")

func mustUpdate(t T, env rt.Env, s kv.Store, f func(w kv.Writer)) {
	t.Helper()
	err := s.Update(env.Background(), func(w kv.Writer) error {
		f(w)
		return nil
	})
	if err != nil {
		t.Errorf("update: %v", err)
	}
}

func mustView(t T, s kv.Store, f func(r kv.Reader)) {
	t.Helper()
	err := s.View(func(r kv.Reader) error {
		f(r)
		return nil
	})
	if err != nil {
		t.Errorf("view: %v", err)
	}
}

// dumpAscending formats the keys and values in [start, end) in ascending order.
func dumpAscending(r kv.Reader, start, end []byte) string {
	var b strings.Builder
	var keys [][]byte
	r.Ascend(start, end, func(k, v []byte) bool {
		fmt.Fprintf(&b, "%s=%s ", k, v)
		keys = append(keys, k)
		return true
	})
	if alone := kv.Keys(r, start, end); !slices.EqualFunc(alone, keys, bytes.Equal) {
		fmt.Fprintf(&b, "but AscendKeys returns %q", alone)
	}
	return strings.TrimSpace(b.String())
}

// dumpDescending formats the keys and values in [start, end) in descending order.
func dumpDescending(r kv.Reader, start, end []byte) string {
	var b strings.Builder
	r.Descend(start, end, func(k, v []byte) bool {
		fmt.Fprintf(&b, "%s=%s ", k, v)
		return true
	})
	return strings.TrimSpace(b.String())
}

func checkEqual(t T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func testEmptyValue(t *testing.T, env rt.Env, s kv.Store) {
	check := func(when string, r kv.Reader) {
		if v := r.Get([]byte("empty")); v == nil || len(v) != 0 {
			t.Errorf("%s: empty value reads %v", when, v)
		}
		if v := r.Get([]byte("nil")); v == nil || len(v) != 0 {
			t.Errorf("%s: nil value reads %v", when, v)
		}

		for _, key := range []string{"absent", "", strings.Repeat("k", kv.KeyMax+1)} {
			if v := r.Get([]byte(key)); v != nil {
				t.Errorf("%s: absent key of %d bytes reads %v", when, len(key), v)
			}
		}

		r.Ascend(nil, nil, func(k, v []byte) bool {
			if v == nil {
				t.Errorf("%s: scan gives nil for %q", when, k)
			}
			return true
		})
	}

	mustUpdate(t, env, s, func(w kv.Writer) {
		w.Put([]byte("empty"), []byte{})
		w.Put([]byte("nil"), nil)
		check("own write", w)
	})
	mustView(t, s, func(r kv.Reader) { check("view", r) })
	mustUpdate(t, env, s, func(w kv.Writer) { check("committed, in an update", w) })
}

func testArgumentsNotRetained(t *testing.T, env rt.Env, s kv.Store) {
	mustUpdate(t, env, s, func(w kv.Writer) {
		k, v := []byte("key"), []byte("value")
		w.Put(k, v)
		copy(k, "xxx")
		copy(v, "yyyyy")
		checkEqual(t, "own write", dumpAscending(w, nil, nil), "key=value")
	})
	mustUpdate(t, env, s, func(w kv.Writer) {
		w.Put([]byte("other"), []byte("1"))
		k := []byte("key")
		w.Delete(k)
		copy(k, "xxx")
	})
	mustView(t, s, func(r kv.Reader) { checkEqual(t, "view", dumpAscending(r, nil, nil), "other=1") })
}

func testScanBounds(t *testing.T, env rt.Env, s kv.Store) {
	mustUpdate(t, env, s, func(w kv.Writer) {
		for _, k := range []string{"a", "b", "c", "d"} {
			w.Put([]byte(k), []byte(strings.ToUpper(k)))
		}
	})

	tests := []struct{ start, end, up, down string }{
		{"", "-", "a=A b=B c=C d=D", "d=D c=C b=B a=A"},
		{"b", "-", "b=B c=C d=D", "d=D c=C b=B"},
		{"b", "d", "b=B c=C", "c=C b=B"},
		{"aa", "cc", "b=B c=C", "c=C b=B"},
		{"", "a", "", ""},
		{"e", "-", "", ""},
		{"c", "c", "", ""},
		{"d", "b", "", ""},
		{"", "zz", "a=A b=B c=C d=D", "d=D c=C b=B a=A"},
		{"", "", "", ""},
	}

	check := func(r kv.Reader) {
		for _, tt := range tests {
			end := []byte(tt.end)
			if tt.end == "-" {
				end = nil
			}
			in := fmt.Sprintf(" in [%q %q)", tt.start, tt.end)
			checkEqual(t, "up"+in, dumpAscending(r, []byte(tt.start), end), tt.up)
			checkEqual(t, "down"+in, dumpDescending(r, []byte(tt.start), end), tt.down)
		}
		n := 0
		r.Ascend(nil, nil, func(_, _ []byte) bool { n++; return n < 2 })
		r.Descend(nil, nil, func(_, _ []byte) bool { n++; return n < 4 })
		if n != 4 {
			t.Errorf("scans told to stop after 2 keys each visited %d", n)
		}
	}

	mustView(t, s, check)
	mustUpdate(t, env, s, func(w kv.Writer) { check(w) })
	mustUpdate(t, env, s, func(w kv.Writer) { // the same content, half of it in the overlay
		w.Put([]byte("aa"), nil)
		w.Delete([]byte("aa"))
		w.Delete([]byte("c"))
		w.Put([]byte("c"), []byte("C"))
		w.Put([]byte("d"), []byte("D"))
		check(w)
	})
}

func testReadsOwnWrites(t *testing.T, env rt.Env, s kv.Store) {
	mustUpdate(t, env, s, func(w kv.Writer) {
		w.Put([]byte("a"), []byte("1"))
		w.Put([]byte("c"), []byte("3"))
	})

	mustUpdate(t, env, s, func(w kv.Writer) {
		w.Put([]byte("b"), []byte("2"))
		w.Put([]byte("c"), []byte("three"))
		w.Delete([]byte("a"))
		w.Delete([]byte("nothing"))
		_ = w.Try(func() error {
			w.Put([]byte("a"), []byte("discarded"))
			w.Delete([]byte("c"))
			return kv.ErrClosed
		})
		checkEqual(t, "up", dumpAscending(w, nil, nil), "b=2 c=three")
		checkEqual(t, "down", dumpDescending(w, nil, nil), "c=three b=2")
		if w.Get([]byte("a")) != nil {
			t.Errorf("a deleted key is still there")
		}
		checkEqual(t, "get", string(w.Get([]byte("c"))), "three")
	})
	mustView(t, s, func(r kv.Reader) { checkEqual(t, "view", dumpAscending(r, nil, nil), "b=2 c=three") })
}

func testLimits(t *testing.T, env rt.Env, s kv.Store) {
	longest := bytes.Repeat([]byte("k"), kv.KeyMax)
	mustUpdate(t, env, s, func(w kv.Writer) { w.Put(longest, make([]byte, 1<<20)) })
	wantPanic := func(name string, f func(w kv.Writer)) {
		err := s.Update(env.Background(), func(w kv.Writer) error {
			defer markPanicAsInjected()
			w.Put([]byte("spoiled"), []byte(name))
			f(w)
			return nil
		})
		if _, ok := errors.AsType[*rt.PanicError](err); !ok {
			t.Errorf("%s: %v, want a PanicError", name, err)
		}
	}
	wantPanic("empty key", func(w kv.Writer) { w.Put(nil, []byte("v")) })
	wantPanic("key too long", func(w kv.Writer) { w.Put(append(longest, 'k'), nil) })
	wantPanic("value too long", func(w kv.Writer) { w.Put([]byte("k"), make([]byte, kv.ValueMax+1)) })
	wantPanic("delete in a scan up", func(w kv.Writer) {
		w.Ascend(nil, nil, func(k, _ []byte) bool { w.Delete(k); return true })
	})
	wantPanic("put in a scan down", func(w kv.Writer) {
		w.Descend(nil, nil, func(k, _ []byte) bool { w.Put(k, k); return true })
	})

	mustView(t, s, func(r kv.Reader) {
		if n := len(r.Get(longest)); n != 1<<20 {
			t.Errorf("longest key has a value of %d bytes", n)
		}
		if v := r.Get([]byte("spoiled")); v != nil {
			t.Errorf("a panicking update left %q", v)
		}
	})
}

// markPanicAsInjected must be deferred by a function that provokes a panic, which would otherwise fail a simulation.
func markPanicAsInjected() {
	switch v := recover().(type) {
	case nil:
	case rt.Broken:
		panic(v)
	default:
		panic(rt.InjectedPanic(fmt.Sprint(v)))
	}
}

func testFailedUpdateIsolation(t *testing.T, env rt.Env, s kv.Store) {
	g := rt.NewGroup(env, env.Background())
	for i := range 30 {
		g.Go("update", func(ctx context.Context) error {
			err := s.Update(ctx, func(w kv.Writer) error {
				w.Put([]byte("last"), fmt.Appendf(nil, "%d", i))
				w.Put(fmt.Appendf(nil, "u%02d", i), nil)
				w.Delete([]byte("u00"))
				switch i % 3 {
				case 1:
					return errRefused
				case 2:
					panic(rt.InjectedPanic("on purpose"))
				}
				return nil
			})

			var p *rt.PanicError
			if ok := [3]bool{err == nil, errors.Is(err, errRefused), errors.As(err, &p)}; !ok[i%3] {
				t.Errorf("update %d: %v", i, err)
			}
			return nil
		})
	}

	if err := g.Wait(); err != nil {
		t.Error(err)
	}
	mustView(t, s, func(r kv.Reader) {
		for i := 1; i < 30; i++ {
			if got := r.Get(fmt.Appendf(nil, "u%02d", i)) != nil; got != (i%3 == 0) {
				t.Errorf("update %d applied: %v", i, got)
			}
		}
		if last := parseNumber(r.Get([]byte("last"))); last%3 != 0 {
			t.Errorf("last is %d, from an update that failed", last)
		}
	})
}

func testSnapshotIsolation(t *testing.T, env rt.Env, s kv.Store) {
	g := rt.NewGroup(env, env.Background())
	for range 4 {
		g.Go("write", func(ctx context.Context) error {
			for range 25 {
				mustUpdate(t, env, s, func(w kv.Writer) {
					next := fmt.Appendf(nil, "%d", parseNumber(w.Get([]byte("a")))+1)
					w.Put([]byte("a"), next)
					w.Put([]byte("z"), next)
				})
			}
			return nil
		})
	}

	for range 4 {
		g.Go("read", func(ctx context.Context) error {
			seen := 0
			for range 100 {
				mustView(t, s, func(r kv.Reader) {
					a := parseNumber(r.Get([]byte("a")))
					for range 3 {
						runtime.Gosched() //det:ok the real runtime has other goroutines
						if z := parseNumber(r.Get([]byte("z"))); z != a {
							t.Errorf("one view shows a=%d z=%d", a, z)
						}
					}
					if a < seen {
						t.Errorf("views went back from %d to %d", seen, a)
					}
					seen = a
				})
			}
			return nil
		})
	}

	if err := g.Wait(); err != nil {
		t.Error(err)
	}
	mustView(t, s, func(r kv.Reader) { checkEqual(t, "sum", string(r.Get([]byte("a"))), "100") })
}

func parseNumber(b []byte) int {
	n := 0
	fmt.Sscan(string(b), &n)
	return n
}

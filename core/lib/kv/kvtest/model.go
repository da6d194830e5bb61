package kvtest

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/kv"
	"granary/core/rt"
)

// referenceStore is a naive model of a store: a map that is sorted for every scan.
type referenceStore map[string]string

func (rs referenceStore) keysInRange(start, end []byte) []string {
	isOutside := func(k string) bool { return k < string(start) || (end != nil && k >= string(end)) }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(rs)), isOutside)
}

// scriptOp is one read or write inside a transaction.
type scriptOp struct {
	kind       string // put, delete, get, up, down
	key, value []byte
	end        []byte
	limit      int
}

// scriptStep is one transaction, or a restart of the store.
type scriptStep struct {
	kind string // update, refuse, panic, view, reopen
	ops  []scriptOp
}

// testAgainstReference runs random scripts against both the store and a referenceStore and compares the
// results.
func testAgainstReference(t *testing.T, open func(T) Harness) {
	rapid.Check(t, func(t *rapid.T) {
		steps := rapid.SliceOfN(rapid.Custom(drawStep), 1, 25).Draw(t, "steps")
		h, m := open(t), referenceStore{}
		for len(steps) > 0 {
			var diff string
			h.Do(t, func(env rt.Env, s kv.Store) {
				for len(steps) > 0 && diff == "" {
					st := steps[0]
					steps = steps[1:]
					if st.kind == "reopen" {
						return
					}
					diff = m.runStep(env, s, st)
				}
			})
			if diff != "" {
				t.Fatal(diff)
			}
		}
	})
}

func drawStep(t *rapid.T) scriptStep {
	kinds := []string{"update", "update", "update", "refuse", "panic", "view", "view", "reopen"}
	return scriptStep{
		kind: rapid.SampledFrom(kinds).Draw(t, "step"),
		ops:  rapid.SliceOfN(rapid.Custom(drawOp), 0, 12).Draw(t, "ops"),
	}
}

func drawOp(t *rapid.T) scriptOp {
	key := rapid.SliceOfN(rapid.SampledFrom([]byte{0, 'a', 'b', 0xff}), 1, 3)
	kinds := []string{"put", "put", "put", "delete", "delete", "get", "up", "down"}
	o := scriptOp{
		kind:  rapid.SampledFrom(kinds).Draw(t, "op"),
		key:   key.Draw(t, "key"),
		value: rapid.SliceOfN(rapid.Byte(), 0, 3).Draw(t, "value"),
		limit: rapid.IntRange(1, 8).Draw(t, "limit"),
	}
	if rapid.IntRange(0, 3).Draw(t, "size") == 0 {
		o.value = bytes.Repeat(o.value, 1000)
	}
	if rapid.Bool().Draw(t, "bounded") {
		o.end = key.Draw(t, "end")
	}
	return o
}

// runStep executes a step on the store and on the reference, and describes the first difference.
func (rs referenceStore) runStep(env rt.Env, s kv.Store, st scriptStep) (diff string) {
	work := maps.Clone(rs)
	f := func(r kv.Reader, w kv.Writer) {
		for _, o := range st.ops {
			if d := work.runOp(r, w, o); d != "" && diff == "" {
				diff = fmt.Sprintf("%s in %s: %s", o.kind, st.kind, d)
			}
		}
	}

	var err error
	if st.kind == "view" {
		err = s.View(func(r kv.Reader) error { f(r, nil); return nil })
	} else {
		err = s.Update(env.Background(), func(w kv.Writer) error {
			f(w, w)
			switch st.kind {
			case "refuse":
				return errRefused
			case "panic":
				panic(rt.InjectedPanic("on purpose"))
			}
			return nil
		})
	}

	var p *rt.PanicError
	switch {
	case st.kind == "refuse" && errors.Is(err, errRefused), st.kind == "panic" && errors.As(err, &p):
	case err != nil || st.kind == "refuse" || st.kind == "panic":
		return fmt.Sprintf("%s returned %v", st.kind, err)
	default:
		clear(rs)
		maps.Copy(rs, work)
	}
	return diff
}

// runOp executes one operation on the store and on the reference. In a view, w is nil and writes are skipped.
func (rs referenceStore) runOp(r kv.Reader, w kv.Writer, o scriptOp) string {
	switch {
	case o.kind == "put" && w != nil:
		w.Put(o.key, o.value)
		rs[string(o.key)] = string(o.value)
	case o.kind == "delete" && w != nil:
		w.Delete(o.key)
		delete(rs, string(o.key))
	case o.kind == "get":
		got, want := r.Get(o.key), rs[string(o.key)]
		if _, found := rs[string(o.key)]; found != (got != nil) || string(got) != want {
			return fmt.Sprintf("%x is %x (nil %v), want %x (found %v)", o.key, got, got == nil, want, found)
		}
	case o.kind == "up", o.kind == "down":
		return rs.compareScan(r, o)
	}
	return ""
}

func (rs referenceStore) compareScan(r kv.Reader, o scriptOp) string {
	keys := rs.keysInRange(o.key, o.end)
	var got, want strings.Builder
	visit := func(k, v []byte) bool {
		o.limit--
		fmt.Fprintf(&got, "%x=%x ", k, v)
		return o.limit > 0
	}

	n := min(o.limit, len(keys))
	if o.kind == "up" {
		r.Ascend(o.key, o.end, visit)
	} else {
		slices.Reverse(keys)
		r.Descend(o.key, o.end, visit)
	}

	for _, k := range keys[:n] {
		fmt.Fprintf(&want, "%x=%x ", k, rs[k])
	}
	if got.String() != want.String() {
		return fmt.Sprintf("[%x %x) gives %s, want %s", o.key, o.end, got.String(), want.String())
	}
	return ""
}

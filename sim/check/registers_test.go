package check

import (
	"math/rand/v2"
	"strings"
	"testing"
)

// at sets the level of all operations, or of reads only.
func (h *History) at(level ConsistencyLevel, readsOnly bool) *History {
	for i := range h.Ops {
		if !readsOnly || !h.Ops[i].Kind.isWrite() {
			h.Ops[i].Level = level
		}
	}
	return h
}

// TestRegistersDetectsViolations has non-linearizable histories that read-after-write allows, and similar
// legal histories.
func TestRegistersDetectsViolations(t *testing.T) {
	for name, tt := range map[string]struct{ story, want string }{
		"seen, then not": {story: "1 put k v1\n1 ok\n2 put k v2\n3 get k\n3 ok v2\n3 get k\n3 ok v1\n2 ok", want: "#3"},
		"seen by another, then not": {
			story: "1 put k v1\n1 ok\n2 put k v2\n3 get k\n3 ok v2\n" +
				"4 get k\n4 ok v1\n2 unknown",
			want: "#3",
		},
		"seen and overwritten, then seen again": {
			story: "1 put k v1\n2 put k v2\n3 get k\n3 ok v1\n" +
				"3 get k\n3 ok v2\n3 get k\n3 ok v1\n1 ok\n2 ok",
			want: "was there",
		},
		"an absence within": {
			story: "1 put k v1\n2 delete k\n3 get k\n3 ok v1\n3 get k\n3 ok -\n" +
				"3 get k\n3 ok v1\n1 ok\n2 ok",
			want: "was there",
		},
		"a whole deletion within": {story: "1 put k v1\n1 ok\n2 delete k\n2 ok\n3 get k\n3 ok v1", want: "was there"},
		"absence, a value, absence, with one deletion": {
			story: "1 put k v1\n3 get k\n3 ok -\n3 get k\n3 ok v1\n" +
				"3 get k\n3 ok -\n1 ok",
			want: "no order",
		},
		"overlapping reads may differ": {
			story: "1 put k v1\n1 ok\n2 put k v2\n3 get k\n4 get k\n" +
				"3 ok v2\n4 ok v1\n2 ok",
			want: "",
		},
		"seen once and for ever": {
			story: "1 put k v1\n2 put k v2\n3 get k\n3 ok v1\n" +
				"3 get k\n3 ok v2\n1 ok\n2 ok",
			want: "",
		},
		"unknown, and after all": {story: "1 put k v1\n1 unknown\n2 get k\n2 ok -\n2 get k\n2 ok v1", want: ""},
		"a listing is a read": {
			story: "1 put k v1\n1 ok\n2 put k v2\n3 list -\n3 ok k=v2\n3 get k\n3 ok v1\n2 ok",
			want:  "was there",
		},
		"a listing that misses it": {story: "1 put k v1\n2 get k\n2 ok v1\n3 list -\n3 ok\n1 ok", want: "no order"},
	} {
		h := play(t, tt.story).at(Monotonic, false)
		got, unknown, err := MonotonicReads(h, 0)
		switch {
		case err != nil || unknown > 0:
			t.Errorf("%s: %d unknown, %v", name, unknown, err)
		case tt.want == "" && len(got) > 0:
			t.Errorf("%s: %v", name, got)
		case tt.want != "" && (len(got) == 0 || got[0].Kind != NonMonotonic ||
			!strings.Contains(got[0].String(), tt.want)):
			t.Errorf("%s: %v, want %q", name, got, tt.want)
		}
		if got, _, _ := MonotonicReads(h.at("", true), 0); len(got) > 0 {
			t.Errorf("%s: reads of another level are judged: %v", name, got)
		}
		h.at(Monotonic, true).Ops[0].Level = ""
		if again, _, _ := MonotonicReads(h, 0); len(again) != len(got) {
			t.Errorf("%s: with a write of another level: %v, want %v", name, again, got)
		}
		h.RepeatsWrites = true
		if got, _, _ := MonotonicReads(h, 0); len(got) > 0 {
			t.Errorf("%s: a write may take effect twice, and it is judged: %v", name, got)
		}
	}
}

// guessed returns a history whose reads return any value that was put before. Few such histories are those of
// a register.
func guessed(r *rand.Rand, ops int) *History {
	h := &History{}
	var open []int
	for n := range ops {
		op := Op{Client: n, Kind: Get, Key: "k", Size: -1}
		if n == 0 || r.IntN(3) == 0 {
			op.Kind, op.Value = Put, ValueID(n+1)
		}
		open = append(open, h.Begin(0, op))
		for len(open) > r.IntN(4) {
			i := r.IntN(len(open))
			at := open[i]
			open = append(open[:i], open[i+1:]...)
			if o := &h.Ops[at]; o.Kind == Get {
				for o.Value == 0 {
					o.Value = h.Ops[max(0, len(h.Ops)-1-r.IntN(6))].Value
				}
			}
			h.End(0, at, OK)
		}
	}
	for _, at := range open {
		if h.Ops[at].Kind == Get {
			h.Ops[at].Outcome = Failed
		}
	}
	return h.at(Monotonic, false)
}

// TestRegistersAgree: for unique values, both checkers give the same verdict.
func TestRegistersAgree(t *testing.T) {
	good, bad := 0, 0
	for seed := range uint64(3000) {
		h := guessed(rand.New(rand.NewPCG(seed, 3)), 8)
		got, unknown, err := MonotonicReads(h, 0)
		if err != nil || unknown > 0 || (len(got) > 0 && got[0].Op < 0) {
			t.Fatalf("seed %d: %d unknown, %v, %v\n%s", seed, unknown, err, got,
				strings.Join(h.FormatKeyOps("k"), "\n"))
		}
		if len(got) > 0 {
			bad++
		} else {
			good++
		}
	}
	if t.Logf("%d registers, %d that are none", good, bad); good < 300 || bad < 300 {
		t.Error("the generator proves little")
	}
}

// TestEventualReads: eventual reads may return superseded versions, and no other wrong values.
func TestEventualReads(t *testing.T) {
	for story, want := range map[string]ViolationKind{
		"1 put k v1\n1 ok\n1 put k v2\n1 ok\n2 get k\n2 ok v1":             "",
		"1 put k v1\n1 ok\n2 get k\n2 ok -":                                "",
		"1 put k v1\n1 ok\n1 delete k\n1 ok\n2 list -\n2 ok k=v1":          "",
		"1 put a/k v1\n1 ok\n1 delete a/k\n1 ok\n2 list - /\n2 ok a/":      "",
		"1 put k v1\n1 failed\n2 get k\n2 ok v1":                           FailedWriteSeen,
		"2 get k\n2 ok v1\n1 put k v1\n1 ok":                               FutureRead,
		"1 put k v1\n1 ok\n2 get k\n2 ok v7":                               NeverWritten,
		"1 put k v1\n1 ok\n1 put k v2\n1 ok\n2 get k\n2 ok v1 wrong bytes": WrongBytes,
		"2 list - /\n2 ok a/\n1 put a/k v1\n1 ok":                          ListGhost,
	} {
		v, err := CrossCheck(play(t, story).at(Eventual, true), 0)
		found := ViolationKind("")
		if len(v.Violations) > 0 {
			found = v.Violations[0].Kind
		}
		if err != nil || found != want {
			t.Errorf("%q: %v %v, want %q", story, v.Violations, err, want)
		}
	}
}

// TestAvailable checks that all operations must succeed, except overlapping monotonic writes in a store
// that repeats other writes.
func TestAvailable(t *testing.T) {
	for story, want := range map[string]int{
		"1 put k v1\n1 unknown":                                 1,
		"1 put k v1\n2 delete k\n2 ok\n1 unknown":               0,
		"1 put k v1\n2 delete k\n2 ok\n1 failed":                1,
		"1 put k v1\n2 delete l\n2 ok\n1 unknown":               1,
		"2 delete k\n2 ok\n1 put k v1\n1 unknown":               1,
		"1 put k v1\n2 get k\n2 ok -\n1 unknown":                1,
		"1 put k v1\n2 get k\n2 failed\n1 ok\n1 get k\n1 ok v1": 1,
		"1 put k v1\n2 get k\n1 unknown\n2 failed":              2,
	} {
		h := play(t, story).at(Monotonic, false)
		if len(OpsSucceed(h, 0)) == 0 {
			t.Errorf("%q: nothing failed in a store that repeats no write", story)
		}
		h.RepeatsWrites = true
		if got := OpsSucceed(h, 0); len(got) != want {
			t.Errorf("%q: %v", story, got)
		}
		if len(OpsSucceed(h.at(ReadAfterWrite, false), 0)) == 0 {
			t.Errorf("%q: nothing failed at another level", story)
		}
	}
}

package crdt_test

import (
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/crdt/crdttest"
	"granary/core/lib/golden"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

type counter = crdt.Max[uint64]
type register = crdt.LWW[string]
type item = crdt.Deletable[crdt.Map[crdt.StringKey, register]]

func genCounter() *rapid.Generator[counter] {
	return rapid.Map(rapid.Uint64Max(3), func(n uint64) counter { return counter{Value: n} })
}

func genRegister() *rapid.Generator[register] {
	return rapid.Custom(func(t *rapid.T) register {
		return register{
			Stamp: hlc.Stamp(rapid.Uint64Max(3).Draw(t, "stamp")),
			Value: rapid.SampledFrom([]string{"", "a", "b", "bb"}).Draw(t, "value"),
		}
	})
}

func genMap[V crdt.Lattice[V]](value *rapid.Generator[V]) *rapid.Generator[crdt.Map[crdt.StringKey, V]] {
	return rapid.Custom(func(t *rapid.T) (m crdt.Map[crdt.StringKey, V]) {
		for range rapid.IntRange(0, 5).Draw(t, "n") {
			key := rapid.SampledFrom([]crdt.StringKey{"", "a", "aa", "b", "c"}).Draw(t, "key")
			m = m.JoinKey(key, value.Draw(t, "value"))
		}
		return m
	})
}

func genItem() *rapid.Generator[item] {
	return rapid.Custom(func(t *rapid.T) item {
		if rapid.IntRange(0, 4).Draw(t, "deleted") == 0 {
			return crdt.Tombstone[crdt.Map[crdt.StringKey, register]]()
		}
		return item{Value: genMap(genRegister()).Draw(t, "map")}
	})
}

func TestLatticeLaws(t *testing.T) {
	t.Run("Max", func(t *testing.T) { crdttest.CheckLaws(t, genCounter()) })
	t.Run("LWW", func(t *testing.T) { crdttest.CheckLaws(t, genRegister()) })
	t.Run("Map", func(t *testing.T) { crdttest.CheckLaws(t, genMap(genRegister())) })
	t.Run("Map of Map", func(t *testing.T) { crdttest.CheckLaws(t, genMap(genMap(genCounter()))) })
	t.Run("Deletable", func(t *testing.T) { crdttest.CheckLaws(t, genItem()) })
}

// TestMapMatchesGoMap compares Map with a plain Go map.
func TestMapMatchesGoMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := genMap(genCounter()).Draw(t, "a"), genMap(genCounter()).Draw(t, "b")
		want := map[crdt.StringKey]uint64{}
		for _, m := range []crdt.Map[crdt.StringKey, counter]{a, b} {
			for k, v := range m.All() {
				want[k] = max(want[k], v.Value)
			}
		}
		joined, got := a.Join(b), map[crdt.StringKey]uint64{}
		last := crdt.StringKey("")
		for k, v := range joined.All() {
			if len(got) > 0 && k <= last {
				t.Fatalf("key %q after %q", k, last)
			}
			got[k], last = v.Value, k
		}
		if diff := cmp.Diff(want, got); diff != "" || joined.Len() != len(want) {
			t.Fatalf("-want +got:\n%s", diff)
		}
		for _, k := range []crdt.StringKey{"", "a", "zz"} {
			v, ok := joined.Get(k)
			if w, wok := want[k]; ok != wok || v.Value != w {
				t.Fatalf("Get(%q) = %v, %v; want %v, %v", k, v, ok, w, wok)
			}
		}
	})
}

func TestLWW(t *testing.T) {
	r := register{}.Set(5, "five")
	if got := r.Set(4, "late").Value; got != "five" {
		t.Errorf("an older write won: %q", got)
	}
	if got := r.Set(6, "").Value; got != "" {
		t.Errorf("a newer empty value lost to %q", got)
	}
	if x, y := r.Set(5, "six"), (register{5, "six"}).Join(r); x != y {
		t.Errorf("equal stamps: %v on one replica, %v on the other", x, y)
	}
	defer func() {
		if _, ok := recover().(rt.Broken); !ok {
			t.Error("a value without encoding: no rt.Broken")
		}
	}()
	crdt.LWW[func()]{Stamp: 1}.Join(crdt.LWW[func()]{Stamp: 1, Value: func() {}})
}

// TestMapWithDoesNotMutate checks that With does not modify maps that share memory with its result.
func TestMapWithDoesNotMutate(t *testing.T) {
	old := crdt.Map[crdt.StringKey, counter]{}.JoinKey("a", counter{1}).JoinKey("c", counter{1})
	_, _ = old.JoinKey("a", counter{9}), old.JoinKey("b", counter{9})
	if a, _ := old.Get("a"); a.Value != 1 || old.Len() != 2 {
		t.Errorf("With changed its receiver: %v", old)
	}
	for key, value := range old.All() {
		if key != "a" || value.Value != 1 {
			t.Errorf("first entry is %q: %v", key, value)
		}
		break
	}
}

func TestDeletionIsPermanent(t *testing.T) {
	live := item{Value: crdt.Map[crdt.StringKey, register]{}.JoinKey("k", register{9, "v"})}
	gone := crdt.Tombstone[crdt.Map[crdt.StringKey, register]]()
	if got := gone.Join(live); !got.Deleted || !got.Value.IsZero() {
		t.Errorf("resurrected: %+v", got)
	}
}

func TestGolden(t *testing.T) {
	ids := crdt.Map[rt.NodeID, counter]{}.JoinKey(rt.NodeID{2}, counter{2}).JoinKey(rt.NodeID{1}, counter{300})
	var out strings.Builder
	for _, v := range []any{
		counter{}, counter{7}, crdt.Max[string]{Value: "x"}, register{}, register{1 << 40, "é"}, ids,
		item{Value: crdt.Map[crdt.StringKey, register]{}.JoinKey("b", register{2, "y"}).JoinKey("a", register{1, ""})},
		crdt.Tombstone[crdt.Map[crdt.StringKey, register]](), crdt.Map[crdt.UintKey, counter]{}.JoinKey(3, counter{1}),
	} {
		b, err := codec.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&out, "%T\n  %s\n", v, hex.EncodeToString(b))
	}
	golden.Check(t, "testdata/encodings.txt", out.String())
}

func TestMapRejectsMalformedEncodings(t *testing.T) {
	for name, pairs := range map[string]string{
		"out of order": "82" + "826162a0" + "826161a0",
		"twice":        "82" + "826161a0" + "826161a0",
		"short pair":   "81" + "816161",
		"no array":     "a0",
	} {
		data, err := hex.DecodeString(pairs)
		if err != nil {
			t.Fatal(err)
		}
		var m crdt.Map[crdt.StringKey, counter]
		if err := codec.Unmarshal(data, &m); !errors.Is(err, codec.ErrMalformed) {
			t.Errorf("%s: %v, want ErrMalformed; got %d keys", name, err, m.Len())
		}
	}
}

//fuzz:others
func FuzzItem(f *testing.F) {
	f.Add([]byte{0xa1, 2, 0x81, 0x82, 0x61, 'a', 0xa1, 1, 5})
	f.Add([]byte{0xa2, 1, 0xf5, 2, 0x80})
	f.Fuzz(func(t *testing.T, data []byte) {
		var a item
		if codec.Unmarshal(data, &a) != nil || (a.Deleted && !a.Value.IsZero()) {
			return
		}
		b := item{Value: crdt.Map[crdt.StringKey, register]{}.JoinKey("a", register{5, "x"})}
		crdttest.CheckLawsOn(t, a, b, a.Join(b))
	})
}

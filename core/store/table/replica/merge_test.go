package replica

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/core/rt"
)

func TestRecordIsGolden(t *testing.T) {
	rec := storedRow{Row: []byte("row"), Votes: []Head{{Stamp: 5, ID: [16]byte{1}}}, ForgottenUpTo: 3}
	got, err := codec.Seal(kindMark, 1, rec)
	want := "f101a30143726f770281a20105025001000000000000000000000000000000" + "0303"
	if err != nil || fmt.Sprintf("%x", got[:len(got)-4]) != want {
		t.Errorf("%x, %v\nwant %s", got[:len(got)-4], err, want)
	}
}

// voter applies writes of one voted row to one replica.
type voter struct {
	t   *testing.T
	tab *typedTable[mark]
	w   kv.Writer
}

func newVoter(t *testing.T) *voter {
	def := markDef()
	def.Head = func(m mark) Head { return Head{Stamp: hlc.Stamp(m.Stamp)} }
	return &voter{t: t, tab: &typedTable[mark]{def: def}, w: newWriter()}
}

func newWriter() *overlay.Overlay {
	w := overlay.New()
	w.Reset(emptyReader{})
	return w
}

// emptyReader is a store without rows.
type emptyReader struct{ kv.Reader }

func (emptyReader) Get([]byte) []byte                                   { return nil }
func (emptyReader) AscendKeys(_, _ []byte, _ func([]byte) bool)         {}
func (emptyReader) Ascend(_, _ []byte, _ func(key, value []byte) bool)  {}
func (emptyReader) Descend(_, _ []byte, _ func(key, value []byte) bool) {}

func (v *voter) apply(m mark, byMerge bool) quorum.WriteAnswer {
	v.t.Helper()
	tx := &Tx{store: new(Store), Reader: *NewReader(v.w, markPK), w: v.w, stampMax: hlc.StampMax}
	if byMerge {
		tx.origin = AntiEntropy
	}
	row, err := codec.Marshal(m)
	if err != nil {
		v.t.Fatal(err)
	}
	b, err := v.tab.applyRow(tx, Address{markPK, []byte("k")}, row)
	if err != nil {
		v.t.Fatal(err)
	}
	return b
}

// A replica always repeats its vote on a timestamp: Newest if the row was the newest on first arrival, from
// any origin, and otherwise Superseded. It answers Stored only after forgetting the vote.
func TestVoteNeverChanges(t *testing.T) {
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 6))
		v := newVoter(t)
		first := map[uint64]quorum.Vote{}
		var newest uint64
		for range 60 {
			stamp := 1 + r.Uint64N(40)
			got := v.apply(mark{Stamp: stamp}, r.IntN(3) == 0)
			want, known := first[stamp]
			if !known {
				want = quorum.Superseded
				if stamp > newest {
					want, newest = quorum.Newest, stamp
				}
				first[stamp] = want
			}
			if got.Vote != want || (got.Vote == quorum.Superseded && got.Head != hlc.Stamp(newest)) {
				t.Fatalf("seed %d: stamp %d: %+v; want vote %d, newest %d", seed, stamp, got, want, newest)
			}
		}
	}
}

// A table whose Join contradicts its votes must not acknowledge a write that it discards.
func TestFaultyJoinFailsTheMerge(t *testing.T) {
	v := newVoter(t)
	v.tab.def.Join = func(old, _ mark) mark { return old }
	v.apply(mark{Stamp: 1}, false)
	tx := &Tx{Reader: *NewReader(v.w, markPK), w: v.w, stampMax: hlc.StampMax}
	if err := v.tab.Merge(tx, []byte("k"), mark{Stamp: 2}); !errors.Is(err, rt.ErrAssertion) {
		t.Errorf("the merge returned %v", err)
	}
}

// A vote that was evicted by count or by age is reported as Stored.
func TestForgottenVotesBecomeStored(t *testing.T) {
	v := newVoter(t)
	for stamp := range uint64(votesMax + 3) {
		v.apply(mark{Stamp: 10 + stamp}, false)
	}
	votes := map[uint64]quorum.Vote{10: quorum.Stored, 11: quorum.Stored, 5: quorum.Stored, 12: quorum.Newest}
	for stamp, want := range votes {
		if got := v.apply(mark{Stamp: stamp}, false).Vote; got != want {
			t.Errorf("stamp %d: vote %d, want %d", stamp, got, want)
		}
	}
	v = newVoter(t)
	old := hlc.Stamp(1 << 40)
	v.apply(mark{Stamp: uint64(old)}, false)
	v.apply(mark{Stamp: uint64(old.Add(voteRetention) + 1)}, false)
	if got := v.apply(mark{Stamp: uint64(old)}, false).Vote; got != quorum.Stored {
		t.Errorf("an old vote: %d, want Stored", got)
	}
}

// Replicas converge when they receive the same rows in different orders and with duplicates.
func TestApplyIsAJoin(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 7))
		var rows []mark
		for range 8 {
			rows = append(rows, mark{Stamp: r.Uint64N(6), Dead: r.IntN(2) == 0})
		}
		var have []mark
		for range 2 {
			v := newVoter(t)
			for _, i := range append(r.Perm(8), r.Perm(8)...) {
				v.apply(rows[i], false)
			}
			m, ok, err := v.tab.Get(NewReader(v.w, markPK), []byte("k"))
			if !ok || err != nil {
				t.Fatal(err)
			}
			have = append(have, m)
		}
		if have[0].Stamp != have[1].Stamp || have[0].Dead != have[1].Dead {
			t.Fatalf("seed %d: %+v and %+v", seed, have[0], have[1])
		}
	}
}

func TestUndoRestoresAllKeys(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 8))
		w := newWriter()
		dump := func() (all []string) {
			for _, k := range []string{"a", "b", "c"} {
				all = append(all, fmt.Sprintf("%v", w.Get([]byte(k))))
			}
			return all
		}
		change := func(w kv.Writer) {
			for range r.IntN(6) {
				if k := []byte(choose(r, "a", "b", "c")); r.IntN(3) == 0 {
					w.Delete(k)
				} else {
					w.Put(k, []byte(choose(r, "", "x", "y")))
				}
			}
		}
		change(w)
		before := dump()
		_ = w.Try(func() error {
			change(w)
			_ = w.Try(func() error { change(w); return choose(r, nil, ErrFull) })
			return ErrFull
		})
		if after := dump(); !slices.Equal(before, after) {
			t.Fatalf("seed %d: %q, then %q", seed, before, after)
		}
	}
}

// rowInRecord agrees with the decoder on every form of record.
func TestRowInRecord(t *testing.T) {
	for _, n := range []int{0, 1, 23, 24, 255, 256, 65_535, 65_536, 200_000} {
		both := storedRow{Votes: make([]Head, 32), ForgottenUpTo: 1 << 60}
		for _, rec := range []storedRow{{}, {Votes: []Head{{Stamp: 5}}}, {ForgottenUpTo: 9}, both} {
			rec.Row = bytes.Repeat([]byte{7}, n)
			b, err := codec.Marshal(rec)
			if err != nil {
				t.Fatal(err)
			}
			if row, ok := rowInRecord(b); !ok || !bytes.Equal(row, rec.Row) {
				t.Errorf("row of %d bytes: %d, %v", n, len(row), ok)
			}
		}
	}
}

// A node copies a replica that lacks one of its rows. A row at or below the source's GC watermark was deleted
// and must be removed. A newer row has not reached the source yet and must be kept, as must a recent change
// to an older object, such as a deleted or locked version.
func TestMirrorDeletions(t *testing.T) {
	const watermark = 10
	for name, tt := range map[string]struct {
		head, oldest, decided hlc.Stamp
		left                  bool
	}{
		"deleted there":                {head: 5, oldest: 5, decided: 0},
		"deleted, with a ballot since": {head: 5, oldest: 5, decided: 15},
		"new":                          {head: 15, oldest: 15, decided: 0, left: true},
		"a change of an old one":       {head: 15, oldest: 5, decided: 15, left: true},
	} {
		def := markDef()
		def.Head = func(mark) Head { return Head{Stamp: tt.head} }
		def.Decided = func(mark) Ballot { return Ballot{Stamp: tt.decided} }
		def.Decide = func(m mark, _ Ballot) mark { return m }
		def.Newest = func(mark) hlc.Stamp { return max(tt.head, tt.decided) }
		def.Oldest = func(mark) hlc.Stamp { return tt.oldest }
		def.Tombstone = func(mark) bool { return false }
		v := &voter{t: t, tab: registerTyped(&Registry{}, def), w: newWriter()}
		v.apply(mark{Stamp: uint64(tt.head)}, false)
		tx := &Tx{store: new(Store), Reader: *NewReader(v.w, markPK), w: v.w}
		left, err := v.tab.mirrorDeletion(tx, tx.KeyOf(def.ID, []byte("k")), watermark, false, nil)
		_, there, e := v.tab.Get(&tx.Reader, []byte("k"))
		if err != nil || e != nil || left != tt.left || there != left {
			t.Errorf("%s: left %v, there %v; %v, %v", name, left, there, err, e)
		}
	}
}

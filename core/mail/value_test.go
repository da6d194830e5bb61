package mail

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func drawSet(t *rapid.T, name string) (set UIDSet, members []UID) {
	var ranges []UIDRange
	for _, first := range rapid.SliceOfN(rapid.Uint32Range(1, 20), 0, 6).Draw(t, name) {
		r := UIDRange{First: UID(first), Last: UID(first + rapid.Uint32Range(0, 4).Draw(t, "length"))}
		for ranges = append(ranges, r); r.First <= r.Last; r.First++ {
			members = append(members, r.First)
		}
	}
	return UnionRanges(ranges), members
}

// TestUIDSet compares union and difference with plain lists, and checks that results are in canonical form.
func TestUIDSet(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, inA := drawSet(t, "a")
		b, inB := drawSet(t, "b")
		var want UIDSet
		for uid := range UID(30) {
			if a.Has(uid) != slices.Contains(inA, uid) {
				t.Fatalf("%v has %d: %v", a, uid, a.Has(uid))
			} else if a.Has(uid) && !slices.Contains(inB, uid) {
				want = want.Add(uid)
			}
		}
		if got := subtractUIDs(a, b); !slices.Equal(got, want) {
			t.Fatalf("%v without %v: %v, want %v", a, b, got, want)
		}
	})
}

func TestFlags(t *testing.T) {
	flags := FlagsOf("work", `\SEEN`, "$Junk", `\answered`, "Work")
	for got, want := range map[Flags]Flags{
		flags:                                `\Answered \Seen $Junk work`,
		flags.Apply(AddFlags, `\Draft WORK`): `\Answered \Seen \Draft $Junk work`,
		flags.Apply(RemoveFlags, `\Seen $junk x`): `\Answered work`,
		flags.Apply(ReplaceFlags, ""):             "",
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// FuzzCheckpoint: a checkpoint is refused as damaged, or stays the same when it is stored again.
//
//fuzz:others
func FuzzCheckpoint(f *testing.F) {
	v := &View{
		UIDNext:         10,
		HighestModSeq:   99,
		expungeHorizon:  3,
		lastConditional: 7,
		Messages: NewMessageList([]Message{
			{2, 100, 99, BlobID{1}, Seen, 5 << 12},
			{9, 0, 4, BlobID{2}, "", -8},
		}),
		expunged: NewMessageList([]Message{{1, 7, 50, BlobID{3}, Seen + " old", 0}}),
	}
	v.computeTotals()
	seed, err := newCheckpoint(1, v, []checkpointedRow{{Key: "m9", Token: "t", Stamp: 4}}).marshal()
	if c, failed := decodeCheckpoint(1, seed); errors.Join(err, failed) != nil ||
		!reflect.DeepEqual(c.view, v) {
		f.Fatalf("%+v came back as %+v: %v, %v", v, c, err, failed)
	}
	f.Add(seed)
	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := decodeCheckpoint(1, data)
		if errors.Is(err, ErrDamaged) || errors.Is(err, ErrUnsupported) {
			return
		}
		data, err = c.marshal()
		again, failed := decodeCheckpoint(1, data)
		if errors.Join(err, failed) != nil || !reflect.DeepEqual(again.view, c.view) {
			t.Fatalf("%+v came back as %+v: %v, %v", c.view, again, err, failed)
		}
	})
}

// TestReplayInSteps checks that an incremental replay gives the same view as a replay from the checkpoint.
func TestReplayInSteps(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var rows logTail
		next := UID(1)
		for stamp := range rapid.Uint64Range(1, 12).Draw(t, "rows") {
			r := &logRow{Stamp: stamp + 2}
			set, _ := drawSet(t, "UIDs")
			set = subtractUIDs(set, UIDSet{{First: next, Last: 100}}) // a writer names only what it knows
			switch rapid.IntRange(0, 3).Draw(t, "kind") {
			case 0:
				r.First = next
				r.last = next + 4
				r.record.Entries = make([]messageEntry, 4)
				next += 5
			case 1:
				r.record = logRecord{
					Changed: set,
					Op:      rapid.SampledFrom([]FlagOp{AddFlags, RemoveFlags, ReplaceFlags}).Draw(t, "op"),
					Flags:   rapid.SampledFrom([]Flags{Seen, "a", "a b"}).Draw(t, "flags"),
				}
			case 2:
				r.record.Expunged = set
			default:
				r.record.Touched = set
			}
			rows = append(rows, r)
		}
		empty := &View{UIDNext: 1}
		v := empty
		for step := range slices.Chunk(rows, rapid.IntRange(1, len(rows)).Draw(t, "step")) {
			v = step.applyTo(v)
		}
		mustEqual(t, "the state", rows.applyTo(empty), v)
	})
}

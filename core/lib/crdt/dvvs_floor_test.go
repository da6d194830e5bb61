package crdt_test

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/crdt"
)

// forgetful has replicas of an item that forget its deletion, as storage nodes do. Each has a twin with the
// same history that forgets nothing.
type forgetful struct {
	items, twins [3]crdt.DVVS // zero: not there
	clocks       [3]uint64
	floors       [3]uint64
	level        uint64   // up to which all held the same once: a floor may rise so far
	past         []moment // whatever was ever sent may come again
	fresh        []crdt.DVVSValue
	writes       byte
}

// moment is a state that a client or a replica has seen.
type moment struct{ item, twin crdt.DVVS }

func (f *forgetful) note(n int) { f.past = append(f.past, moment{f.items[n], f.twins[n]}) }

// write writes with the context of an earlier read.
func (f *forgetful) write(n int, read moment, v crdt.DVVSValue) {
	if f.items[n].HasWrite(v.ID) || f.twins[n].HasWrite(v.ID) {
		return
	}
	node := uint64(n + 1)
	clock := max(f.clocks[n], read.twin.Context().TimeOf(node)) // both get one time
	f.items[n], f.clocks[n] = f.items[n].Write(node, clock, read.item.Context(), v)
	f.items[n] = f.items[n].RaiseFloor(f.floors[n])
	f.twins[n], _ = f.twins[n].Write(node, clock, read.twin.Context(), v)
	f.note(n)
}

// merge merges a state of any age.
func (f *forgetful) merge(n int, m moment) {
	f.twins[n] = f.twins[n].Join(m.twin)
	in := m.item
	if len(f.items[n].Entries) == 0 { // what is no newer than the floor is gone
		if in = in.ValuesAfter(f.floors[n]); len(in.DistinctValues()) == 0 {
			return
		}
		in = in.RaiseFloor(f.floors[n])
	}
	f.items[n] = f.items[n].Join(in)
	f.note(n)
}

// epoch raises the floors to t: first no replica accepts older writes, then all have the same state.
func (f *forgetful) epoch(t uint64) {
	var all, twin crdt.DVVS
	for n := range f.items {
		f.clocks[n] = max(f.clocks[n], t)
		all, twin = all.Join(f.items[n]), twin.Join(f.twins[n])
	}
	for n := range f.items {
		f.twins[n] = twin
		if len(all.Entries) > 0 {
			f.items[n] = all
		}
	}
	f.level, f.fresh = max(f.level, t), nil
}

// forget drops a deletion that is old enough.
func (f *forgetful) forget(n int) bool {
	newest := uint64(0)
	for _, d := range f.items[n].Context() {
		newest = max(newest, d.Time)
	}
	for _, v := range f.items[n].AllValues {
		if !v.Deleted {
			return false
		}
	}
	if newest == 0 || newest > f.floors[n] {
		return false
	}
	f.items[n] = crdt.DVVS{}
	return true
}

func live(d crdt.DVVS) (all []string) {
	for _, v := range d.DistinctValues() {
		if !v.Deleted {
			all = append(all, string(v.Bytes))
		}
	}
	slices.Sort(all)
	return all
}

// TestRaiseFloorPreservesLiveValues lets replicas discard their history below a floor and then redelivers old
// states and contexts. The live values must match those of replicas that keep their whole history.
func TestRaiseFloorPreservesLiveValues(t *testing.T) {
	forgotten := 0
	rapid.Check(t, func(t *rapid.T) {
		h := &forgetful{past: []moment{{}}}
		for range rapid.IntRange(0, 60).Draw(t, "steps") {
			n := rapid.IntRange(0, 2).Draw(t, "node")
			actions := []string{"write", "write", "retry", "epoch", "raise floor", "forget", "forget",
				"merge", "merge"}
			switch rapid.SampledFrom(actions).Draw(t, "step") {
			case "write":
				h.writes++
				v := crdt.DVVSValue{ID: crdt.WriteID{h.writes}, Bytes: fmt.Append(nil, h.writes)}
				if v.Deleted = rapid.IntRange(0, 2).Draw(t, "deleted") > 0; v.Deleted {
					v.Bytes = nil
				}
				h.fresh = append(h.fresh, v)
				read := moment{h.items[n], h.twins[n]}
				if rapid.IntRange(0, 3).Draw(t, "old token") == 0 {
					read = rapid.SampledFrom(h.past).Draw(t, "token")
				}
				h.write(n, read, v)
			case "retry":
				if len(h.fresh) > 0 {
					h.write(n, moment{}, rapid.SampledFrom(h.fresh).Draw(t, "again"))
				}
			case "epoch":
				now := slices.Max(h.clocks[:])
				h.epoch(now - min(now, rapid.Uint64Max(3).Draw(t, "keep")))
			case "raise floor":
				h.floors[n] = h.level // the others' may follow, or not
			case "forget":
				for n := range h.items { // what one still has tells the others
					if rapid.IntRange(0, 4).Draw(t, "forgets") > 0 && h.forget(n) {
						forgotten++
					}
				}
			default:
				h.merge(n, rapid.SampledFrom(h.past).Draw(t, "copy"))
			}
		}
		for range 2 {
			for n := range h.items {
				for from := range h.items {
					h.merge(n, moment{h.items[from], h.twins[from]})
				}
			}
		}
		for n := range h.items {
			if got, want := live(h.items[n]), live(h.twins[n]); !slices.Equal(got, want) {
				t.Fatalf("replica %d shows %q, without floors it would %q\n%+v\n%+v", n, got, want,
					h.items[n], h.twins[n])
			}
		}
	})
	if forgotten == 0 {
		t.Error("nothing was ever forgotten")
	}
}

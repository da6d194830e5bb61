package crdt_test

import (
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/crdt/crdttest"
)

// history is a few replicas of one item. They write and merge as storage nodes do.
type history struct {
	replicas [3]crdt.DVVS
	clocks   [3]uint64
	tokens   []crdt.Context
	writes   []crdt.DVVSValue
}

func drawHistory(t *rapid.T) *history {
	h := &history{tokens: []crdt.Context{nil}}
	for step := range rapid.IntRange(0, 14).Draw(t, "steps") {
		n := rapid.IntRange(0, 2).Draw(t, "node")
		if rapid.IntRange(0, 2).Draw(t, "merge") == 0 {
			h.replicas[n] = h.replicas[n].Join(h.replicas[rapid.IntRange(0, 2).Draw(t, "from")])
			h.tokens = append(h.tokens, h.replicas[n].Context())
			continue
		}
		v := crdt.DVVSValue{ID: crdt.WriteID{byte(step + 1)}, Bytes: []byte{byte(step)}}
		if len(h.writes) > 0 && rapid.IntRange(0, 3).Draw(t, "retry") == 0 {
			v = rapid.SampledFrom(h.writes).Draw(t, "again")
			v.Retried = rapid.Bool().Draw(t, "marked") // depends on the feature level
			if h.replicas[n].HasWrite(v.ID) {
				if v.Retried {
					h.replicas[n] = h.replicas[n].MarkRetried(v.ID)
				}
				continue
			}
		}
		h.writes = append(h.writes, v)
		token := rapid.SampledFrom(h.tokens).Draw(t, "token")
		h.replicas[n], h.clocks[n] = h.replicas[n].Write(uint64(n+1), h.clocks[n], token, v)
	}
	return h
}

func TestDVVSLaws(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := drawHistory(t)
		crdttest.CheckLawsOn(t, h.replicas[0], h.replicas[1], h.replicas[2])
	})
}

// TestDVVSKeepsUnsupersededWrites compares DVVS with its definition: the join of all replicas contains a
// write unless another write superseded it with a context covering its dot.
func TestDVVSKeepsUnsupersededWrites(t *testing.T) {
	type write struct {
		dot  crdt.Dot
		seen crdt.Context
	}
	rapid.Check(t, func(t *rapid.T) {
		var replicas [3]crdt.DVVS
		var clocks [3]uint64
		var writes []write
		for range rapid.IntRange(0, 12).Draw(t, "steps") {
			n, from := rapid.IntRange(0, 2).Draw(t, "node"), rapid.IntRange(0, 2).Draw(t, "from")
			if rapid.Bool().Draw(t, "merge") {
				replicas[n] = replicas[n].Join(replicas[from])
				continue
			}
			seen := replicas[from].Context()
			if rapid.IntRange(0, 2).Draw(t, "blind") == 0 {
				seen = nil
			}
			v := crdt.DVVSValue{ID: crdt.WriteID{byte(len(writes) + 1)}, Bytes: []byte{byte(len(writes))}}
			replicas[n], clocks[n] = replicas[n].Write(uint64(n+1), clocks[n], seen, v)
			writes = append(writes, write{crdt.Dot{Node: uint64(n + 1), Time: clocks[n]}, seen})
		}
		var want []byte
		for i, w := range writes {
			if !slices.ContainsFunc(writes,
				func(o write) bool { return o.seen.TimeOf(w.dot.Node) >= w.dot.Time }) {
				want = append(want, byte(i))
			}
		}
		var got []byte
		for _, v := range replicas[0].Join(replicas[1]).Join(replicas[2]).DistinctValues() {
			got = append(got, v.Bytes...)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Fatalf("values %v, want %v of %+v", got, want, writes)
		}
	})
}

// TestRetriedWriteIsNotResurrected stores a retried write at a second node. When a later write supersedes one
// copy, both copies must disappear, although its context did not cover the other copy's dot.
func TestRetriedWriteIsNotResurrected(t *testing.T) {
	w := crdt.DVVSValue{ID: crdt.WriteID{7}, Bytes: []byte("w")}
	cutOff, _ := crdt.DVVS{}.Write(1, 10, nil, w)
	retried, _ := crdt.DVVS{}.Write(2, 20, nil, w)
	replaced, _ := retried.Write(2, 30, retried.Context(),
		crdt.DVVSValue{ID: crdt.WriteID{8}, Bytes: []byte("x")})
	for _, all := range []crdt.DVVS{replaced.Join(cutOff), cutOff.Join(replaced)} {
		if v := all.DistinctValues(); len(v) != 1 || string(v[0].Bytes) != "x" {
			t.Errorf("values %+v, want x alone", v)
		}
		if !all.HasWrite(w.ID) || all.Context().TimeOf(1) != 11 {
			t.Errorf("the copy is forgotten: %+v", all)
		}
	}
}

// supersedeMany returns d after node 4 has written n values, and then one that supersedes everything.
func supersedeMany(d crdt.DVVS, n int, retried bool) crdt.DVVS {
	var history crdt.DVVS
	now := d.MaxTime()
	for range n {
		now++
		history.Superseded = append(history.Superseded, crdt.SupersededID{ID: idAt(now), Time: now, Retried: retried})
	}
	d, _ = d.Join(history).Write(4, now, d.Context(), crdt.DVVSValue{ID: idAt(now + 1)})
	return d
}

// idAt returns the ID of the write that supersedeMany makes at a time. These IDs ascend with the time.
func idAt(time uint64) crdt.WriteID { return crdt.WriteID{byte(time >> 8), byte(time), 1} }

func TestSupersededIDsAreBounded(t *testing.T) {
	const n = 2 * crdt.SupersededMax
	d := supersedeMany(supersedeMany(crdt.DVVS{}, n, true), n, false)
	last := d.MaxTime()
	for time := uint64(1); time < last; time++ {
		isNewRetry := time > n-crdt.SupersededMax && time <= n
		if want := isNewRetry || time >= last-crdt.SupersededMax; d.HasWrite(idAt(time)) != want {
			t.Fatalf("the ID of write %d of %d is retained: %v, want %v", time, last, !want, want)
		}
	}
}

// The ID of a retried write outlasts any number of other writes, whichever state the retry has found at its replica.
func TestRetriedIDOutlastsOtherWrites(t *testing.T) {
	id := crdt.WriteID{7}
	offline, _ := crdt.DVVS{}.Write(1, 10, nil, crdt.DVVSValue{ID: id, Bytes: []byte("w")})
	marked, _ := crdt.DVVS{}.Write(2, 20, nil, crdt.DVVSValue{ID: id, Bytes: []byte("w"), Retried: true})
	unmarked, _ := crdt.DVVS{}.Write(2, 20, nil, crdt.DVVSValue{ID: id, Bytes: []byte("w")})

	for found, d := range map[string]crdt.DVVS{
		"no copy":           marked,
		"a live copy":       unmarked.MarkRetried(id),
		"a superseded copy": supersedeMany(unmarked, 0, false).MarkRetried(id),
	} {
		updated := supersedeMany(d, 2*crdt.SupersededMax, false)
		if values := updated.Join(offline).DistinctValues(); len(values) != 1 || values[0].ID == id {
			t.Errorf("the retry found %s, and the item has the values %+v", found, values)
		}
		crdttest.CheckLawsOn(t, offline, d, updated)
	}
}

// Replicas converge even if some of them have dropped the IDs of retried writes.
func TestDVVSConvergesBeyondLimit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		replicas := drawHistory(t).replicas
		n := crdt.SupersededMax - rapid.IntRange(0, 4).Draw(t, "IDs left")
		replicas[0] = supersedeMany(replicas[0], n, rapid.Bool().Draw(t, "retried"))
		for i := range 3 * len(replicas) {
			a, b := &replicas[i%3], &replicas[(i+1)%3]
			*a, *b = a.Join(*b), b.Join(*a)
		}
		if !reflect.DeepEqual(replicas[0], replicas[1]) || !reflect.DeepEqual(replicas[0], replicas[2]) {
			t.Fatalf("the replicas differ: %+v", replicas)
		}
	})
}

//fuzz:others
func FuzzDVVS(f *testing.F) {
	d, _ := crdt.DVVS{}.Write(1, 5, crdt.Context{{Node: 2, Time: 9}}, crdt.DVVSValue{Bytes: []byte("x")})
	raw, _ := codec.Marshal(d)
	f.Add(raw)
	f.Fuzz(func(t *testing.T, raw []byte) {
		var x crdt.DVVS
		if codec.Unmarshal(raw, &x) != nil {
			return
		}
		x.Join(d)
		x.DistinctValues()
		_ = x.Context()
	})
}

// TestMaxTime checks that a time in the future is found in a value, in the context of its writer, and after
// the value has been superseded.
func TestMaxTime(t *testing.T) {
	const far = 1 << 50
	v := crdt.DVVSValue{ID: crdt.WriteID{1}}
	value, _ := crdt.DVVS{}.Write(1, far-1, nil, v)
	seen, _ := crdt.DVVS{}.Write(1, 5, crdt.Context{{Node: 2, Time: far}}, v)
	replaced, _ := value.Write(2, 5, value.Context(), crdt.DVVSValue{ID: crdt.WriteID{2}})
	for name, d := range map[string]crdt.DVVS{"value": value, "seen": seen, "replaced": replaced} {
		if d.MaxTime() != far {
			t.Errorf("%s: %d", name, d.MaxTime())
		}
	}
	if n := (crdt.DVVS{}).MaxTime(); n != 0 {
		t.Errorf("nothing: %d", n)
	}
}

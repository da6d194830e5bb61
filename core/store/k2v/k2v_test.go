package k2v

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/crdt/crdttest"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

func drawContext(t *rapid.T, name string) (c crdt.Context) {
	for range rapid.IntRange(0, 4).Draw(t, name) {
		c = c.With(crdt.Dot{
			Node: rapid.Uint64Max(5).Draw(t, "node"),
			Time: rapid.Uint64Max(9).Draw(t, "time"),
		})
	}
	return c
}

func TestToken(t *testing.T) {
	if got := EncodeToken(nil); got != "AAAAAAAAAAA" {
		t.Errorf("the empty token is %q", got)
	}
	if got := EncodeToken(crdt.Context{{Node: 1, Time: 2}}); got != "AAAAAAAAAAMAAAAAAAAAAQAAAAAAAAAC" {
		t.Errorf("token %q; a released form must not change", got)
	}
	rapid.Check(t, func(t *rapid.T) {
		c := drawContext(t, "dots")
		back, err := ParseToken(EncodeToken(c))
		if err != nil || cmp.Diff(c, back) != "" {
			t.Fatalf("%v: %v, %v", c, back, err)
		}
	})
	for _, bad := range []string{"AAAA", "=", "AAAAAAAAAAB", "AAAAAAAAAAMAAAAAAAAAAQAAAAAAAAAD",
		EncodeToken(crdt.Context{{Node: 2, Time: 1}, {Node: 1, Time: 1}}),
		EncodeToken(crdt.Context{{Node: 1, Time: 0}}),
		strings.Repeat("A", 100_000)} {
		if _, err := ParseToken(bad); !errors.Is(err, ErrInvalid) {
			t.Errorf("token %.60q: %v", bad, err)
		}
	}
}

func drawMarker(t *rapid.T) pollMarker {
	var items []seenItem
	for _, sk := range []string{"a", "b", "c"} {
		if rapid.Bool().Draw(t, "named") {
			items = append(items, seenItem{sk, drawContext(t, sk)})
		}
	}
	return pollMarker{}.join(pollMarker{Clock: drawContext(t, "clock"), Items: items})
}

// Markers have a canonical form, which survives encoding and lists no item that the clock already covers.
func TestMarkerForm(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := drawMarker(t), drawMarker(t)
		joined := a.join(b)
		if diff := cmp.Diff(joined, b.join(a)) + cmp.Diff(joined, joined.join(a)); diff != "" {
			t.Fatalf("no single form: %s", diff)
		}
		for _, m := range []pollMarker{a, joined} {
			text, err := m.encode()
			if err != nil {
				t.Fatal(err)
			}
			back, err := parsePollMarker(text)
			if err != nil || cmp.Diff(m, back) != "" {
				t.Fatalf("%+v came back as %+v, %v", m, back, err)
			}
			for _, item := range m.Items {
				if !item.Seen.HasWritesNotIn(m.Clock) {
					t.Fatalf("names %+v, which the clock covers: %+v", item, m)
				}
			}
		}
		for _, sk := range []string{"a", "b", "c"} {
			if c := drawContext(t, "of an item"); joined.hasUnseenWrites(sk, c) && (!a.hasUnseenWrites(sk, c) ||
				!b.hasUnseenWrites(sk, c)) {
				t.Fatalf("%q in %v is new to the join alone", sk, c)
			}
		}
	})
}

// A client that follows the markers of complete and truncated answers receives the final state of every item.
func TestMarkerMissesNoChange(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var nodes [3]map[string]crdt.DVVS
		var clocks [3]uint64
		for i := range nodes {
			nodes[i] = map[string]crdt.DVVS{}
		}
		seen, m := map[string]crdt.Context{}, pollMarker{}
		look := func(asked []int, limit int) {
			var next pollMarker
			for _, n := range asked {
				page := newChangesPage(uint64(n+1), m, limit) // each row has one byte
				for _, sk := range slices.Sorted(maps.Keys(nodes[n])) {
					if c := nodes[n][sk].Context(); m.hasUnseenWrites(sk, c) {
						page.addRow(replica.Row{Sort: []byte(sk)}, c)
					}
				}
				var news []seenItem
				for _, row := range page.sortedRows() {
					sk := string(row.Sort)
					news, seen[sk] = append(news, seenItemOf(sk, nodes[n][sk].Context())),
						seen[sk].Join(nodes[n][sk].Context())
				}
				next = next.join(m.afterReplicaAnswer(uint64(n+1), news, page.upto))
			}
			m = next
		}
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			n := rapid.IntRange(0, 2).Draw(t, "node")
			sk := rapid.SampledFrom([]string{"a", "b", "c", "d"}).Draw(t, "sk")
			switch rapid.IntRange(0, 3).Draw(t, "step") {
			case 0:
				nodes[n][sk], clocks[n] = nodes[n][sk].Write(uint64(n+1), clocks[n], nodes[n][sk].Context(),
					crdt.DVVSValue{ID: crdt.WriteID{byte(n), byte(clocks[n])}})
			case 1:
				from := rapid.IntRange(0, 2).Draw(t, "from")
				nodes[n][sk] = nodes[n][sk].Join(nodes[from][sk])
			default:
				look([]int{n, (n + 1) % 3}, rapid.IntRange(1, 3).Draw(t, "limit"))
			}
		}
		for range 12 { // at most 4 items are new at each node
			look([]int{0, 1, 2}, 2)
		}
		for n := range nodes {
			for sk, d := range nodes[n] {
				if d.Context().HasWritesNotIn(seen[sk]) {
					t.Fatalf("%q is in %v at node %d, told was %v", sk, d.Context(), n, seen[sk])
				}
			}
		}
	})
}

func TestMarkerBounded(t *testing.T) {
	var m pollMarker
	for i := range 3000 {
		m.Items = append(m.Items, seenItem{fmt.Sprintf("%04d%s", i, strings.Repeat("x", 1000)),
			crdt.Context{{Time: 1}}})
	}
	if _, err := m.encode(); !errors.Is(err, ErrInvalid) {
		t.Errorf("a marker of 3 MB: %v", err)
	}
}

func TestMarkerOfManyNodes(t *testing.T) {
	var many crdt.Context
	for node := range uint64(markedNodesMax + 1) {
		many = append(many, crdt.Dot{Node: node + 1, Time: 1})
	}
	for _, m := range []pollMarker{{Clock: many}, {Items: []seenItem{{"a", many}}}} {
		text, _ := m.encode()
		if _, err := parsePollMarker(text); text == "" || !errors.Is(err, ErrInvalid) {
			t.Errorf("%d nodes: %v", len(many), err)
		}
	}
}

// A marker that has met more than cursorsMax replicas keeps the latest cursors, and stays valid.
func TestMarkerDropsOldestCursor(t *testing.T) {
	var m pollMarker
	for actor := range uint64(cursorsMax + 1) {
		m.Cursors = withCursor(m.Cursors, journalCursor{Actor: actor, At: 1})
	}
	text, _ := m.encode()
	got, err := parsePollMarker(text)
	if err != nil || len(got.Cursors) != cursorsMax || got.Cursors[0].Actor != 1 {
		t.Errorf("cursors %v, error %v", got.Cursors, err)
	}
}

func TestRangeBounds(t *testing.T) {
	keys := []string{"a", "ab", "abc", "b", "b0", "c"}
	rapid.Check(t, func(t *rapid.T) {
		some := func(name string) string { return rapid.SampledFrom(append(keys, "")).Draw(t, name) }
		r := KeyRange{
			Prefix:  some("prefix"),
			Start:   some("start"),
			End:     some("end"),
			Reverse: rapid.Bool().Draw(t, "reverse"),
		}
		if r.Start != "" && !strings.HasPrefix(r.Start, r.Prefix) {
			if r.Validate() == nil {
				t.Fatalf("%+v passes", r)
			}
			return
		}
		for _, k := range keys {
			want := strings.HasPrefix(k, r.Prefix)
			if r.Reverse {
				want = want && (r.Start == "" || k <= r.Start) && (r.End == "" || k > r.End)
			} else {
				want = want && k >= r.Start && (r.End == "" || k < r.End)
			}
			if got := r.containsKey(k); got != want {
				t.Fatalf("%+v holds %q: %v", r, k, got)
			}
		}
	})
}

func TestIndexLaws(t *testing.T) {
	crdttest.CheckLaws(t, rapid.Custom(func(t *rapid.T) indexRow {
		var r indexRow
		for n := range 3 {
			if rapid.Bool().Draw(t, "there") {
				c := replicaCount{
					At:       rapid.Uint64Max(2).Draw(t, "at"),
					Progress: writeProgress{Low: rapid.Uint64Max(2).Draw(t, "known")},
					Counts:   PartitionStats{Entries: int64(rapid.IntRange(0, 2).Draw(t, "entries"))},
				}
				r.Replicas = r.Replicas.JoinKey(rt.NodeID{byte(n)}, c)
			}
		}
		return r
	}))
}

// The sum in a progress value carries and borrows beyond 64 bits.
func TestProgressCarry(t *testing.T) {
	d := crdt.DVVS{}
	d, _ = d.Write(1, 1<<63, nil, crdt.DVVSValue{})
	k := writeProgress{}.addItem(d).addItem(d).addItem(d)
	if k.High != 1 || !(writeProgress{}).addItem(d).less(k) || !k.removeItem(d).removeItem(d).removeItem(d).isEmpty() {
		t.Errorf("three times %v is %+v", d.Context(), k)
	}
}

func TestSplitIntoMessages(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var partitions []partitionRows
		var want []string
		for p := range rapid.IntRange(1, 4).Draw(t, "parts") {
			partition := partitionRows{PK: []byte{byte(p)}}
			for r := range rapid.IntRange(1, 4).Draw(t, "rows") {
				size := rapid.SampledFrom([]int{1, chunkMax / 2, chunkMax}).Draw(t, "size")
				partition.Rows = append(partition.Rows, replica.Row{Sort: []byte{byte(r)}, Value: make([]byte, size)})
				want = append(want, fmt.Sprint(p, r))
			}
			partitions = append(partitions, partition)
		}
		var got []string
		for _, c := range splitIntoMessages(partitions, chunkMax) {
			n := 0
			for _, p := range c.Partitions {
				for _, row := range p.Rows {
					got = append(got, fmt.Sprint(p.PK[0], row.Sort[0]))
					n++
				}
			}
			if c.size() > chunkMax+1 && n > 1 {
				t.Fatalf("a message of %d bytes, %d rows", c.size(), n)
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("rows %v, want %v", got, want)
		}
	})
}

//fuzz:others
func FuzzToken(f *testing.F) {
	f.Add(EncodeToken(crdt.Context{{Node: 1, Time: 2}, {Node: 3, Time: 4}}))
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := ParseToken(text); err == nil && EncodeToken(c) != text {
			t.Errorf("%q is also %q", text, EncodeToken(c))
		}
	})
}

// FuzzMarker changes what a marker holds, since a client can compute its checksum.
//
//fuzz:others
func FuzzMarker(f *testing.F) {
	seed, _ := codec.Marshal(pollMarker{
		Clock:   crdt.Context{{Node: 1, Time: 2}, {Node: 3, Time: 1}},
		Floor:   1,
		Items:   []seenItem{{"a", crdt.Context{{Node: 2, Time: 1}}}, {"b", nil}},
		Cursors: []journalCursor{{}},
	})
	f.Add(seed)
	f.Fuzz(func(t *testing.T, raw []byte) {
		var m pollMarker
		if codec.Unmarshal(raw, &m) != nil {
			return
		}
		text, _ := m.encode()
		m, err := parsePollMarker(text)
		if err != nil {
			return
		}
		m.hasUnseenWrites("a", crdt.Context{{Node: 1, Time: 1}})
		if _, err := m.join(pollMarker{}).encode(); err != nil {
			t.Error(err)
		}
	})
}

// The journal returns the changes between two versions, skips failed transactions, and reports intervals that
// it does not cover.
func TestJournal(t *testing.T) {
	j := &changeJournal{lock: new(sync.Mutex), new: map[journalKey]journalEntry{}, sizeMax: journalMax}
	pk, other := itemPK(bucket.BucketID{}, "a"), itemPK(bucket.BucketID{}, "b")
	add := func(pk []byte, sk string, before, after uint64) {
		j.recordChange(replica.Address{PK: pk, Sort: []byte(sk)}, before, after)
	}
	add(pk, "y", 1, 2)
	add(pk, "failed", 2, 3)
	add(other, "other", 2, 4)
	add(pk, "x", 2, 4)
	add(pk, "y", 4, 5)
	for versions, want := range map[[2]uint64]string{
		{1, 5}: "[x y] true",
		{4, 5}: "[y] true",
		{9, 9}: "[] true",
		{0, 5}: "[] false",
		{3, 5}: "[] false",
		{5, 6}: "[] false",
		{5, 4}: "[] false",
	} {
		if got := fmt.Sprint(j.changedKeys(pk, versions[0], versions[1])); got != want {
			t.Errorf("versions %v: %s, want %s", versions, got, want)
		}
	}
	for at := range uint64(2 * journalMax / 1000) {
		add(other, strings.Repeat("k", 1000), at, at+1)
	}
	if _, ok := j.changedKeys(pk, 4, 5); ok {
		t.Error("the journal keeps more than its bound")
	}
}

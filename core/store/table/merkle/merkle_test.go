package merkle

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
)

// The tests' rows are of tables 1 to 3. The tree leaves out table 2, and only table 3 has a breakdown.
const leftOut, brokenDown = 2, 3

func hash(key, stored []byte) Digest {
	if rowkey.Table(key) == leftOut {
		return Digest{}
	}
	d := DigestOfRow(key, stored, false)
	d.Usage = Usage{Count: 1, Bytes: int64(stored[0]), Metadata: int64(len(key))}
	if rowkey.Table(key) == brokenDown {
		d.Usage.Breakdown = Breakdown{Current: int64(stored[0]), Markers: 1}
	}
	return d
}

// set changes a row, or removes it if value is nil, and updates the tree.
func set(w kv.Writer, key, value []byte) {
	var was, is Digest
	if stored := w.Get(key); stored != nil {
		was = hash(key, stored)
	}
	if value == nil {
		w.Delete(key)
	} else {
		w.Put(key, value)
		is = hash(key, value)
	}
	Tree{w, hash}.UpdateRow(key, was, is)
}

// inStore runs f in a transaction of a new store.
func inStore(t *testing.T, f func(store kv.Store)) {
	t.Helper()
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv([32]byte{1}, "a")
	env.Go("test", func() { f(memkv.Open(env, memkv.NewDiskImage(), memkv.Options{})) })
	if err := s.Run(0); err != nil {
		t.Fatal(err)
	}
}

func update(t *testing.T, store kv.Store, f func(w kv.Writer)) {
	t.Helper()
	if err := store.Update(context.Background(), func(w kv.Writer) error { f(w); return nil }); err != nil {
		t.Error(err)
	}
}

// keysOf returns row keys of which many begin ranges, and some broad ones.
func keysOf(r *rand.Rand, n int) (keys [][]byte) {
	ranks := map[int]int{}
	for i := 0; len(keys) < n && i < 50_000; i++ {
		table := uint8(1 + r.IntN(3))
		key := rowkey.Append(nil, 7, table, nil, fmt.Appendf(nil, "%d", r.IntN(1_000_000)))
		if limit := []int{n / 2, n/2 - 2, 2}[rangeLevelOf(key)]; ranks[rangeLevelOf(key)] < limit {
			ranks[rangeLevelOf(key)]++
			keys = append(keys, key)
		}
	}
	return keys
}

// After any sequence of changes the tree matches the rows, and the digest of any key range is the sum of its
// rows' digests. The breakdown is added in small steps between the changes.
func TestTreeEqualsARecount(t *testing.T) {
	for seed := range uint64(10) {
		r := rand.New(rand.NewPCG(seed, 21))
		keys := keysOf(r, 48)
		inStore(t, func(store kv.Store) {
			update(t, store, func(w kv.Writer) {
				for step := range 400 {
					if step > 100 && r.IntN(10) == 0 {
						Tree{w, hash}.ExtendBreakdown(brokenDown, 1)
					}
					value := [][]byte{nil, []byte("a"), []byte("b")}[r.IntN(3)]
					set(w, keys[r.IntN(len(keys))], value)
					if err := Check(w, hash); err != nil {
						t.Errorf("seed %d: %v", seed, err)
						return
					}
				}
				Tree{w, hash}.ExtendBreakdown(brokenDown, 1000)
				checkRanges(t, r, View{w, hash, 4})
			})
		})
	}
}

// A row that was counted while it was unreadable leaves an error in the digests. That must be corrected even if the row
// has been removed since, together with any number of the others.
func TestMiscountOfRemovedRowIsCorrected(t *testing.T) {
	keys := keysOf(rand.New(rand.NewPCG(1, 21)), 48)
	slices.SortFunc(keys, bytes.Compare)
	for removed := range len(keys) + 1 {
		inStore(t, func(store kv.Store) {
			update(t, store, func(w kv.Writer) {
				for _, key := range keys {
					set(w, key, []byte("a"))
				}
				Tree{w, hash}.UpdateRow(keys[0], hash(keys[0], []byte("a")), hash(keys[0], []byte("placeholder")))
				for _, key := range keys[:removed] {
					set(w, key, nil)
				}
				if Check(w, hash) == nil {
					t.Errorf("%d rows removed: the digests were not miscounted", removed)
				}

				for _, key := range FindMiscountedRanges(w, hash, []byte{rowkey.First}, []byte{rowkey.First + 1}) {
					Tree{w, hash}.CorrectRange(key)
				}
				if err := Check(w, hash); err != nil {
					t.Errorf("%d rows removed: %v", removed, err)
				}
			})
		})
	}
}

// Anti-entropy compares each global table every few seconds, which must not cost more as the table grows.
func TestDigestOfAllRowsOfAGroupHashesNone(t *testing.T) {
	inStore(t, func(store kv.Store) {
		update(t, store, func(w kv.Writer) {
			pk := rowkey.Append(nil, 7, 1, []byte{0}, nil)
			for i := range 300 {
				set(w, fmt.Append(bytes.Clone(pk), i), []byte("a"))
			}
			hashed := 0
			v := View{w, func(key, stored []byte) Digest { hashed++; return hash(key, stored) }, 4}
			if d := v.Digest(rowkey.Range{Lo: pk, Hi: kv.PrefixEnd(pk)}); d.Rows != 300 || hashed != 0 {
				t.Errorf("a digest of %d rows, of which %d were hashed; want 300 and 0", d.Rows, hashed)
			}
		})
	})
}

// checkRanges compares the digests and lists of random key ranges with the naive sum over their rows.
func checkRanges(t *testing.T, r *rand.Rand, v View) {
	t.Helper()
	var rows []Leaf
	var digests []Digest
	v.Ascend([]byte{rowkey.First}, nil, func(k, stored []byte) bool {
		if d := hash(k, stored); d.Rows > 0 {
			rows, digests = append(rows, Leaf{bytes.Clone(k), d.Sum[0]}), append(digests, d)
		}
		return true
	})
	edge := func(all []byte) []byte {
		if r.IntN(2) == 0 {
			return all
		}
		k := rows[r.IntN(len(rows))].Key
		return append(bytes.Clone(k[:[]int{len(k), 3, 4}[r.IntN(3)]]), make([]byte, r.IntN(2))...)
	}
	for range 50 {
		all := rowkey.RangeOfPrefixes(0, 0xffff)
		at := rowkey.Range{Lo: edge(all.Lo), Hi: edge(all.Hi)}
		if bytes.Compare(at.Lo, at.Hi) >= 0 {
			continue
		}
		var want, subranges Digest
		var list []Leaf
		for i, row := range rows {
			if bytes.Compare(row.Key, at.Lo) >= 0 && bytes.Compare(row.Key, at.Hi) < 0 {
				want, list = want.Add(digests[i]), append(list, row)
			}
		}
		got, next := v.ListLeaves(at, len(list)+1)
		same := slices.EqualFunc(got, list, func(a, b Leaf) bool {
			return a.Sum == b.Sum && bytes.Equal(a.Key, b.Key) && v.RowHash(a.Key) == b.Sum
		})
		for _, subrange := range at.SplitAt(v.Split(at, want.Rows)) {
			subranges = subranges.Add(v.Digest(subrange))
		}
		if d := v.Digest(at); d != want || subranges != want || next != nil || !same {
			t.Errorf("[%x, %x): %v, its subranges %v, want %v; %d rows", at.Lo, at.Hi, d, subranges, want, len(got))
		}
	}
}

// Recount corrects the digests after silent corruption of rows, regardless of changes to neighboring rows.
func TestRecountAfterCorruption(t *testing.T) {
	for seed := range uint64(10) {
		r := rand.New(rand.NewPCG(seed, 24))
		keys := keysOf(r, 24)
		inStore(t, func(store kv.Store) {
			update(t, store, func(w kv.Writer) {
				rotten := map[int]bool{}
				for n := range 300 {
					i := r.IntN(len(keys))
					switch stored := w.Get(keys[i]); {
					case rotten[i]:
					case stored != nil && r.IntN(4) == 0:
						w.Put(keys[i], fmt.Appendf(nil, "rot %d", n))
						rotten[i] = true
					default:
						set(w, keys[i], fmt.Appendf(nil, "%d", n))
					}
				}
				for i := range keys {
					if rotten[i] {
						was := Tree{w, hash}.RecountCorruptRow(keys[i], w.Get(keys[i]))
						w.Delete(keys[i])
						Tree{w, hash}.UpdateRow(keys[i], was, Digest{})
					}
				}
				if err := Check(w, hash); err != nil {
					t.Errorf("seed %d: %v", seed, err)
				}
			})
		})
	}
}

// A row that is corrupt while the breakdown is added keeps its recorded hash, and counts once it is repaired.
func TestBreakdownOfRepairedRow(t *testing.T) {
	inStore(t, func(store kv.Store) {
		update(t, store, func(w kv.Writer) {
			key := rowkey.Append(nil, 7, brokenDown, nil, []byte("k"))
			tree := Tree{w, hash}
			view := View{w, hash, 4}
			set(w, key, []byte("a"))
			recorded := view.RecordedRange(key)
			w.Put(key, []byte("rot"))
			if view.HasBreakdown(key) || !tree.ExtendBreakdown(brokenDown, 10) || !view.HasBreakdown(endOfRows) {
				t.Error("the breakdown must be reported after its addition, and not before")
			}
			if view.RecordedRange(key) != recorded {
				t.Error("adding the breakdown has changed the recorded hash")
			}
			w.Put(key, []byte("a"))
			tree.CorrectBreakdown(key)
			if err := Check(w, hash); err != nil {
				t.Error(err)
			}
		})
	})
}

// Check reports incorrect, missing and extra digests. Build creates the tree for a store that has none.
func TestCheckAndBuild(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 22))
	inStore(t, func(store kv.Store) {
		check := func() (err error) {
			store.View(func(v kv.Reader) error { err = Check(v, hash); return nil })
			return err
		}
		update(t, store, func(w kv.Writer) {
			for range 2 * buildRows {
				set(w, rowkey.Append(nil, 0, uint8(1+r.IntN(3)), nil, fmt.Append(nil, r.Int())), []byte("v"))
			}
			Tree{w, hash}.ExtendBreakdown(brokenDown, buildRows) // Build must discard the cursor too
		})
		var records [][]byte
		store.View(func(v kv.Reader) error {
			records = kv.Keys(v, []byte{recordPrefix}, []byte{rowkey.First})
			return nil
		})
		for _, spoil := range []func(w kv.Writer){
			func(w kv.Writer) { w.Put(records[3], Digest{Rows: 5}.encode()) },
			func(w kv.Writer) { w.Put(records[3], []byte("?")) },
			func(w kv.Writer) { w.Delete(records[len(records)-1]) },
			func(w kv.Writer) { w.Put([]byte{recordPrefix, levelGroup, 1, 1, 1}, Digest{Rows: 1}.encode()) },
			func(w kv.Writer) { kv.DeleteRange(w, []byte{recordPrefix}, []byte{rowkey.First}) },
		} {
			update(t, store, func(w kv.Writer) { spoil(w); w.Delete(keyBuilt) })
			if check() == nil {
				t.Error("not found")
			}
			if err := Build(context.Background(), store, hash); err != nil {
				t.Error(err)
			}
			if err := check(); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestStoredDigestIsGolden(t *testing.T) {
	d := Digest{3, [2]uint64{1, 0xff}, Usage{Count: 2, Bytes: -1, Metadata: 5}}
	got := d.encode()
	want := "03" + "0000000000000003" + "0000000000000001" + "00000000000000ff" + "0000000000000002" +
		"ffffffffffffffff" + "0000000000000005"
	if fmt.Sprintf("%x", got) != want || decode(got) != d {
		t.Errorf("%x, want %s", got, want)
	}
	key := rowkey.Append(nil, 0x1234, 1, []byte("pk"), []byte("sort"))
	if k := recordKey(levelRange, key); !bytes.Equal(k, []byte("\x7f\x01\x12\x34\x01pksort")) ||
		!bytes.Equal(rowKeyOf(k), key) {
		t.Errorf("%x", k)
	}
	if d := DigestOfRow([]byte("k"), []byte("row"), false); fmt.Sprintf("%016x", d.Sum) != goldenRow {
		t.Errorf("%016x", d.Sum)
	}
}

const goldenRow = "[88b86409a61a1db1 26ec72fe5e0e1da0]"

// A listing that omits rows says so, even if its range starts behind the last row of a group.
func TestListLeavesReportsOmittedRows(t *testing.T) {
	inStore(t, func(store kv.Store) {
		update(t, store, func(w kv.Writer) {
			for prefix := range layout.Prefix(5) {
				set(w, rowkey.Append(nil, prefix, 1, nil, []byte("k")), []byte("a"))
			}
			for _, start := range []string{"a", "z"} {
				at := rowkey.Range{Lo: rowkey.Append(nil, 0, 1, nil, []byte(start)), Hi: []byte{rowkey.First + 1}}
				if rows, next := (View{w, hash, 4}).ListLeaves(at, 2); len(rows) != 2 || next == nil {
					t.Errorf("from %q: %d rows, next %x", start, len(rows), next)
				}
			}
		})
	})
}

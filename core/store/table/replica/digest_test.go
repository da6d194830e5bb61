package replica

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/merkle"
	"granary/sim/testtier"
)

// digestFixture has tables for tests of digests: two whose rows are compared, and one of dependents between them.
type digestFixture struct {
	registry    *Registry
	first, last *typedTable[mark]
	dependents  *typedTable[mark]
}

func newDigestFixture() *digestFixture {
	d := &digestFixture{registry: &Registry{}}
	def := markDef()
	def.ID = 201
	def.Name = "dependent"
	def.Derived = true
	d.dependents = registerTyped(d.registry, def)
	def = markDef()
	def.Head = func(m mark) Head { return Head{Stamp: hlc.Stamp(m.Stamp)} }
	def.Dependents = func(r *Reader, at Address, m mark, f func(Row)) (bool, error) {
		row, ok, err := d.dependents.GetRow(r, dependentOf(at.Sort, m))
		if ok {
			f(row)
		}
		return ok || m.Dead, err
	}
	def.OnMerge = func(tx *Tx, at Address, old *mark, in, joined mark) error {
		for _, m := range []*mark{old, &in} {
			if m != nil && m.Stamp != joined.Stamp {
				d.dependents.Drop(tx, dependentOf(at.Sort, *m))
			}
		}
		return nil
	}
	d.first = registerTyped(d.registry, def)
	def = markDef()
	def.ID, def.Name = 202, "last"
	d.last = registerTyped(d.registry, def)
	return d
}

// dependentOf returns the sort key of the dependent that a live mark has.
func dependentOf(sort []byte, m mark) []byte { return fmt.Appendf(nil, "%s/%d", sort, m.Stamp) }

func (d *digestFixture) newTx(w kv.Writer, pk []byte) *Tx {
	return &Tx{store: new(Store), Reader: *NewReader(w, pk), w: w, registry: d.registry}
}

// merge writes a row of one table, with its dependent if with is set.
func (d *digestFixture) merge(t *testing.T, w kv.Writer, tab *typedTable[mark], pk, sort []byte, m mark, with bool) {
	t.Helper()
	tx := d.newTx(w, pk)
	if with && tab == d.first {
		if err := d.dependents.Merge(tx, dependentOf(sort, m), mark{Stamp: m.Stamp}); err != nil {
			t.Fatal(err)
		}
	}
	if err := tab.Merge(tx, sort, m); err != nil {
		t.Fatal(err)
	}
}

// digestKeys returns so many sort keys that some of them begin ranges.
func digestKeys() (keys [][]byte) {
	for i := range 300 {
		keys = append(keys, fmt.Append(nil, i))
	}
	return keys
}

// The incrementally maintained digests match a recomputation after any sequence of inserts, updates,
// removals, rollbacks, and lost or restored dependents.
func TestDigestsEqualARecount(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(8) {
		r := rand.New(rand.NewPCG(seed, 21))
		d, w := newDigestFixture(), newWriter()
		pks := [][]byte{{0}, {7}}
		keys := digestKeys()
		for i := range 4000 {
			tab := choose(r, d.first, d.last)
			pk := choose(r, pks...)
			sort := choose(r, keys...)
			m := mark{Stamp: 1 + r.Uint64N(9), Dead: r.IntN(4) == 0}
			_ = w.Try(func() error {
				if r.IntN(4) == 0 {
					d.remove(w, tab, pk, sort)
				} else {
					d.merge(t, w, tab, pk, sort, m, r.IntN(3) > 0)
				}
				if r.IntN(5) == 0 {
					return ErrFull
				}
				return nil
			})
			if i%100 > 0 {
				continue
			}
			if err := merkle.Check(w, d.registry.rowDigest); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
	}
}

// Some rows are corrupted while neighboring rows are inserted, updated and removed, splitting their ranges.
// Once every unreadable row is repaired or removed, the digests match a recomputation.
func TestDigestsAfterCorruption(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(8) {
		r := rand.New(rand.NewPCG(seed, 24))
		d, w := newDigestFixture(), newWriter()
		pk := []byte{0}
		keys, rots := digestKeys(), 0
		local := func(sort []byte) []byte {
			return NewReader(nil, pk).KeyOf(d.last.def.ID, sort)
		}
		for range 100 {
			for range 20 {
				sort, m := choose(r, keys...), mark{Stamp: 1 + r.Uint64N(9)}
				key := local(sort)
				stored := w.Get(key)
				_, unreadable := d.last.Unseal(stored)
				switch {
				case stored == nil || (unreadable == nil && r.IntN(2) == 0):
					d.merge(t, w, d.last, pk, sort, m, false)
				case unreadable == nil && r.IntN(2) == 0:
					d.remove(w, d.last, pk, sort)
				case unreadable == nil || r.IntN(3) == 0:
					rotten := bytes.Clone(stored)
					rots++ // so that no bit turns back
					rotten[rots%len(rotten)] ^= 1 << (rots / len(rotten) % 8)
					w.Put(key, rotten)
				default:
					d.repair(t, r, w, pk, sort, m)
				}
			}
			for _, sort := range keys {
				if stored := w.Get(local(sort)); stored != nil {
					if _, err := d.last.Unseal(stored); err != nil {
						d.repair(t, r, w, pk, sort, mark{Stamp: 3})
					}
				}
			}
			if err := merkle.Check(w, d.registry.rowDigest); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
	}
}

// A row and its dependent are both corrupted. The row is repaired first, and stays incomplete until the dependent is
// repaired.
func TestRepairRowWithCorruptDependent(t *testing.T) {
	d := newDigestFixture()
	w := newWriter()
	pk := []byte{0}
	sort := []byte("k")
	m := mark{Stamp: 5}
	d.merge(t, w, d.first, pk, sort, m, true)
	tx := d.newTx(w, pk)
	key := tx.KeyOf(d.first.def.ID, sort)
	dependent := tx.KeyOf(d.dependents.def.ID, dependentOf(sort, m))
	for _, k := range [][]byte{key, dependent} {
		rotten := bytes.Clone(w.Get(k))
		rotten[len(rotten)/2] ^= 1
		w.Put(k, rotten)
	}
	value, err := codec.Marshal(m)
	if err == nil {
		err = d.first.ReplaceUnreadable(tx, key, w.Get(key), value, nil)
	}
	rec, bad := codec.Load[storedRow](w.Get(key), d.first.def.Kind)
	if err != nil || bad != nil || !rec.Incomplete {
		t.Errorf("%v, %v, lacks %v", err, bad, rec.Incomplete)
	}
	if err := merkle.Check(w, d.registry.rowDigest); err != nil {
		t.Error(err)
	}
}

// repair repairs an unreadable row, or removes it: as a repair does that finds no copy, as DropMovedRows does,
// or as Remove does.
func (d *digestFixture) repair(t *testing.T, r *rand.Rand, w kv.Writer, pk, sort []byte, m mark) {
	t.Helper()
	tx := d.newTx(w, pk)
	key := tx.KeyOf(d.last.def.ID, sort)
	value, err := codec.Marshal(m)
	switch {
	case err != nil:
	case r.IntN(3) > 0:
		err = d.last.ReplaceUnreadable(tx, key, w.Get(key), value, nil)
	case r.IntN(2) > 0:
		err = d.last.ReplaceUnreadable(tx, key, w.Get(key), nil, nil)
	default:
		err = d.last.dropMoved(tx, key, w.Get(key))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// remove deletes a row as the collection of tombstones will.
func (d *digestFixture) remove(w kv.Writer, tab *typedTable[mark], pk, sort []byte) {
	key := NewReader(nil, pk).KeyOf(tab.def.ID, sort)
	stored := w.Get(key)
	if stored == nil {
		return
	}
	tab.removeRow(&Tx{store: new(Store), w: w}, key, stored)
}

// registerTyped is Register for tests that need the table's unexported fields and methods.
func registerTyped(r *Registry, def TableDef[mark]) *typedTable[mark] {
	return Register(r, def).(*typedTable[mark])
}

// A derived row has no digest of its own, but the digest of its owner shows whether it is present (invariants 3 and 5
// of package repair).
func TestDerivedRowsCountOnlyThroughTheirOwner(t *testing.T) {
	digestsOf := func(withOwner, withDependent bool) (digests []merkle.Digest) {
		d, w := newDigestFixture(), newWriter()
		pk := []byte{0}
		sort := []byte("k")
		m := mark{Stamp: 1}
		if withOwner {
			d.merge(t, w, d.first, pk, sort, m, withDependent)
		} else if err := d.dependents.Merge(d.newTx(w, pk), dependentOf(sort, m), m); err != nil {
			t.Fatal(err)
		}
		for _, key := range [][]byte{NewReader(w, pk).KeyOf(d.first.def.ID, sort),
			NewReader(w, pk).KeyOf(d.dependents.def.ID, dependentOf(sort, m))} {
			if stored := w.Get(key); stored != nil {
				digests = append(digests, d.registry.rowDigest(key, stored))
			}
		}
		return digests
	}
	if dependent := digestsOf(false, true); len(dependent) != 1 || dependent[0] != (merkle.Digest{}) {
		t.Errorf("the digest of a derived row is %v", dependent)
	}
	if complete, incomplete := digestsOf(true, true)[0], digestsOf(true, false)[0]; complete == incomplete {
		t.Errorf("a row has the digest %v with and without its dependent", complete)
	}
}

// A row that anti-entropy compares would return if it were dropped (invariant 6 of package repair).
func TestOnlyDerivedRowsCanBeDropped(t *testing.T) {
	d := newDigestFixture()
	tx := d.newTx(newWriter(), []byte{0})
	d.dependents.Drop(tx, []byte("k"))
	defer func() {
		if _, ok := recover().(rt.Broken); !ok {
			t.Error("a row was dropped without a tombstone")
		}
	}()
	d.first.Drop(tx, []byte("k"))
}

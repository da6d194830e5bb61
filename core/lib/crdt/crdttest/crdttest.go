// Package crdttest checks that a type obeys the lattice laws of package crdt. The tests of every row type
// pass a generator to CheckLaws.
//
// This package is part of granary's public API.
package crdttest

import (
	"bytes"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
)

// CheckLaws checks that T is a lattice, using values drawn from gen. Join must be commutative, associative,
// idempotent and monotone, and must not modify its operands. The zero value must be the bottom element. Equal
// values must have equal encodings that decode to equal values.
//
// Like replicas, CheckLaws compares values by their encoding. gen should often produce colliding values, with
// equal keys or equal timestamps, and should produce nil for an empty slice, as decoding does.
func CheckLaws[T crdt.Lattice[T]](t *testing.T, gen *rapid.Generator[T]) {
	t.Helper()
	rapid.Check(t, func(t *rapid.T) {
		CheckLawsOn(t, gen.Draw(t, "a"), gen.Draw(t, "b"), gen.Draw(t, "c"))
	})
}

// CheckLawsOn checks the lattice laws on three values. t may be a testing.T, a rapid.T, or a fake that records
// failures.
func CheckLawsOn[T crdt.Lattice[T]](t rapid.TB, a, b, c T) {
	t.Helper()
	l := lawChecker[T]{t}
	before := [][]byte{codec.MustMarshal(a), codec.MustMarshal(b), codec.MustMarshal(c)}
	ab := a.Join(b)
	l.checkEqual("commutative: a⊔b, b⊔a", ab, b.Join(a))
	l.checkEqual("associative: (a⊔b)⊔c, a⊔(b⊔c)", ab.Join(c), a.Join(b.Join(c)))
	l.checkEqual("idempotent: a⊔a, a", a.Join(a), a)
	l.checkEqual("upper bound: a⊔(a⊔b), a⊔b", a.Join(ab), ab)
	l.checkEqual("upper bound: (a⊔b)⊔b, a⊔b", ab.Join(b), ab)
	l.checkEqual("monotone: (a⊔c)⊔(a⊔b⊔c), a⊔b⊔c", a.Join(c).Join(ab.Join(c)), ab.Join(c))
	var zero T
	l.checkEqual("bottom: 0⊔a, a", zero.Join(a), a)
	l.checkEqual("bottom: a⊔0, a", a.Join(zero), a)
	for i, v := range []T{a, b, c} {
		if after := codec.MustMarshal(v); !bytes.Equal(before[i], after) {
			t.Errorf("Join changed operand %d: %x became %x", i, before[i], after)
		}
		l.checkRoundTrip(v)
	}
	l.checkRoundTrip(ab)
}

type lawChecker[T any] struct{ t rapid.TB }

func (l lawChecker[T]) checkEqual(lawName string, x, y T) {
	l.t.Helper()
	if bx, by := codec.MustMarshal(x), codec.MustMarshal(y); !bytes.Equal(bx, by) {
		l.t.Errorf("%s differ:\n%+v %x\n%+v %x", lawName, x, bx, y, by)
	}
}

func (l lawChecker[T]) checkRoundTrip(v T) {
	l.t.Helper()
	var back T
	if err := codec.Unmarshal(codec.MustMarshal(v), &back); err != nil {
		l.t.Errorf("decode %+v: %v", v, err)
		return
	}
	if !reflect.DeepEqual(v, back) {
		l.t.Errorf("decoded %+v differs from %+v", back, v)
	}
}

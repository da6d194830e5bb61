package crdt

import (
	"bytes"
	"reflect"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
)

// Lattice is a type whose values can be merged with Join. The package documentation lists the laws that Join
// must obey.
type Lattice[T any] interface {
	// Join returns the least upper bound of the receiver and o.
	Join(o T) T
}

// Ordered constrains Max to ordered types whose zero value is their minimum.
type Ordered interface {
	~uint | ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~string
}

// Max is a lattice that keeps the greatest value joined into it.
type Max[T Ordered] struct {
	Value T `cbor:"1,keyasint,omitempty"`
}

// Join returns the greater of m and o.
func (m Max[T]) Join(o Max[T]) Max[T] { return Max[T]{max(m.Value, o.Value)} }

// LWW is a last-writer-wins register: the write with the greater timestamp wins. Ties go to the value with
// the greater encoding, so that all replicas agree. The zero value is a register that was never written.
//
// Cost: Join encodes the values only when the timestamps are equal.
type LWW[T any] struct {
	Stamp hlc.Stamp `cbor:"1,keyasint,omitempty"`
	Value T         `cbor:"2,keyasint,omitzero"`
}

// Join returns the later of r and o. It panics with rt.Broken if it must break a tie between different values
// and either cannot be encoded.
func (r LWW[T]) Join(o LWW[T]) LWW[T] {
	if r.Stamp > o.Stamp || (r.Stamp == o.Stamp && winsTie(r, o)) {
		return r
	}
	return o
}

// winsTie reports whether register a prevails over register b, which has the same timestamp. It is not generic, so that
// it is compiled only once.
func winsTie(a, b any) bool {
	return reflect.DeepEqual(a, b) || bytes.Compare(codec.MustMarshal(a), codec.MustMarshal(b)) >= 0
}

// Set returns r joined with a write of value at stamp. The write is certain to win only if stamp exceeds
// r.Stamp.
func (r LWW[T]) Set(stamp hlc.Stamp, value T) LWW[T] {
	return r.Join(LWW[T]{Stamp: stamp, Value: value})
}

// Deletable wraps a lattice value so that it can be deleted permanently: no later join restores it. The zero
// Deletable is not deleted and holds the zero T.
type Deletable[T Lattice[T]] struct {
	Deleted bool `cbor:"1,keyasint,omitempty"`
	// Value is the zero T if Deleted is set.
	Value T `cbor:"2,keyasint,omitzero"`
}

// Tombstone returns the tombstone of a Deletable[T].
func Tombstone[T Lattice[T]]() Deletable[T] { return Deletable[T]{Deleted: true} }

// Join returns the tombstone if either operand is deleted, and otherwise joins the values.
func (d Deletable[T]) Join(o Deletable[T]) Deletable[T] {
	if d.Deleted || o.Deleted {
		return Tombstone[T]()
	}
	return Deletable[T]{Value: d.Value.Join(o.Value)}
}

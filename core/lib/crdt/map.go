package crdt

import (
	"cmp"
	"fmt"
	"iter"
	"sort"

	"granary/core/lib/codec"
)

// Key constrains the key type of a Map to totally ordered types, such as rt.NodeID.
type Key[K any] interface {
	Compare(o K) int
}

// StringKey is a string that implements Key.
type StringKey string

// Compare orders strings bytewise.
func (k StringKey) Compare(o StringKey) int { return cmp.Compare(k, o) }

// UintKey is an unsigned integer that implements Key.
type UintKey uint64

// Compare orders numerically.
func (u UintKey) Compare(o UintKey) int { return cmp.Compare(u, o) }

// Map is an immutable map of lattice values that is joined key by key. Keys are never removed; to support
// deletion, use a value type such as Deletable. The zero value is the empty map.
//
// Determinism: iteration and encoding are in key order.
// Cost: Get O(log n); JoinKey O(n), because it copies; Join O(n + m).
type Map[K Key[K], V Lattice[V]] struct {
	entries []entry[K, V] // sorted by key, without duplicates
}

type entry[K, V any] struct {
	_     struct{} `cbor:",toarray"`
	Key   K
	Value V
}

// Len returns the number of keys.
func (m Map[K, V]) Len() int { return len(m.entries) }

// IsZero reports whether m has no keys.
func (m Map[K, V]) IsZero() bool { return len(m.entries) == 0 }

// Get returns the value for key. If the key is absent, it returns the zero value and false.
func (m Map[K, V]) Get(key K) (value V, ok bool) {
	i, ok := searchKey(m.entries, key)
	if !ok {
		return value, false
	}
	return m.entries[i].Value, true
}

// searchKey is not a method, because each package that can reach a Map compiles all of its methods and their wrappers.
func searchKey[K Key[K], V any](entries []entry[K, V], key K) (int, bool) {
	return sort.Find(len(entries), func(i int) int { return key.Compare(entries[i].Key) })
}

// All iterates over keys and values in key order.
func (m Map[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		for _, e := range m.entries {
			if !yield(e.Key, e.Value) {
				return
			}
		}
	}
}

// JoinKey returns a copy of m in which value is joined into the value of key.
func (m Map[K, V]) JoinKey(key K, value V) Map[K, V] {
	return m.Join(Map[K, V]{[]entry[K, V]{{Key: key, Value: value}}})
}

// FilterMap returns a map of the keys for which f reports true, each with the value that f returned. Cost: O(n).
func (m Map[K, V]) FilterMap(f func(K, V) (V, bool)) Map[K, V] {
	var out []entry[K, V]
	for _, e := range m.entries {
		if v, ok := f(e.Key, e.Value); ok {
			out = append(out, entry[K, V]{Key: e.Key, Value: v})
		}
	}
	return Map[K, V]{out}
}

// Join returns the union of both maps, joining the values of keys that occur in both.
func (m Map[K, V]) Join(o Map[K, V]) Map[K, V] {
	a, b := m.entries, o.entries
	if len(b) == 0 {
		return m
	}
	if len(a) == 0 {
		return o
	}

	compare := func(x, y entry[K, V]) int { return x.Key.Compare(y.Key) }
	join := func(x, y entry[K, V]) entry[K, V] { return entry[K, V]{Key: x.Key, Value: x.Value.Join(y.Value)} }
	return Map[K, V]{mergeSorted(a, b, compare, join)}
}

// mergeSorted merges two sorted lists without duplicates into a new one. It joins the elements that compare as
// equal.
func mergeSorted[E any](a, b []E, compare func(x, y E) int, join func(x, y E) E) []E {
	out := make([]E, 0, max(len(a), len(b)))
	for len(a) > 0 && len(b) > 0 {
		switch order := compare(a[0], b[0]); {
		case order < 0:
			out, a = append(out, a[0]), a[1:]
		case order > 0:
			out, b = append(out, b[0]), b[1:]
		default:
			out = append(out, join(a[0], b[0]))
			a, b = a[1:], b[1:]
		}
	}
	return append(append(out, a...), b...)
}

// MarshalCBOR encodes m as an array of pairs [key, value] in key order.
func (m Map[K, V]) MarshalCBOR() ([]byte, error) {
	if m.entries == nil {
		return codec.Marshal([]entry[K, V]{})
	}
	return codec.Marshal(m.entries)
}

// EncodedAs implements codec.Wrapper.
func (Map[K, V]) EncodedAs() any { return []entry[K, V](nil) }

// UnmarshalCBOR decodes the output of MarshalCBOR. It rejects keys that are out of order or duplicated.
func (m *Map[K, V]) UnmarshalCBOR(data []byte) error {
	var entries []entry[K, V]
	if err := codec.Unmarshal(data, &entries); err != nil {
		return err
	}
	for i := 1; i < len(entries); i++ {
		if entries[i-1].Key.Compare(entries[i].Key) >= 0 {
			return fmt.Errorf("crdt: map keys %v and %v out of order", entries[i-1].Key, entries[i].Key)
		}
	}
	m.entries = nil
	if len(entries) > 0 {
		m.entries = entries
	}
	return nil
}

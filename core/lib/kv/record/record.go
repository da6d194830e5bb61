// Package record keeps a single sealed value under a fixed key of the local store, such as the cursor of a job.
//
// This package is not public API, and may change at any time.
package record

import (
	"context"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
)

// Record is the key and the encoding of a value of type T.
type Record[T any] struct {
	// Key must not be modified.
	Key  []byte
	kind codec.Kind
}

// checks holds a check for the key of each record. It is written only during package initialization.
var checks = map[string]func(stored []byte) error{}

// Declare returns a record, and makes it known to Check. validate, unless nil, makes Check stricter than decoding.
// Call it from a package-level variable declaration, with a key from package keyspace.
func Declare[T any](key string, kind codec.Kind, validate func(T) error) Record[T] {
	checks[key] = func(stored []byte) error {
		v, err := codec.Load[T](stored, kind)
		if err == nil && validate != nil {
			err = validate(v)
		}
		return err
	}
	return Record[T]{Key: []byte(key), kind: kind}
}

// Check validates one key and value of a store. known is false unless the key is that of a declared record.
func Check(key, value []byte) (known bool, err error) {
	if check := checks[string(key)]; check != nil {
		return true, check(value)
	}
	return false, nil
}

// Get returns the value, which is zero if the record is absent or damaged.
//
// Errors: those of codec.Load, with exists set.
func (r Record[T]) Get(from kv.Reader) (v T, exists bool, err error) {
	stored := from.Get(r.Key)
	if stored != nil {
		v, err = codec.Load[T](stored, r.kind)
	}
	return v, stored != nil, err
}

// Load is Get in a view of its own. An error with exists set means that the record is damaged, and any other that
// the store has failed.
func (r Record[T]) Load(store kv.Store) (v T, exists bool, err error) {
	err = store.View(func(from kv.Reader) (err error) {
		v, exists, err = r.Get(from)
		return err
	})
	return v, exists, err
}

// Put replaces the value.
//
// Errors: those of codec.Seal.
func (r Record[T]) Put(w kv.Writer, v T) error {
	sealed, err := codec.Seal(r.kind, r.kind.NewestVersion(), v)
	if err == nil {
		w.Put(r.Key, sealed)
	}
	return err
}

// Save is Put in an update of its own. The caller must not modify v until it returns.
func (r Record[T]) Save(ctx context.Context, store kv.Store, v T) error {
	return store.Update(ctx, func(w kv.Writer) error { return r.Put(w, v) })
}

package bolt

import (
	"granary/core/lib/kv"
	"granary/prod/encryption"
)

// encrypter turns values into what the log and the file have of them, and back. Without a key both are the
// same.
//
// The key of a record stays plain, and is the context of its value: no value can take the place of another.
// An empty value stays empty. Damage becomes zeros, for the checksums of records to find.
type encrypter struct {
	key  *encryption.Key
	mem  []byte // the free part of the last chunk; the rest holds results, and never changes
	size int    // of the last chunk
}

// chunkMax bounds a chunk that several values share, in bytes.
const chunkMax = 64 << 10

func (e *encrypter) stored(key, value []byte) []byte {
	if e.key == nil || len(value) == 0 {
		return value
	}
	return e.key.Encrypt(e.room(len(value)+encryption.Overhead), value, key)
}

func (e *encrypter) plain(key, stored []byte) []byte {
	if e.key == nil || len(stored) == 0 {
		return stored
	}
	return e.key.DecryptOrZeros(e.room(len(stored)), stored, key) // never nil, however damaged
}

// room returns an empty slice for n bytes.
func (e *encrypter) room(n int) []byte {
	if len(e.mem) < n {
		e.size = min(2*e.size+n, chunkMax)
		e.mem = make([]byte, max(n, e.size))
	}
	free := e.mem[:0:n]
	e.mem = e.mem[n:]
	return free
}

// values implements kv.Reader over a reader of stored values.
type values struct {
	encrypter
	base kv.Reader
}

// Get implements kv.Reader.
func (v *values) Get(key []byte) []byte { return v.plain(key, v.base.Get(key)) }

// Ascend implements kv.Reader.
func (v *values) Ascend(start, end []byte, f func(key, value []byte) bool) {
	v.base.Ascend(start, end, func(k, stored []byte) bool { return f(k, v.plain(k, stored)) })
}

// Descend implements kv.Reader.
func (v *values) Descend(start, end []byte, f func(key, value []byte) bool) {
	v.base.Descend(start, end, func(k, stored []byte) bool { return f(k, v.plain(k, stored)) })
}

package bolt

import (
	"granary/core/lib/kv"
	"granary/prod/internal/encryption"
)

// valueCipher converts values to and from the form stored in the log and the file. Without an encryption key,
// it returns values unchanged.
//
// A record's key is not encrypted, but is authenticated with its value, so values cannot be swapped between
// records. An empty value stays empty. A corrupt value decrypts to zeros, which the record's checksum
// detects.
type valueCipher struct {
	key  *encryption.Key
	mem  []byte // unused tail of the current chunk; the rest holds returned values and is immutable
	size int    // size of the current chunk
}

// chunkMax is the maximum size of a buffer shared by several values, in bytes.
const chunkMax = 64 << 10

func (e *valueCipher) encryptValue(key, value []byte) []byte {
	if e.key == nil || len(value) == 0 {
		return value
	}
	return e.key.Encrypt(e.allocBuffer(len(value)+encryption.Overhead), value, key)
}

func (e *valueCipher) decryptValue(key, stored []byte) []byte {
	if e.key == nil || len(stored) == 0 {
		return stored
	}
	return e.key.DecryptOrZeros(e.allocBuffer(len(stored)), stored, key) // never nil, even for a corrupt value
}

// allocBuffer returns an empty slice with capacity n, taken from the current chunk.
func (e *valueCipher) allocBuffer(n int) []byte {
	if len(e.mem) < n {
		e.size = min(2*e.size+n, chunkMax)
		e.mem = make([]byte, max(n, e.size))
	}
	free := e.mem[:0:n]
	e.mem = e.mem[n:]
	return free
}

// decryptingReader is a kv.Reader that decrypts the values of an underlying reader.
type decryptingReader struct {
	valueCipher
	base kv.Reader
}

// Get implements kv.Reader.
func (v *decryptingReader) Get(key []byte) []byte { return v.decryptValue(key, v.base.Get(key)) }

// Ascend implements kv.Reader.
func (v *decryptingReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	v.base.Ascend(start, end, func(k, stored []byte) bool { return f(k, v.decryptValue(k, stored)) })
}

// Descend implements kv.Reader.
func (v *decryptingReader) Descend(start, end []byte, f func(key, value []byte) bool) {
	v.base.Descend(start, end, func(k, stored []byte) bool { return f(k, v.decryptValue(k, stored)) })
}

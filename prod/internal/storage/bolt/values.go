package bolt

import (
	"fmt"
	"sync"

	"granary/core/lib/aead"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
)

// encodeWrites returns a commit's writes in the form in which the log and the in-memory layers hold them: inline,
// and encrypted unless key is nil.
//
// A record's key is not encrypted, but is authenticated with its value, so values cannot be swapped between
// records. An empty value stays empty.
func encodeWrites(writes *overlay.Overlay, key *encryption.Key, cipher aead.Cipher) []overlay.Write {
	list := make([]overlay.Write, 0, writes.Len())
	overhead := 1
	if key != nil {
		overhead += encryption.Overhead
	}

	writes.Each(func(w overlay.Write) {
		if w.Value != nil {
			// The key is copied too, because it would keep the original value's memory alive.
			n := len(w.Key)
			b := append(append(make([]byte, 0, n+overhead+len(w.Value)), w.Key...), formInline)
			if key == nil || len(w.Value) == 0 {
				b = append(b, w.Value...)
			} else {
				b = key.EncryptWith(cipher, b, w.Value, w.Key)
			}
			w = overlay.Write{Key: b[:n:n], Value: b[n:len(b):len(b)]}
		}
		list = append(list, w)
	})
	return list
}

// chunkSize is the size of a buffer that several decoded values share, in bytes.
const chunkSize = 128 << 10

var chunkPool = sync.Pool{New: func() any { return new([chunkSize]byte) }}

// decodingReader is a kv.Reader that follows the references and decrypts the values of an underlying reader. A
// corrupt or missing value reads as zeros, which the row's own checksum detects. After a read error, it
// returns the placeholder of package codec instead.
type decodingReader struct {
	base    kv.Reader
	key     *encryption.Key // nil if encryption is disabled
	files   *valueFileCache
	onError func(error) // receives the errors of valueFileCache.readValue

	skipReferences bool // see ViewOptions.SkipValueFiles

	// Only the first chunk and the first larger buffer are pooled. The others are left to the garbage collector, so
	// that a long scan does not hold all of its values in memory.
	pooled *[chunkSize]byte
	large  *[]byte
	unused []byte // tail of the current chunk
}

// release invalidates the values that the reader has returned.
func (r *decodingReader) release() {
	if r.pooled != nil {
		chunkPool.Put(r.pooled)
	}
	if r.large != nil {
		largeBufferPool.Put(r.large)
	}
	r.pooled, r.unused = nil, nil
	r.large = nil
}

// largeBufferPool holds buffers for values that exceed a chunk.
var largeBufferPool = sync.Pool{New: func() any { return new([]byte) }}

// allocBuffer returns n bytes with arbitrary content.
func (r *decodingReader) allocBuffer(n int) []byte {
	if n > chunkSize && r.large == nil {
		r.large = largeBufferPool.Get().(*[]byte)
		if len(*r.large) < n {
			*r.large = make([]byte, n)
		}
		return (*r.large)[:n:n]
	}
	if r.pooled == nil {
		r.pooled = chunkPool.Get().(*[chunkSize]byte)
		r.unused = r.pooled[:]
	}
	if len(r.unused) < n {
		r.unused = make([]byte, max(n, chunkSize))
	}
	b := r.unused[:n:n]
	r.unused = r.unused[n:]
	return b
}

// decodeValue converts a stored value to the value that was written. It returns nil only if stored is nil.
func (r *decodingReader) decodeValue(key, stored []byte) (value []byte) {
	if stored == nil {
		return nil
	}
	if len(stored) > 0 && stored[0] == formInline {
		value = stored[1:]
	} else if ref, ok := decodeValueRef(stored); ok {
		var err error
		if value, err = r.files.readValue(r.allocBuffer(int(ref.entrySize(key))), key, ref); err != nil {
			r.onError(err)
			if durable.IsReadError(err) {
				return codec.NewReadErrorPlaceholder(int(ref.length))
			}
			value = make([]byte, ref.length)
		}
	} else {
		// Only rows have values in value files. The layers above decide what the damage of another record means.
		if key[0] >= rowkey.First {
			r.onError(fmt.Errorf("%w: record %.80x is neither inline nor a valid reference", errValueDamaged, key))
		}
		return make([]byte, valueRefSize) // the true length is unknown
	}

	if r.key == nil || len(value) == 0 {
		return value
	}
	return r.key.DecryptOrZeros(r.allocBuffer(len(value))[:0], value, key)
}

// Get implements kv.Reader.
func (r *decodingReader) Get(key []byte) []byte { return r.decodeValue(key, r.base.Get(key)) }

// Ascend implements kv.Reader.
func (r *decodingReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.base.Ascend(start, end, func(k, stored []byte) bool {
		return r.isSkipped(stored) || f(k, r.decodeValue(k, stored))
	})
}

func (r *decodingReader) isSkipped(stored []byte) (isReference bool) {
	if r.skipReferences {
		_, isReference = decodeValueRef(stored)
	}
	return isReference
}

// AscendKeys implements kv.Reader.
func (r *decodingReader) AscendKeys(start, end []byte, f func(key []byte) bool) {
	r.base.Ascend(start, end, func(k, _ []byte) bool { return f(k) })
}

// Descend implements kv.Reader.
func (r *decodingReader) Descend(start, end []byte, f func(key, value []byte) bool) {
	r.base.Descend(start, end, func(k, stored []byte) bool { return f(k, r.decodeValue(k, stored)) })
}

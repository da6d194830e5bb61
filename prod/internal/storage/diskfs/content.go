package diskfs

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"sync"

	"granary/core/lib/aead"
	"granary/core/store/block"
	"granary/prod/internal/system/encryption"
)

// pieceSize is the unit in which blocks are encrypted, in bytes. It bounds the extra memory of a read or
// write.
const pieceSize = 64 << 10

// piecePool holds buffers for one encrypted piece.
var piecePool = sync.Pool{New: func() any { return new([pieceSize + encryption.Overhead]byte) }}

// encodeBlock returns the content of a block's file: the data itself, or its encrypted pieces if the disk is
// encrypted. Each piece is bound to the block's hash and its own index.
func (d *Disk) encodeBlock(h block.Hash, data []byte) io.WriterTo {
	if d.key == nil {
		return bytes.NewReader(data)
	}
	cipher := aead.AESGCM
	if d.wantsChaCha() && d.hasFormat(formatChaCha) { // the choice may have changed since this write began
		cipher = aead.ChaCha20Poly1305
	}
	return encryptedBlock{d.key, cipher, h, data}
}

// wantsChaCha reports whether new blocks should be encrypted with ChaCha20-Poly1305, which needs formatChaCha.
func (d *Disk) wantsChaCha() bool {
	return d.key != nil && d.opts.ChooseCipher != nil && d.opts.ChooseCipher() == aead.ChaCha20Poly1305
}

// storedSize returns the length of the encoding of size bytes.
func (d *Disk) storedSize(size int) int {
	if d.key == nil {
		return size
	}
	return size + (size+pieceSize-1)/pieceSize*encryption.Overhead
}

// recordBuffersMax is the number of blocks that a disk encrypts for its packs at a time. Each needs a buffer until it
// is in the page cache, because a record is appended in one piece.
const recordBuffersMax = 4

var recordPool = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// encodeRecord is like encodeBlock, but returns bytes that are valid until release is called.
func (d *Disk) encodeRecord(h block.Hash, data []byte) (content []byte, release func()) {
	if d.key == nil {
		return data, func() {}
	}
	d.recordSlots <- struct{}{}
	buf := recordPool.Get().(*bytes.Buffer)
	buf.Reset()
	buf.Grow(d.storedSize(len(data)))
	_, _ = d.encodeBlock(h, data).WriteTo(buf) // a Buffer returns no error
	return buf.Bytes(), func() {
		recordPool.Put(buf)
		<-d.recordSlots
	}
}

type encryptedBlock struct {
	key    *encryption.Key
	cipher aead.Cipher
	hash   block.Hash
	data   []byte
}

// WriteTo encrypts the block in pieces of pieceSize bytes and writes them to w.
func (e encryptedBlock) WriteTo(w io.Writer) (total int64, err error) {
	mem := piecePool.Get().(*[pieceSize + encryption.Overhead]byte)
	defer piecePool.Put(mem)
	for i := 0; i*pieceSize < len(e.data) && err == nil; i++ {
		piece := e.data[i*pieceSize : min(len(e.data), (i+1)*pieceSize)]
		n := 0
		n, err = w.Write(e.key.EncryptWith(e.cipher, mem[:0], piece, pieceAssociatedData(e.hash, i)))
		total += int64(n)
	}
	return total, err
}

func pieceAssociatedData(h block.Hash, i int) []byte {
	return binary.BigEndian.AppendUint32(h[:], uint32(i))
}

// readBlockFile appends the data in a block's file to dst.
func (d *Disk) readBlockFile(h block.Hash, dst []byte) ([]byte, error) {
	f, err := byPath.Open(d.blockPath(h))
	if err != nil {
		return dst, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return dst, err
	}
	defer d.cache.NoteUse(byPath, f.Name(), 0, info.Size())
	return d.decodeBlock(h, f, info.Size(), dst)
}

// decodeBlock reads stored bytes of a block's file or record, and appends their data to dst. Pieces that fail to
// decrypt become zeros, so the block will not match its hash.
func (d *Disk) decodeBlock(h block.Hash, f io.Reader, stored int64, dst []byte) ([]byte, error) {
	size := stored
	if d.key != nil {
		const whole = pieceSize + encryption.Overhead
		size -= (stored + whole - 1) / whole * encryption.Overhead
	}
	if size > FileMax {
		return dst, fmt.Errorf("the file has %d bytes, more than the maximum of %d", stored, FileMax)
	}

	at := len(dst)
	if int64(cap(dst)-at) < size {
		dst = append(make([]byte, 0, int64(at)+size), dst...)
	}
	if d.key != nil {
		return d.decryptFile(h, f, stored, dst)
	}
	if _, err := io.ReadFull(f, dst[at:int64(at)+size]); err != nil {
		return dst[:at], err
	}
	return dst[:int64(at)+size], nil
}

// decodesTo reports whether content begins with an intact encoding of data.
func (d *Disk) decodesTo(h block.Hash, content io.Reader, data []byte) bool {
	stored := piecePool.Get().(*[pieceSize + encryption.Overhead]byte)
	defer piecePool.Put(stored)
	plain := piecePool.Get().(*[pieceSize + encryption.Overhead]byte)
	defer piecePool.Put(plain)
	for i := 0; i*pieceSize < len(data); i++ {
		want := data[i*pieceSize : min(len(data), (i+1)*pieceSize)]
		piece := stored[:d.storedSize(len(want))]
		_, err := io.ReadFull(content, piece)
		if err == nil && d.key != nil {
			piece, err = d.key.Decrypt(plain[:0], piece, pieceAssociatedData(h, i))
		}
		if err != nil || !bytes.Equal(piece, want) {
			return false
		}
	}
	return true
}

// decryptFile reads stored bytes from a block's file and appends their plaintext to dst.
func (d *Disk) decryptFile(h block.Hash, f io.Reader, stored int64, dst []byte) ([]byte, error) {
	mem := piecePool.Get().(*[pieceSize + encryption.Overhead]byte)
	defer piecePool.Put(mem)
	before := len(dst)
	for i := 0; stored > 0; i++ {
		piece := mem[:min(stored, int64(len(mem)))]
		if _, err := io.ReadFull(f, piece); err != nil {
			return dst[:before], err
		}
		dst = d.key.DecryptOrZeros(dst, piece, pieceAssociatedData(h, i))
		stored -= int64(len(piece))
	}
	return dst, nil
}

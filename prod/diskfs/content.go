package diskfs

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"sync"

	"granary/core/block"
	"granary/prod/encryption"
)

// pieceSize is how much of a block is encrypted at a time, in bytes. So a call needs little memory.
const pieceSize = 64 << 10

// pieces has memory for encrypted pieces.
var pieces = sync.Pool{New: func() any { return new([pieceSize + encryption.Overhead]byte) }}

// writeContent writes the file of a block: its data or, under a key, encrypted pieces of it. The context of a
// piece is the hash of the block and the number of the piece.
func (d *Disk) writeContent(f *os.File, h block.Hash, data []byte) (err error) {
	if d.key == nil {
		return d.writePlain(f, h, data)
	}
	mem := pieces.Get().(*[pieceSize + encryption.Overhead]byte)
	defer pieces.Put(mem)
	for i := 0; i*pieceSize < len(data) && err == nil; i++ {
		piece := data[i*pieceSize : min(len(data), (i+1)*pieceSize)]
		_, err = f.Write(d.key.Encrypt(mem[:0], piece, pieceContext(h, i)))
	}
	return err
}

func pieceContext(h block.Hash, i int) []byte { return binary.BigEndian.AppendUint32(h[:], uint32(i)) }

// readFile appends the content of a block's file to dst. Damaged pieces become zeros, which do not match the
// hash.
func (d *Disk) readFile(h block.Hash, dst []byte) ([]byte, error) {
	f, err := os.Open(d.path(h))
	if err != nil {
		return dst, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return dst, err
	}
	stored := info.Size()
	size := stored
	if d.key != nil {
		const whole = pieceSize + encryption.Overhead
		size -= (stored + whole - 1) / whole * encryption.Overhead
	}
	if size > FileMax {
		return dst, fmt.Errorf("file of %d bytes, at most %d are ever written", stored, FileMax)
	}
	at := len(dst)
	if int64(cap(dst)-at) < size {
		dst = append(make([]byte, 0, int64(at)+size), dst...)
	}
	if d.key != nil {
		return d.decrypt(h, f, stored, dst)
	}
	if err := d.readPlain(f, h, dst[at:int64(at)+size]); err != nil {
		return dst[:at], err
	}
	return dst[:int64(at)+size], nil
}

// decrypt appends the plain text of a file with so many bytes to dst.
func (d *Disk) decrypt(h block.Hash, f io.Reader, stored int64, dst []byte) ([]byte, error) {
	mem := pieces.Get().(*[pieceSize + encryption.Overhead]byte)
	defer pieces.Put(mem)
	before := len(dst)
	for i := 0; stored > 0; i++ {
		piece := mem[:min(stored, int64(len(mem)))]
		if _, err := io.ReadFull(f, piece); err != nil {
			return dst[:before], err
		}
		dst = d.key.DecryptOrZeros(dst, piece, pieceContext(h, i))
		stored -= int64(len(piece))
	}
	return dst, nil
}

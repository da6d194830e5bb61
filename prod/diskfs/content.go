package diskfs

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"sync"

	"granary/core/store/block"
	"granary/prod/encryption"
)

// pieceSize is how much of a block is encrypted at a time, in bytes. So a call needs little memory.
const pieceSize = 64 << 10

// pieces has memory for encrypted pieces.
var pieces = sync.Pool{New: func() any { return new([pieceSize + encryption.Overhead]byte) }}

// content returns what the file of a block holds: its data or, under a key, encrypted pieces of it. The
// context of a piece is the hash of the block and the number of the piece.
func (d *Disk) content(h block.Hash, data []byte) io.WriterTo {
	if d.key == nil {
		return bytes.NewReader(data)
	}
	return encrypted{d.key, h, data}
}

type encrypted struct {
	key  *encryption.Key
	hash block.Hash
	data []byte
}

// WriteTo implements io.WriterTo.
func (e encrypted) WriteTo(w io.Writer) (total int64, err error) {
	mem := pieces.Get().(*[pieceSize + encryption.Overhead]byte)
	defer pieces.Put(mem)
	for i := 0; i*pieceSize < len(e.data) && err == nil; i++ {
		piece := e.data[i*pieceSize : min(len(e.data), (i+1)*pieceSize)]
		n := 0
		n, err = w.Write(e.key.Encrypt(mem[:0], piece, pieceContext(e.hash, i)))
		total += int64(n)
	}
	return total, err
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
	if _, err := io.ReadFull(f, dst[at:int64(at)+size]); err != nil {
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

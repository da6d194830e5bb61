package workload

import (
	"crypto/md5"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"

	"granary/sim/check"
)

// value is the content that an operation writes. The first eight bytes are its ID, and the rest is a
// pseudorandom stream unique to that ID.
type value struct {
	id   uint64
	size int64
}

// wordAt returns the i-th 8-byte word of the value.
func (v value) wordAt(i uint64) uint64 {
	if i == 0 {
		return v.id
	}
	h := (v.id*0x9e3779b97f4a7c15 + i) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>31) * 0x94d049bb133111eb
	return h ^ h>>29
}

// fillAt fills p with the value's bytes starting at offset off.
func (v value) fillAt(p []byte, off int64) {
	for ; off%8 == 0 && len(p) >= 8; p, off = p[8:], off+8 {
		binary.LittleEndian.PutUint64(p, v.wordAt(uint64(off/8)))
	}
	for len(p) > 0 {
		var w [8]byte
		binary.LittleEndian.PutUint64(w[:], v.wordAt(uint64(off/8)))
		n := copy(p, w[off%8:])
		p, off = p[n:], off+int64(n)
	}
}

// reader returns a reader of the bytes [off, end).
func (v value) reader(off, end int64) io.Reader { return &valueReader{v: v, off: off, end: end} }

type valueReader struct {
	v        value
	off, end int64
	endErr   error // returned at the end instead of io.EOF, if not nil
}

// Read implements io.Reader.
func (r *valueReader) Read(p []byte) (int, error) {
	if r.off == r.end {
		if r.endErr != nil {
			return 0, r.endErr
		}
		return 0, io.EOF
	}
	p = p[:min(int64(len(p)), r.end-r.off)]
	r.v.fillAt(p, r.off)
	r.off += int64(len(p))
	return len(p), nil
}

// etag returns the value's ETag when uploaded in the given number of parts; 0 means a single PutObject.
func (v value) etag(parts int) string {
	if parts == 0 {
		return hex.EncodeToString(v.md5Range(0, v.size))
	}
	whole := md5.New()
	for n := range parts {
		whole.Write(v.md5Range(v.partRange(n, parts)))
	}
	return fmt.Sprintf("%s-%d", hex.EncodeToString(whole.Sum(nil)), parts)
}

// partRange returns the byte range of the n-th part, counting from 0.
func (v value) partRange(n, parts int) (off, end int64) {
	off = int64(n) * partSize
	if n == parts-1 {
		return off, v.size
	}
	return off, off + partSize
}

func (v value) md5Range(off, end int64) []byte {
	h := md5.New()
	io.Copy(h, v.reader(off, end))
	return h.Sum(nil)
}

// verifier is an io.Writer that compares its input with the expected value.
type verifier struct {
	v        value
	off      int64
	buf      [4096]byte
	mismatch string
}

// Write implements io.Writer.
func (c *verifier) Write(p []byte) (int, error) {
	n := len(p)
	for len(p) > 0 && c.mismatch == "" {
		want := c.buf[:min(len(p), len(c.buf))]
		c.v.fillAt(want, c.off)
		for i := range want {
			if p[i] != want[i] {
				c.mismatch = c.describeMismatch(p, i)
				break
			}
		}
		p, c.off = p[len(want):], c.off+int64(len(want))
	}
	return n, nil
}

func (c *verifier) describeMismatch(p []byte, i int) string {
	if c.off == 0 && len(p) >= 8 {
		return fmt.Sprintf("byte %d is not of %s; the content begins as that of %s",
			i, check.ValueID(c.v.id), check.ValueID(binary.LittleEndian.Uint64(p)))
	}
	return fmt.Sprintf("byte %d is not of %s", c.off+int64(i), check.ValueID(c.v.id))
}

// Package content generates self-verifying object bodies. The header holds an ID and the size, from which all
// remaining bytes are derived. No two bodies with different IDs share a block. For benchmarks
// with real files, it also archives the sources of the Go distribution.
//
// This package is not public API, and may change at any time.
package content

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// HeaderSize is the size in bytes of the header, which holds the ID and size. It is also the minimum size of
// a Content.
const HeaderSize = 16

// Content identifies a generated object body by its ID and size.
type Content struct {
	ID   uint64
	Size int64 // at least HeaderSize
	// Compressible repeats each word of the body eight times, instead of making all of them random.
	Compressible bool
}

// compressibleBit holds Content.Compressible in the size word of the header.
const compressibleBit = 1 << 63

// wordAt returns the eight bytes at offset 8·i. It uses the mixing function of SplitMix64 (Steele, Lea, Flood
// 2014).
func (c Content) wordAt(i int64) uint64 {
	switch {
	case i == 0:
		return c.ID
	case i == 1 && c.Compressible:
		return uint64(c.Size) | compressibleBit
	case i == 1:
		return uint64(c.Size)
	case c.Compressible:
		i /= 8
	}
	z := c.ID*0xda942042e4dd58b5 + uint64(i)*0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// Fill writes the bytes of the content from offset on into p. The offset must be a multiple of 8.
func (c Content) Fill(p []byte, offset int64) {
	i := offset / 8
	for len(p) >= 8 {
		binary.LittleEndian.PutUint64(p, c.wordAt(i))
		p, i = p[8:], i+1
	}
	if len(p) > 0 {
		var last [8]byte
		binary.LittleEndian.PutUint64(last[:], c.wordAt(i))
		copy(p, last[:])
	}
}

// Bytes returns the whole content.
func (c Content) Bytes() []byte {
	p := make([]byte, c.Size)
	c.Fill(p, 0)
	return p
}

// Reader returns the content as a seekable stream, which clients need in order to retry a request.
func (c Content) Reader() io.ReadSeeker {
	return io.NewSectionReader(readerAt(c), 0, c.Size)
}

// readerAt adapts a Content to io.ReaderAt.
type readerAt Content

// ReadAt generates the bytes of the body at any offset. It implements io.ReaderAt.
func (a readerAt) ReadAt(p []byte, off int64) (n int, err error) {
	if off >= a.Size {
		return 0, io.EOF
	}
	if int64(len(p)) > a.Size-off {
		p, err = p[:a.Size-off], io.EOF
	}
	if skew := off % 8; skew != 0 {
		var word [8]byte
		binary.LittleEndian.PutUint64(word[:], Content(a).wordAt(off/8))
		n = copy(p, word[skew:])
	}
	Content(a).Fill(p[n:], off+int64(n))
	return len(p), err
}

// ErrCorrupt means that the bytes read do not match any generated content.
var ErrCorrupt = errors.New("corrupt content")

// ErrTruncated means that a stream was interrupted. All bytes before the interruption were correct.
var ErrTruncated = errors.New("stream truncated")

// truncationReader wraps the io.ErrUnexpectedEOF of net/http in ErrTruncated, so that an interrupted stream
// can be distinguished from one that ended normally.
type truncationReader struct{ io.Reader }

// Read reads from the underlying stream and wraps io.ErrUnexpectedEOF in ErrTruncated.
func (r truncationReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("%w: %w", ErrTruncated, err)
	}
	return n, err
}

// ReadAndVerify reads a generated body from r, checks every byte, and returns the ID and size from its
// header.
//
// Errors: ErrCorrupt, returned together with the ID and size from the header; ErrTruncated; the errors of r.
func ReadAndVerify(r io.Reader) (Content, error) {
	r = truncationReader{r}
	var head [HeaderSize]byte
	if n, err := io.ReadFull(r, head[:]); err != nil {
		if isCleanEOF(err) {
			err = fmt.Errorf("%w: %d bytes, shorter than any content", ErrCorrupt, n)
		}
		return Content{}, err
	}
	size := binary.LittleEndian.Uint64(head[8:])
	c := Content{
		ID:           binary.LittleEndian.Uint64(head[:]),
		Size:         int64(size &^ compressibleBit),
		Compressible: size&compressibleBit != 0,
	}
	return c, c.verifyBody(r)
}

// verifyBody compares r with the part of the content that follows the header.
func (c Content) verifyBody(r io.Reader) error {
	const step = 64 << 10
	got, want := make([]byte, step), make([]byte, step)
	for off := int64(HeaderSize); ; {
		n, err := io.ReadFull(r, got)
		if off+int64(n) > c.Size {
			return fmt.Errorf("%w: longer than the %d bytes of content %d", ErrCorrupt, c.Size, c.ID)
		}
		c.Fill(want[:n], off)
		if string(got[:n]) != string(want[:n]) {
			return fmt.Errorf("%w: content %d differs between its bytes %d and %d", ErrCorrupt, c.ID, off, off+int64(n))
		}
		off += int64(n)
		if isCleanEOF(err) {
			if off != c.Size {
				return fmt.Errorf("%w: content %d ends after %d of %d bytes", ErrCorrupt, c.ID, off, c.Size)
			}
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// isCleanEOF reports whether an error of io.ReadFull means that the stream ended normally, as opposed to
// being interrupted.
func isCleanEOF(err error) bool {
	return !errors.Is(err, ErrTruncated) && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF))
}

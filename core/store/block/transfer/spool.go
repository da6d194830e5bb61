package transfer

import (
	"bytes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"granary/core/lib/aead"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// SpoolFileFactory creates a temporary file that holds block content for a slow client. The file is anonymous and
// disappears when it is closed or the process exits.
//
// Errors: ErrDiskFull, ErrDisk. The file's WriteAt returns the same errors.
type SpoolFileFactory func() (SpoolFile, error)

// SpoolFile is the subset of os.File that spooling needs. It is used by one task at a time.
type SpoolFile interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
}

// Limits that keep slow clients from holding all block buffers. The remaining buffers are reserved for blocks
// that wait only for replicas, and client content beyond these limits is spooled to temporary files.
const (
	// fillingMax is the number of buffers that uploads may fill concurrently, and deliveringMax the number
	// that downloads may drain. aheadMax is the number of additional buffers for read-ahead.
	fillingMax    = writingMax / 2
	deliveringMax = readingMax / 4
	aheadMax      = readingMax / 2
	// deliveringReserve is the number of further buffers for the downloads of clients that hold fewer than that. One
	// slow client can keep all the others for minutes.
	deliveringReserve = readingMax / 8
	// spoolChunk is the number of bytes buffered between a spool file and its client. With its authentication
	// tag, a chunk fills two pages.
	spoolChunk = 8<<10 - aead.TagSize
	// spoolBatch is the number of chunks in one write or read, if the content has a buffer anyway.
	spoolBatch = 8
	// holdTimeMin is how long a client may always hold a block buffer when no spool file is available.
	holdTimeMin = 5 * time.Second
	// uploadRateMin is the rate, in bytes per second, below which an upload is moved to a spool file when
	// other uploads need its buffer.
	uploadRateMin = 256 << 10
)

// spoolStream is content stored in a spool file, in chunks of spoolChunk bytes. Each chunk is encrypted
// under a key held only in memory, so the plaintext of encrypted objects never reaches a disk and
// corruption is detected.
type spoolStream struct {
	file  SpoolFile
	aead  cipher.AEAD
	chunk []byte // buffer for one encrypted chunk
	size  int64  // bytes of content
	next  int64  // offset of the next chunk to read
	rest  []byte // decrypted bytes not yet returned; aliases chunk
}

// newSpoolStream creates an empty spool file. op is the metric label, "read" or "write".
func (cb *ClientBuffers) newSpoolStream(op string) (*spoolStream, error) {
	cb.env.Count("block_spooled_total", 1, "operation", op)
	file, err := cb.spool()
	if err != nil {
		return nil, err
	}
	keyed := cb.cipher.New(cb.env.Secret(aead.KeySize))
	return &spoolStream{file: file, aead: keyed, chunk: make([]byte, spoolChunk+aead.TagSize)}, nil
}

// chunkLocation returns the nonce and file offset of the chunk at a content offset.
func (s *spoolStream) chunkLocation(at int64) (nonce []byte, off int64) {
	n := at / spoolChunk
	nonce = binary.BigEndian.AppendUint64(make([]byte, 4, s.aead.NonceSize()), uint64(n))
	return nonce, n * int64(len(s.chunk))
}

// appendChunk encrypts and appends a chunk. Every chunk except the last must have spoolChunk bytes.
func (s *spoolStream) appendChunk(content []byte) error { return s.appendChunks(content, s.chunk[:0]) }

// appendChunks is like appendChunk for any number of chunks, which it encrypts into buf and writes at once.
func (s *spoolStream) appendChunks(content, buf []byte) error {
	if len(content) == 0 {
		return nil
	}
	_, off := s.chunkLocation(s.size)
	for chunk := range slices.Chunk(content, spoolChunk) {
		nonce, _ := s.chunkLocation(s.size)
		s.size += int64(len(chunk))
		buf = s.aead.Seal(buf, nonce, chunk, nil)
	}
	_, err := s.file.WriteAt(buf, off)
	return err
}

// loadChunk reads and decrypts the next chunk.
//
// Errors: io.EOF after the last chunk; ErrDisk.
func (s *spoolStream) loadChunk() error {
	if s.next == s.size {
		return io.EOF
	}
	n, err := s.readChunks(s.chunk[:min(spoolChunk, s.size-s.next)+int64(s.aead.Overhead())])
	s.rest = s.chunk[:n]
	return err
}

// readChunks fills p with complete encrypted chunks, decrypts them to its start, and returns the size of their content.
func (s *spoolStream) readChunks(p []byte) (n int, _ error) {
	_, off := s.chunkLocation(s.next)
	if _, err := s.file.ReadAt(p, off); err != nil && err != io.EOF {
		return 0, corruptSpoolError(err)
	}
	for sealed := range slices.Chunk(p, len(s.chunk)) {
		nonce, _ := s.chunkLocation(s.next)
		content, err := s.aead.Open(sealed[:0], nonce, sealed, nil)
		if err != nil {
			return n, corruptSpoolError(err)
		}
		n += copy(p[n:], content)
		s.next += int64(len(content))
	}
	return n, nil
}

func corruptSpoolError(cause error) error {
	return fmt.Errorf("%w: spool file is corrupt: %w", local.ErrDisk, cause)
}

// Read implements io.Reader.
func (s *spoolStream) Read(p []byte) (int, error) {
	if len(s.rest) == 0 {
		if count := min(spoolBatch, len(p)/len(s.chunk), int((s.size-s.next)/spoolChunk)); count > 1 {
			return s.readChunks(p[:count*len(s.chunk)])
		}
		if err := s.loadChunk(); err != nil {
			return 0, err
		}
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

// WriteTo implements io.WriterTo.
func (s *spoolStream) WriteTo(w io.Writer) (total int64, err error) {
	for {
		n, err := w.Write(s.rest)
		total, s.rest = total+int64(n), s.rest[n:]
		if err != nil {
			return total, err
		}
		if err := s.loadChunk(); err == io.EOF {
			return total, nil
		} else if err != nil {
			return total, err
		}
	}
}

// Close implements io.Closer.
func (s *spoolStream) Close() error { return s.file.Close() }

// fillBuffer reads from r until b holds size bytes or r ends, and reports whether r reached EOF. It releases b
// on error or panic.
func fillBuffer(b *local.Buffer, r io.Reader, size int64) (eof bool, err error) {
	filled := false
	defer func() {
		if !filled {
			b.Release()
		}
	}()
	n, eof, err := readFull(r, b.Data[len(b.Data):size])
	if err != nil {
		return false, err
	}
	b.Data, filled = b.Data[:len(b.Data)+n], true
	return eof, nil
}

// readFull reads until p is full or r ends, and reports whether r reached EOF.
func readFull(r io.Reader, p []byte) (n int, eof bool, err error) {
	for n < len(p) && !eof {
		more, err := r.Read(p[n:])
		n += more
		eof = err == io.EOF
		if err != nil && !eof {
			return n, false, err
		}
	}
	return n, eof, nil
}

// spoolAll copies data into a new spool file. op is the metric label, "read" or "write".
func (cb *ClientBuffers) spoolAll(op string, data []byte) (*spoolStream, error) {
	f, err := cb.newSpoolStream(op)
	if err != nil {
		return nil, err
	}
	buf := make([]byte, 0, spoolBatch*len(f.chunk))
	for batch := range slices.Chunk(data, spoolBatch*spoolChunk) {
		if err := f.appendChunks(batch, buf); err != nil {
			f.Close()
			return nil, err
		}
	}
	return f, nil
}

// bufferReader reads block content from a Buffer, which it releases on Close.
type bufferReader struct {
	rest    []byte
	release func()
	hold    *bufferHold // nil if the buffer may be held indefinitely
}

// Read implements io.Reader.
func (r *bufferReader) Read(p []byte) (int, error) {
	if len(r.rest) == 0 {
		return 0, io.EOF
	}
	if err := r.hold.checkFairShare(); err != nil {
		return 0, err
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// WriteTo implements io.WriterTo. If the buffer may be held indefinitely, it calls w.Write once. Otherwise it
// writes small chunks, and fails if the client is too slow while others wait for a buffer.
func (r *bufferReader) WriteTo(w io.Writer) (total int64, err error) {
	piece := len(r.rest)
	if r.hold != nil {
		piece = spoolChunk
	}
	for len(r.rest) > 0 && err == nil {
		if err = r.hold.checkFairShare(); err == nil {
			var n int
			n, err = w.Write(r.rest[:min(piece, len(r.rest))])
			r.rest, total = r.rest[n:], total+int64(n)
		}
	}
	return total, err
}

// Close implements io.Closer.
func (r *bufferReader) Close() error {
	r.release()
	r.rest, r.release = nil, func() {}
	return nil
}

// bufferHold tracks how long a client has held a buffer that other clients may be waiting for. A nil
// bufferHold never expires.
type bufferHold struct {
	env    rt.Env
	since  time.Duration
	shared *limit.Semaphore
	client limit.Client
}

func (cb *ClientBuffers) newBufferHold(shared *limit.Semaphore, c limit.Client) *bufferHold {
	return &bufferHold{cb.env, cb.env.Now(), shared, c}
}

// checkFairShare returns rpc.ErrOverloaded if the client has held its buffer for holdTimeMin and holds more
// buffers than a waiting client.
func (h *bufferHold) checkFairShare() error {
	if h == nil || h.env.Now()-h.since < holdTimeMin || !h.shared.HoldsMoreThanWaiter(h.client) {
		return nil
	}
	h.env.Count("block_slow_client_disconnects_total", 1)
	return fmt.Errorf("%w: the client was too slow while others waited for memory, and there is no free space "+
		"for a spool file", rpc.ErrOverloaded)
}

// uploadReader reads a client's upload into a buffer until its bufferHold expires or the content is moved to
// a spool file.
type uploadReader struct {
	io.Reader
	*bufferHold
	buffers     *ClientBuffers
	buffered    []byte       // bytes read so far; aliases the buffer
	spool       *spoolStream // holds buffered except for rest; nil unless moved
	rest        []byte
	spoolFailed bool // creating a spool file failed
}

// errMovedToSpool interrupts a direct read into a buffer after the upload was moved to a spool file.
var errMovedToSpool = errors.New("the content was moved to a spool file")

// Read reads from the client. It fails with errMovedToSpool after moving a slow upload to a spool file, and
// with rpc.ErrOverloaded if the client has held its buffer for too long. Successive calls must pass
// consecutive slices of the same buffer.
func (r *uploadReader) Read(p []byte) (int, error) {
	if err := r.checkFairShare(); err != nil {
		return 0, err
	}
	if !r.spoolFailed && r.isSlow() && r.shared.Full() && r.moveToSpool() {
		return 0, errMovedToSpool
	}
	n, err := r.Reader.Read(p)
	r.buffered = r.buffered[:len(r.buffered)+n]
	return n, err
}

// isSlow reports whether, after the first second, the upload's average rate is below uploadRateMin.
func (r *uploadReader) isSlow() bool {
	took := r.env.Now() - r.since
	return took > time.Second && int64(len(r.buffered)) < int64(took/time.Millisecond)*uploadRateMin/1000
}

// moveToSpool copies the bytes read so far to a spool file, and reports whether it succeeded.
func (r *uploadReader) moveToSpool() bool {
	whole := len(r.buffered) / spoolChunk * spoolChunk
	f, err := r.buffers.spoolAll("write", r.buffered[:whole])
	r.spoolFailed = err != nil
	if r.spoolFailed {
		return false
	}
	r.env.Sometimes("a slow upload left the memory", true)
	r.spool, r.rest = f, bytes.Clone(r.buffered[whole:])
	return true
}

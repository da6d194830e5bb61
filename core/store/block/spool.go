package block

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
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
	// spoolChunk is the number of bytes buffered between a spool file and its client. With its authentication
	// tag, a chunk fills two pages.
	spoolChunk = 8<<10 - 16
	// holdTimeMin is how long a client may always hold a block buffer when no spool file is available.
	holdTimeMin = 5 * time.Second
	// uploadRateMin is the rate, in bytes per second, below which an upload is moved to a spool file when
	// other uploads need its buffer.
	uploadRateMin = 256 << 10
)

// spoolStream is content stored in a spool file, in chunks of spoolChunk bytes. Each chunk is encrypted with
// AES-GCM under a key held only in memory, so the plaintext of encrypted objects never reaches a disk and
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
func (s *Store) newSpoolStream(op string) (*spoolStream, error) {
	s.env.Count("block_spooled_total", 1, "op", op)
	file, err := s.spool()
	if err != nil {
		return nil, err
	}
	b, err := aes.NewCipher(s.env.Secret(32))
	if err != nil {
		rt.Break("cipher of a spool file: %v", err)
	}
	aead, err := cipher.NewGCM(b)
	if err != nil {
		rt.Break("cipher of a spool file: %v", err)
	}
	return &spoolStream{file: file, aead: aead, chunk: make([]byte, spoolChunk+aead.Overhead())}, nil
}

// chunkLocation returns the nonce and file offset of the chunk at a content offset.
func (f *spoolStream) chunkLocation(at int64) (nonce []byte, off int64) {
	n := at / spoolChunk
	nonce = binary.BigEndian.AppendUint64(make([]byte, 4, f.aead.NonceSize()), uint64(n))
	return nonce, n * int64(len(f.chunk))
}

// appendChunk encrypts and appends a chunk. Every chunk except the last must have spoolChunk bytes.
func (f *spoolStream) appendChunk(content []byte) error {
	nonce, off := f.chunkLocation(f.size)
	f.size += int64(len(content))
	_, err := f.file.WriteAt(f.aead.Seal(f.chunk[:0], nonce, content, nil), off)
	return err
}

// loadChunk reads and decrypts the next chunk.
//
// Errors: io.EOF after the last chunk; ErrDisk.
func (f *spoolStream) loadChunk() error {
	if f.next == f.size {
		return io.EOF
	}
	nonce, off := f.chunkLocation(f.next)
	n := min(spoolChunk, f.size-f.next)
	sealed := f.chunk[:n+int64(f.aead.Overhead())]
	_, err := f.file.ReadAt(sealed, off)
	if err == nil || err == io.EOF {
		f.rest, err = f.aead.Open(sealed[:0], nonce, sealed, nil)
	}
	if err != nil {
		return fmt.Errorf("%w: spool file is corrupt: %w", ErrDisk, err)
	}
	f.next += n
	return nil
}

// Read implements io.Reader.
func (f *spoolStream) Read(p []byte) (int, error) {
	if len(f.rest) == 0 {
		if err := f.loadChunk(); err != nil {
			return 0, err
		}
	}
	n := copy(p, f.rest)
	f.rest = f.rest[n:]
	return n, nil
}

// WriteTo implements io.WriterTo.
func (f *spoolStream) WriteTo(w io.Writer) (total int64, err error) {
	for {
		n, err := w.Write(f.rest)
		total, f.rest = total+int64(n), f.rest[n:]
		if err != nil {
			return total, err
		}
		if err := f.loadChunk(); err == io.EOF {
			return total, nil
		} else if err != nil {
			return total, err
		}
	}
}

// Close implements io.Closer.
func (f *spoolStream) Close() error { return f.file.Close() }

// BufferUpload reads the next block of a client's upload, up to size bytes, from r into a buffer, and reports whether
// r has reached EOF. The caller must release the buffer.
//
// While few uploads are active, BufferUpload reads directly into the buffer. Otherwise it spools the bytes to a
// temporary file and acquires the buffer only when the block is complete. A slow upload is also moved to a
// spool file when others could use its buffer. If no spool file can be created, BufferUpload waits until fewer
// uploads are active, and a slow client may be aborted.
//
// Errors: any error from r; ErrDiskFull, ErrDisk; rpc.ErrOverloaded if no buffer becomes free in time; the
// context's error.
func (s *Store) BufferUpload(ctx context.Context, r io.Reader, size int64) (b *Buffer, eof bool, err error) {
	c := limit.ClientFrom(ctx)
	if !s.filling.TryAcquire(c) {
		s.env.Sometimes("an upload was spooled", true)
		f, err := s.newSpoolStream("write")
		if err == nil {
			defer f.Close()
			return s.fillViaSpool(ctx, f, r, size)
		}
		if err := s.awaitFillSlot(ctx, err); err != nil {
			return nil, false, err
		}
	}
	from := &uploadReader{Reader: r, bufferHold: s.newBufferHold(s.filling, c), store: s}
	b, eof, err = s.fillDirect(ctx, c, from, size)
	if from.spool != nil {
		defer from.spool.Close()
		return s.fillViaSpool(ctx, from.spool, io.MultiReader(bytes.NewReader(from.rest), r), size)
	}
	return b, eof, err
}

// fillDirect reads the next block of an upload directly into a buffer. It releases client c's slot in
// s.filling.
func (s *Store) fillDirect(ctx context.Context, c limit.Client, from *uploadReader, size int64) (b *Buffer,
	eof bool, err error) {
	defer s.filling.Release(c, 1)
	if b, err = s.writing.acquire(ctx); err != nil {
		return nil, false, err
	}
	from.buffered = b.Data
	eof, err = b.fillFrom(from, size)
	return b, eof, err
}

// fillViaSpool collects the next block of an upload in the temporary file f, and acquires a buffer only when
// the block is complete.
func (s *Store) fillViaSpool(ctx context.Context, f *spoolStream, r io.Reader, size int64) (b *Buffer, eof bool,
	err error) {
	for f.size < size && !eof {
		n := 0
		if n, eof, err = readFull(r, f.chunk[:min(spoolChunk, size-f.size)]); err == nil {
			err = f.appendChunk(f.chunk[:n])
		}
		if err != nil {
			return nil, false, err
		}
	}
	if b, err = s.writing.acquire(ctx); err != nil {
		return nil, false, err
	}
	_, err = b.fillFrom(f, f.size)
	return b, eof, err
}

// awaitFillSlot waits up to bufferTimeout until an upload may read directly into a buffer. cause is the error
// that prevented the use of a spool file instead.
func (s *Store) awaitFillSlot(ctx context.Context, cause error) error {
	wait, cancel := s.env.WithTimeout(ctx, bufferTimeout)
	defer cancel()
	err := s.filling.Acquire(wait, limit.ClientFrom(ctx))
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return fmt.Errorf("%w: slow uploads hold all upload buffers, and no spool file can be created: %w",
			rpc.ErrOverloaded, cause)
	}
	return err
}

// fillFrom reads from r until b holds size bytes or r ends, and reports whether r reached EOF. It releases b
// on error or panic.
func (b *Buffer) fillFrom(r io.Reader, size int64) (eof bool, err error) {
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
		if eof = err == io.EOF; err != nil && !eof {
			return n, false, err
		}
	}
	return n, eof, nil
}

// NewDownloadReader returns a reader that streams data, a slice of b, to a client, and takes ownership of b. If many
// downloads are active, it reports busy, moves data to a spool file and releases b immediately. If no spool
// file can be created, data stays in memory and a slow client may be aborted. The reader is not safe for
// concurrent use, and the caller must close it.
func (s *Store) NewDownloadReader(b *Buffer, data []byte) (r io.ReadCloser, busy bool) {
	if s.delivering.TryAcquire(1) {
		return &bufferReader{rest: data, release: func() { b.Release(); s.delivering.Release(1) }}, false
	}
	s.env.Sometimes("a download was spooled", true)
	f, err := s.spoolAll("read", data)
	if err != nil {
		s.env.Warn("cannot create a spool file; serving the download from memory", "error", err)
		return &bufferReader{rest: data, release: b.Release, hold: s.newBufferHold(b.pool.limit, b.client)}, true
	}
	b.Release()
	return f, true
}

// spoolAll copies data into a new spool file. op is the metric label, "read" or "write".
func (s *Store) spoolAll(op string, data []byte) (*spoolStream, error) {
	f, err := s.newSpoolStream(op)
	if err != nil {
		return nil, err
	}
	for len(data) > 0 {
		n := min(spoolChunk, len(data))
		if err := f.appendChunk(data[:n]); err != nil {
			f.Close()
			return nil, err
		}
		data = data[n:]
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

func (s *Store) newBufferHold(shared *limit.Semaphore, c limit.Client) *bufferHold {
	return &bufferHold{s.env, s.env.Now(), shared, c}
}

// checkFairShare returns rpc.ErrOverloaded if the client has held its buffer for holdTimeMin and holds more
// buffers than a waiting client.
func (t *bufferHold) checkFairShare() error {
	if t == nil || t.env.Now()-t.since < holdTimeMin || !t.shared.HoldsMoreThanWaiter(t.client) {
		return nil
	}
	t.env.Sometimes("a slow client was ended", true)
	t.env.Count("block_slow_clients_ended_total", 1)
	return fmt.Errorf("%w: the client was too slow while others waited for memory, and there is no free space "+
		"for a spool file", rpc.ErrOverloaded)
}

// uploadReader reads a client's upload into a buffer until its bufferHold expires or the content is moved to
// a spool file.
type uploadReader struct {
	io.Reader
	*bufferHold
	store       *Store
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
	f, err := r.store.spoolAll("write", r.buffered[:whole])
	if r.spoolFailed = err != nil; r.spoolFailed {
		return false
	}
	r.env.Sometimes("a slow upload left the memory", true)
	r.spool, r.rest = f, bytes.Clone(r.buffered[whole:])
	return true
}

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

// Spool makes a temporary file for content that waits for its client. The file has no name, and ends with its
// Close or with the process.
//
// Errors: ErrDiskFull, ErrDisk; WriteAt returns the same.
type Spool func() (SpoolFile, error)

// SpoolFile is the part of os.File that spooling needs. It belongs to one task.
type SpoolFile interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
}

// Slow clients may hold only a part of the memory for blocks. The rest is for blocks that wait only for
// replicas. Content beyond that part is in spool files.
const (
	// fillingMax and deliveringMax are how many buffers clients fill and empty at once. aheadMax is how many
	// blocks downloads fetch ahead, besides those.
	fillingMax    = writingMax / 2
	deliveringMax = readingMax / 4
	aheadMax      = readingMax / 2
	// spoolChunk is how much content is in memory between a spool file and its client, in bytes: sealed, it
	// fills two pages.
	spoolChunk = 8<<10 - 16
	// tenureMin is how long a client may hold memory for a block in any case, if there is no spool file.
	tenureMin = 5 * time.Second
	// quickMin is the rate, in bytes a second, below which an upload leaves the memory when others need it.
	quickMin = 256 << 10
)

// spooled is content in a spool file, in chunks of spoolChunk bytes. Each is sealed with AES-GCM, by a key
// that is only in memory. So no disk sees the plain text of encrypted objects, and changed bytes are
// detected.
type spooled struct {
	file  SpoolFile
	aead  cipher.AEAD
	chunk []byte // one sealed chunk
	size  int64  // bytes of content
	next  int64  // offset of the next chunk to read
	rest  []byte // content read and not returned yet; in chunk
}

// newSpooled creates a spool file. op is "read" or "write", for the metrics.
func (s *Store) newSpooled(op string) (*spooled, error) {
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
	return &spooled{file: file, aead: aead, chunk: make([]byte, spoolChunk+aead.Overhead())}, nil
}

// place returns the nonce of the chunk at a content offset, and the chunk's offset in the file.
func (f *spooled) place(at int64) (nonce []byte, off int64) {
	n := at / spoolChunk
	nonce = binary.BigEndian.AppendUint64(make([]byte, 4, f.aead.NonceSize()), uint64(n))
	return nonce, n * int64(len(f.chunk))
}

// add appends a chunk. All but the last have spoolChunk bytes.
func (f *spooled) add(content []byte) error {
	nonce, off := f.place(f.size)
	f.size += int64(len(content))
	_, err := f.file.WriteAt(f.aead.Seal(f.chunk[:0], nonce, content, nil), off)
	return err
}

// load reads the next chunk.
//
// Errors: io.EOF after the last; ErrDisk.
func (f *spooled) load() error {
	if f.next == f.size {
		return io.EOF
	}
	nonce, off := f.place(f.next)
	n := min(spoolChunk, f.size-f.next)
	sealed := f.chunk[:n+int64(f.aead.Overhead())]
	_, err := f.file.ReadAt(sealed, off)
	if err == nil || err == io.EOF {
		f.rest, err = f.aead.Open(sealed[:0], nonce, sealed, nil)
	}
	if err != nil {
		return fmt.Errorf("%w: a spool file has changed: %w", ErrDisk, err)
	}
	f.next += n
	return nil
}

// Read implements io.Reader.
func (f *spooled) Read(p []byte) (int, error) {
	if len(f.rest) == 0 {
		if err := f.load(); err != nil {
			return 0, err
		}
	}
	n := copy(p, f.rest)
	f.rest = f.rest[n:]
	return n, nil
}

// WriteTo implements io.WriterTo.
func (f *spooled) WriteTo(w io.Writer) (total int64, err error) {
	for {
		n, err := w.Write(f.rest)
		total, f.rest = total+int64(n), f.rest[n:]
		if err != nil {
			return total, err
		}
		if err := f.load(); err == io.EOF {
			return total, nil
		} else if err != nil {
			return total, err
		}
	}
}

// Close implements io.Closer.
func (f *spooled) Close() error { return f.file.Close() }

// Fill reads the next block of a client's body, up to size bytes of r, and reports whether r has ended. If
// few clients are filling buffers, the bytes go straight into a buffer. Else they go to a spool file, and a
// buffer is acquired when all bytes are there. So do the bytes of a slow client that holds a buffer which
// others could fill. If no spool file can be made, Fill waits until fewer clients
// fill buffers, and a slow one may be ended. The caller releases the buffer.
//
// Errors: those of r; ErrDiskFull, ErrDisk; rpc.ErrOverloaded if no memory is free for long; that of ctx.
func (s *Store) Fill(ctx context.Context, r io.Reader, size int64) (b *Buffer, eof bool, err error) {
	c := limit.Of(ctx)
	if !s.filling.TryAcquire(c) {
		s.env.Sometimes("an upload was spooled", true)
		f, err := s.newSpooled("write")
		if err == nil {
			defer f.Close()
			return s.fillLater(ctx, f, r, size)
		}
		if err := s.awaitFilling(ctx, err); err != nil {
			return nil, false, err
		}
	}
	from := &heldReader{Reader: r, tenure: s.newTenure(s.filling, c), store: s}
	b, eof, err = s.fillNow(ctx, c, from, size)
	if from.moved != nil {
		defer from.moved.Close()
		return s.fillLater(ctx, from.moved, io.MultiReader(bytes.NewReader(from.rest), r), size)
	}
	return b, eof, err
}

// fillNow is Fill into a buffer, and ends the place that c has among those who do so.
func (s *Store) fillNow(ctx context.Context, c limit.Client, from *heldReader, size int64) (b *Buffer,
	eof bool, err error) {
	defer s.filling.Release(c, 1)
	if b, err = s.writing.acquire(ctx); err != nil {
		return nil, false, err
	}
	from.got = b.Data
	eof, err = b.fill(from, size)
	return b, eof, err
}

// fillLater is Fill through a spool file.
func (s *Store) fillLater(ctx context.Context, f *spooled, r io.Reader, size int64) (b *Buffer, eof bool,
	err error) {
	for f.size < size && !eof {
		n := 0
		if n, eof, err = readFull(r, f.chunk[:min(spoolChunk, size-f.size)]); err == nil {
			err = f.add(f.chunk[:n])
		}
		if err != nil {
			return nil, false, err
		}
	}
	if b, err = s.writing.acquire(ctx); err != nil {
		return nil, false, err
	}
	_, err = b.fill(f, f.size)
	return b, eof, err
}

// awaitFilling waits until fewer clients fill buffers, at most for bufferWait. cause is why there is no spool
// file.
func (s *Store) awaitFilling(ctx context.Context, cause error) error {
	wait, cancel := s.env.WithTimeout(ctx, bufferWait)
	defer cancel()
	err := s.filling.Acquire(wait, limit.Of(ctx))
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return fmt.Errorf("%w: slow uploads use the memory, and no spool file can be made: %w",
			rpc.ErrOverloaded, cause)
	}
	return err
}

// fill appends up to size bytes from r to b, and reports whether r has ended. It releases b on an error or
// panic.
func (b *Buffer) fill(r io.Reader, size int64) (eof bool, err error) {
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

// readFull reads until p is full or r has ended. eof reports the latter.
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

// Deliver returns a reader of data, which lies in b, for a client, and takes over b. If many clients are
// reading, which crowded reports, data is moved to a spool file, and b is released at once. If no spool file
// can be made, data stays in memory, and a slow client may be ended. The reader belongs to one task, which
// closes it.
func (s *Store) Deliver(b *Buffer, data []byte) (r io.ReadCloser, crowded bool) {
	if s.delivering.TryAcquire(1) {
		return &inMemory{rest: data, release: func() { b.Release(); s.delivering.Release(1) }}, false
	}
	s.env.Sometimes("a download was spooled", true)
	f, err := s.spoolAll("read", data)
	if err != nil {
		s.env.Warn("a download stays in memory: no spool file", "error", err)
		return &inMemory{rest: data, release: b.Release, tenure: s.newTenure(b.pool.limit, b.of)}, true
	}
	b.Release()
	return f, true
}

// spoolAll copies data into a spool file. op is as in newSpooled.
func (s *Store) spoolAll(op string, data []byte) (*spooled, error) {
	f, err := s.newSpooled(op)
	if err != nil {
		return nil, err
	}
	for len(data) > 0 {
		n := min(spoolChunk, len(data))
		if err := f.add(data[:n]); err != nil {
			f.Close()
			return nil, err
		}
		data = data[n:]
	}
	return f, nil
}

// inMemory is content in a buffer.
type inMemory struct {
	rest    []byte
	release func()
	tenure  *tenure // nil: no limit
}

// Read implements io.Reader.
func (r *inMemory) Read(p []byte) (int, error) {
	if len(r.rest) == 0 {
		return 0, io.EOF
	}
	if err := r.tenure.check(); err != nil {
		return 0, err
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// WriteTo implements io.WriterTo. Without a tenure, it makes one call of Write.
func (r *inMemory) WriteTo(w io.Writer) (total int64, err error) {
	piece := len(r.rest)
	if r.tenure != nil {
		piece = spoolChunk
	}
	for len(r.rest) > 0 && err == nil {
		if err = r.tenure.check(); err == nil {
			var n int
			n, err = w.Write(r.rest[:min(piece, len(r.rest))])
			r.rest, total = r.rest[n:], total+int64(n)
		}
	}
	return total, err
}

// Close implements io.Closer.
func (r *inMemory) Close() error {
	r.release()
	return nil
}

// tenure is the time for which a client has held memory that others may wait for. A nil tenure never ends.
type tenure struct {
	env    rt.Env
	since  time.Duration
	shared *limit.Semaphore
	client limit.Client
}

func (s *Store) newTenure(shared *limit.Semaphore, c limit.Client) *tenure {
	return &tenure{s.env, s.env.Now(), shared, c}
}

// check ends the slow client that holds more than one that waits.
//
// Errors: rpc.ErrOverloaded.
func (t *tenure) check() error {
	if t == nil || t.env.Now()-t.since < tenureMin || !t.shared.Exceeds(t.client) {
		return nil
	}
	t.env.Sometimes("a slow client was ended", true)
	t.env.Count("block_slow_clients_ended_total", 1)
	return fmt.Errorf("%w: the client was slow while others waited for memory, and there is no room for a "+
		"spool file", rpc.ErrOverloaded)
}

// heldReader reads from a client into a buffer while its tenure lasts, or until its content moves to a spool
// file.
type heldReader struct {
	io.Reader
	*tenure
	store *Store
	got   []byte   // what was read, in the buffer
	moved *spooled // has got without its rest; nil: it was not moved
	rest  []byte
	stuck bool // no spool file could be made
}

// errMoved ends the reading into a buffer.
var errMoved = errors.New("the content was moved to a spool file")

// Read implements io.Reader. Each p follows the one before.
func (r *heldReader) Read(p []byte) (int, error) {
	if err := r.check(); err != nil {
		return 0, err
	}
	if !r.stuck && r.slow() && r.shared.Full() && r.move() {
		return 0, errMoved
	}
	n, err := r.Reader.Read(p)
	r.got = r.got[:len(r.got)+n]
	return n, err
}

// slow reports whether less has come than quickMin allows, after a second.
func (r *heldReader) slow() bool {
	took := r.env.Now() - r.since
	return took > time.Second && int64(len(r.got)) < int64(took/time.Millisecond)*quickMin/1000
}

// move copies what was read to a spool file, and reports whether it could.
func (r *heldReader) move() bool {
	whole := len(r.got) / spoolChunk * spoolChunk
	f, err := r.store.spoolAll("write", r.got[:whole])
	if r.stuck = err != nil; r.stuck {
		return false
	}
	r.env.Sometimes("a slow upload left the memory", true)
	r.moved, r.rest = f, bytes.Clone(r.got[whole:])
	return true
}

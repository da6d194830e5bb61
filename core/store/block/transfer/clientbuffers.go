package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"granary/core/lib/aead"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// ClientBuffers provides the memory for the uploads and downloads that this node coordinates, and keeps slow
// clients from holding all of it.
type ClientBuffers struct {
	env        rt.Env
	spool      SpoolFileFactory
	cipher     aead.Cipher       // for spool files
	writing    *local.BufferPool // uploads
	reading    *local.BufferPool // downloads
	filling    *limit.Semaphore  // buffers being filled by uploads
	delivering *limit.Semaphore  // buffers being drained by downloads
	readAhead  *rt.Semaphore     // buffers reserved for read-ahead

	// extraWriting supplements writing while hasSingleReplica returns true.
	extraWriting     *local.BufferPool
	hasSingleReplica func() bool
}

func newClientBuffers(env rt.Env, memory *local.Memory, spool SpoolFileFactory, cipher aead.Cipher,
	hasSingleReplica func() bool) *ClientBuffers {
	return &ClientBuffers{
		env:              env,
		spool:            spool,
		cipher:           cipher,
		extraWriting:     memory.NewPool("extra_writing", extraWritingMax),
		hasSingleReplica: hasSingleReplica,
		writing:          memory.NewPool("writing", writingMax),
		reading:          memory.NewPool("reading", readingMax),
		filling:          limit.NewSemaphore(env, fillingMax),
		readAhead:        rt.NewSemaphore(env, aheadMax),
		delivering:       limit.NewSemaphore(env, deliveringMax+deliveringReserve),
	}
}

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
func (cb *ClientBuffers) BufferUpload(ctx context.Context, r io.Reader,
	size int64) (b *local.Buffer, eof bool, err error) {
	c := limit.ClientFrom(ctx)
	if !cb.filling.TryAcquire(c) {
		cb.env.Sometimes("an upload was spooled", true)
		f, err := cb.newSpoolStream("write")
		if err == nil {
			defer f.Close()
			return cb.fillViaSpool(ctx, f, r, size)
		}
		if err := cb.awaitFillSlot(ctx, err); err != nil {
			return nil, false, err
		}
	}

	from := &uploadReader{Reader: r, bufferHold: cb.newBufferHold(cb.filling, c), buffers: cb}
	b, eof, err = cb.fillDirect(ctx, c, from, size)
	if from.spool != nil {
		defer from.spool.Close()
		return cb.fillViaSpool(ctx, from.spool, io.MultiReader(bytes.NewReader(from.rest), r), size)
	}
	return b, eof, err
}

// acquireUploadBuffer is BufferPool.Acquire for the block of an upload.
func (cb *ClientBuffers) acquireUploadBuffer(ctx context.Context) (*local.Buffer, error) {
	b := cb.writing.TryAcquire(ctx)
	if b == nil && cb.hasSingleReplica() {
		b = cb.extraWriting.TryAcquire(ctx)
	}
	if b != nil {
		return b, nil
	}
	return cb.writing.Acquire(ctx)
}

// HasSpareUploadBuffers reports whether so few upload buffers are in use that an upload may keep some a little longer.
func (cb *ClientBuffers) HasSpareUploadBuffers() bool { return cb.writing.InUse() < writingMax*3/4 }

// fillDirect reads the next block of an upload directly into a buffer. It releases client c's slot in
// cb.filling.
func (cb *ClientBuffers) fillDirect(ctx context.Context, c limit.Client, from *uploadReader,
	size int64) (b *local.Buffer,
	eof bool, err error) {
	defer cb.filling.Release(c, 1)
	if b, err = cb.acquireUploadBuffer(ctx); err != nil {
		return nil, false, err
	}
	from.buffered = b.Data
	eof, err = fillBuffer(b, from, size)
	return b, eof, err
}

// fillViaSpool collects the next block of an upload in the temporary file f, and acquires a buffer only when
// the block is complete.
func (cb *ClientBuffers) fillViaSpool(ctx context.Context, f *spoolStream, r io.Reader,
	size int64) (b *local.Buffer, eof bool,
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
	if b, err = cb.acquireUploadBuffer(ctx); err != nil {
		return nil, false, err
	}
	_, err = fillBuffer(b, f, f.size)
	return b, eof, err
}

// awaitFillSlot waits up to BufferTimeout until an upload may read directly into a buffer. cause is the error
// that prevented the use of a spool file instead.
func (cb *ClientBuffers) awaitFillSlot(ctx context.Context, cause error) error {
	wait, cancel := cb.env.WithTimeout(ctx, local.BufferTimeout)
	defer cancel()
	err := cb.filling.Acquire(wait, limit.ClientFrom(ctx))
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return fmt.Errorf("%w: slow uploads hold all upload buffers, and no spool file can be created: %w",
			rpc.ErrOverloaded, cause)
	}
	return err
}

// NewDownloadReader returns a reader that streams data, a slice of b, to a client, and takes ownership of b. If many
// downloads are active, it reports busy, moves data to a spool file and releases b immediately. If no spool
// file can be created, data stays in memory and a slow client may be aborted. The reader is not safe for
// concurrent use, and the caller must close it.
func (cb *ClientBuffers) NewDownloadReader(b *local.Buffer, data []byte) (r io.ReadCloser, busy bool) {
	_, c := b.Account()
	mayUseReserve := c != limit.Client{} && cb.delivering.UnitsHeldBy(c) < deliveringReserve
	if (mayUseReserve || cb.delivering.UnitsInUse() < deliveringMax) && cb.delivering.TryAcquire(c) {
		return &bufferReader{rest: data, release: func() { b.Release(); cb.delivering.Release(c, 1) }}, false
	}
	cb.env.Sometimes("a download was spooled", true)
	f, err := cb.spoolAll("read", data)
	if err != nil {
		cb.env.Warn("cannot create a spool file; serving the download from memory", "error", err)
		return &bufferReader{rest: data, release: b.Release, hold: cb.newBufferHold(b.Account())}, true
	}
	b.Release()
	return f, true
}

// TryReserveReadAhead tries to reserve a buffer for one more read-ahead block of a download that already has
// n reservations. A download's share shrinks as the read pool fills, and all downloads together reserve at
// most half of the pool, so that slow clients cannot starve others. Each successful call must be matched by
// ReleaseReadAhead.
func (cb *ClientBuffers) TryReserveReadAhead(n int) bool {
	share := 0
	switch used := cb.readBuffersUsed(); {
	case used < readingMax/4:
		share = readingMax / 4
	case used < readingMax*3/8:
		share = readingMax / 16
	case used < readingMax/2:
		share = 1
	}
	return n < share && cb.readAhead.TryAcquire(1)
}

// ReleaseReadAhead ends a read-ahead reservation, once the block is being delivered or has been discarded.
func (cb *ClientBuffers) ReleaseReadAhead() { cb.readAhead.Release(1) }

func (cb *ClientBuffers) readBuffersUsed() int64 {
	return max(cb.reading.InUse(), cb.readAhead.InUse())
}

// UnusedReservations returns the number of read-ahead reservations that exceed the read buffers in use.
func (cb *ClientBuffers) UnusedReservations() int64 {
	return max(0, cb.readAhead.InUse()-cb.reading.InUse())
}

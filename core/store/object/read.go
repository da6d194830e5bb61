package object

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/transfer"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

const (
	// readAheadMax is the maximum read-ahead window, in blocks. The window starts at the bandwidth-delay
	// product of the path to the nearest replica, but at least readAheadMin, and doubles with each block.
	readAheadMax = 16
	readAheadMin = 2
	// cachedSegmentsMax is the number of block list segments that a read caches.
	cachedSegmentsMax = 4
)

// cachedSegment is a block list segment that has been fetched or is being fetched.
type cachedSegment struct {
	id     model.SegmentID
	hashes *rt.Future[[]byte]
}

// loadSegment returns a future for a block list segment, starting a fetch unless the segment is cached. It is
// not safe for concurrent use.
func (o *Object) loadSegment(id model.SegmentID) *rt.Future[[]byte] {
	for _, k := range o.segments {
		if k.id == id {
			return k.hashes
		}
	}
	f := o.addCacheEntry(id)
	o.s.group.Go("fetch block list", func(context.Context) error {
		defer f.Set(nil, errFetchAborted) // takes effect only after a panic
		f.Set(o.s.readBlockListSegment(o.ctx, o, id))
		return nil
	})
	return f
}

// cacheSegment caches a block list segment that arrived with the object row.
func (o *Object) cacheSegment(id model.SegmentID, hashes []byte) {
	o.addCacheEntry(id).Set(hashes, nil)
}

// addCacheEntry adds an unresolved segment to the cache. Reads are sequential, so it evicts the oldest entry.
func (o *Object) addCacheEntry(id model.SegmentID) *rt.Future[[]byte] {
	if len(o.segments) == o.s.env.BatchLimit("object: cached segments", cachedSegmentsMax) {
		o.segments = append(o.segments[:0], o.segments[1:]...)
	}
	f := rt.NewFuture[[]byte](o.s.env)
	o.segments = append(o.segments, cachedSegment{id, f})
	return f
}

// readBlockListSegment reads a block list segment, and reports the object if no replica has it.
func (s *Store) readBlockListSegment(ctx context.Context, o *Object, id model.SegmentID) ([]byte, error) {
	sort := model.ContentSortKey([]byte(o.key), id.Owner, id.Number)
	row, err := s.readContentRow(ctx, o.bucket, o.key, sort)
	o.reportIfLost(err)
	return row.Hashes, err
}

// readContentRow reads a content row of key k from any replica that has it. Such a row is written only once, so every
// copy is correct, and the other replicas are asked only if the nearest one lacks it. Finding the row does not show
// that its version still exists: the caller must have learned that from the version's own row.
func (s *Store) readContentRow(ctx context.Context, b bucket.BucketID, k Key, sort []byte) (model.ContentRow, error) {
	pk, subject := model.PartitionKeyOf(b), "block list of object "+model.QuoteKey(k)
	nearest, err := s.tables.Fetch(ctx, model.QuerySegment, pk, sort, subject, s.atLevel(table.Eventual).options)
	if err == nil {
		defer nearest.Close()
		if row, ok, _ := table.DecodeRow(nearest, s.rows.Contents, sort); ok {
			return row, nil
		}
	}

	f, err := s.tables.Fetch(ctx, model.QuerySegment, pk, sort, subject, s.options)
	if err != nil {
		return model.ContentRow{}, err
	}
	defer f.Close()

	for {
		row, ok, err := table.DecodeRow(f, s.rows.Contents, sort)
		if err != nil {
			return row, err
		}
		if ok {
			return row, nil
		}
		if !f.AwaitReply(ctx) {
			cause := errContentMissing
			if f.AllReplied() {
				cause = errContentNowhere
			}
			return row, newContentError(f, subject, cause)
		}
	}
}

// newContentError returns the error of a read in which no reply has a content row.
func newContentError(f *table.FetchResult, subject string, cause error) error {
	return &quorum.Error{
		Op:      "read",
		Subject: subject,
		Need:    1,
		Of:      f.ReplicaCount(),
		Causes:  []quorum.ReplicaCause{{Node: "every replica that responded", Err: cause}},
	}
}

// hashResolver starts to load the segment for position at, and returns a function that waits for the hash of
// the block there.
func (o *Object) hashResolver(at model.BlockPosition) func(context.Context) (block.Hash, error) {
	segment := o.loadSegment(o.s.rows.SegmentAt(at))
	return func(ctx context.Context) (h block.Hash, err error) {
		hashes, err := segment.Get(ctx)
		if err != nil {
			return h, err
		}
		h, ok := o.s.rows.HashInSegment(hashes, at)
		if !ok {
			return h, fmt.Errorf("block %d of object %s is in no replica's block list: %w", at.Block,
				model.QuoteKey(o.key), block.ErrCorrupt)
		}
		return h, nil
	}
}

// Open returns a reader for n bytes starting at offset off, once the first block has arrived. If the
// remaining bytes cannot be read, or reading takes longer than GCConfig.ReadMax, the reader returns an error.
//
// Errors: ErrInvalidRange, *quorum.Error.
func (o *Object) Open(ctx context.Context, off, n int64) (io.ReadCloser, error) {
	if off < 0 || n < 0 || off > o.version.Size || n > o.version.Size-off {
		return nil, fmt.Errorf("bytes %d to %d of %d: %w", off, off+n, o.version.Size, ErrInvalidRange)
	}
	if n == 0 {
		return &inlineReader{}, nil
	}
	if o.lacksContent {
		return nil, errContentNotFetched
	}
	if o.version.Inline {
		return &inlineReader{*bytes.NewReader(o.payload[off : off+n])}, nil
	}
	r := &blockReader{o: o, next: off, end: off + n, window: o.initialReadAhead(off)}
	r.ctx, r.cancel = o.s.env.WithTimeout(ctx, o.s.readMax)
	if err := r.nextBlock(); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// initialReadAhead returns the initial read-ahead window for a read from off: the number of blocks that fill
// the path from the first block's nearest replica, or readAheadMin if that block's hash is not yet known.
func (o *Object) initialReadAhead(off int64) int {
	at, _ := o.version.LocateOffset(off)
	for _, k := range o.segments {
		if k.id != o.s.rows.SegmentAt(at) || !k.hashes.Done() {
			continue
		}
		hashes, _ := k.hashes.Get(o.ctx)
		if h, ok := o.s.rows.HashInSegment(hashes, at); ok {
			depth := o.s.blocks.Links.ReadAheadDepth(h, transfer.ReadOptions{Coded: o.version.Coded})
			return min(max(readAheadMin, depth), readAheadMax)
		}
	}
	return readAheadMin
}

// inlineReader reads an inline payload from memory.
type inlineReader struct{ bytes.Reader }

// Close implements io.Closer.
func (r *inlineReader) Close() error { return nil }

// readAheadEntry is a block being fetched and the byte range of it that the read needs.
type readAheadEntry struct {
	block    *pendingBlock
	at       model.BlockPosition
	from, to int64
}

// blockReader streams a byte range of an object from its blocks, with read-ahead.
type blockReader struct {
	o       *Object
	ctx     context.Context
	cancel  context.CancelFunc
	next    int64 // offset of the first byte not yet being fetched
	end     int64
	ahead   []readAheadEntry
	window  int
	current io.ReadCloser // block being delivered, or nil
	err     error         // sticky error that ended the read
}

// fillWindow starts block fetches until the read-ahead window is full or memory runs out. If no block is
// being delivered or fetched, it always starts one.
func (r *blockReader) fillWindow() error {
	for r.next < r.end && len(r.ahead) < r.window {
		at, ok := r.o.version.LocateOffset(r.next)
		if !ok {
			return fmt.Errorf("byte %d of object %s: %w", r.next, model.QuoteKey(r.o.key), ErrInvalidRange)
		}
		n := min(at.BlockSize-at.Offset, at.Remaining, r.end-r.next)
		ahead := r.current != nil || len(r.ahead) > 0
		if ahead && !r.o.s.blocks.Buffers.TryReserveReadAhead(len(r.ahead)) {
			return nil
		}
		b := r.fetchBlock(at)
		b.reserved = ahead
		r.ahead = append(r.ahead, readAheadEntry{b, at, at.Offset, at.Offset + n})
		r.next += n
	}
	return nil
}

// fetchBlock starts to fetch a block, or adopts the prefetched block if it matches.
func (r *blockReader) fetchBlock(at model.BlockPosition) *pendingBlock {
	if g := r.o.prefetch; g != nil {
		r.o.prefetch = nil
		if g.owner == at.Owner && g.block == at.Block {
			r.o.s.env.Sometimes("guessed block was right", true)
			return g.future
		}
		g.release()
	}
	read := newBlockRead(r.o.bucket, &r.o.version, at, r.end-r.next)
	return r.o.s.startBlockFetch(r.ctx, read, r.o.hashResolver(at))
}

// nextBlock waits for the next block. Errors are sticky.
func (r *blockReader) nextBlock() error {
	if r.err == nil {
		r.err = r.loadNextBlock()
	}
	return r.err
}

func (r *blockReader) loadNextBlock() error {
	r.closeCurrent()
	if err := r.fillWindow(); err != nil {
		return err
	}
	if len(r.ahead) == 0 {
		return io.EOF
	}

	head := r.ahead[0]
	buf, err := head.block.await(r.ctx)
	if err != nil {
		r.o.reportIfLost(err)
		return err
	}

	r.ahead = r.ahead[1:]
	if r.o.version.EncryptedSums != nil {
		buf.MakeWritable() // the cache must keep the ciphertext, and decryption works in place
	}
	content, err := r.o.decryptBlock(head.at, buf.Data)
	if err != nil {
		buf.Release()
		return err
	}
	if head.to > int64(len(content)) {
		buf.Release()
		return fmt.Errorf("object %s: block has %d bytes, but %d are needed: %w", model.QuoteKey(r.o.key),
			len(content), head.to, block.ErrCorrupt)
	}

	if r.o.blocksRead != nil {
		r.o.blocksRead[head.block.hash] = true
	}

	var memoryLow bool
	r.current, memoryLow = r.o.s.blocks.Buffers.NewDownloadReader(buf, content[head.from:head.to])
	r.window = min(r.window*2, readAheadMax)
	if memoryLow {
		r.dropReadAhead() // a slow client would pin the read-ahead buffers for too long
		return nil
	}
	return r.fillWindow()
}

// dropReadAhead releases the blocks that were fetched ahead. The next block is then fetched on demand.
func (r *blockReader) dropReadAhead() {
	for _, s := range r.ahead {
		s.block.release()
		r.next -= s.to - s.from
	}
	r.ahead, r.window = nil, 1
}

func (r *blockReader) closeCurrent() {
	if r.current != nil {
		r.current.Close()
		r.current = nil
	}
}

// Read implements io.Reader.
func (r *blockReader) Read(p []byte) (int, error) {
	for {
		if r.current != nil {
			n, err := r.current.Read(p)
			if err != io.EOF {
				return n, err
			}
			if n > 0 {
				return n, nil
			}
		}
		if err := r.nextBlock(); err != nil {
			return 0, err
		}
	}
}

// WriteTo implements io.WriterTo. It writes block by block, without copying in-memory blocks.
func (r *blockReader) WriteTo(w io.Writer) (total int64, err error) {
	for {
		if r.current != nil {
			n, err := io.Copy(w, r.current)
			total += n
			if err != nil {
				return total, err
			}
		}
		if err := r.nextBlock(); err == io.EOF {
			return total, nil
		} else if err != nil {
			return total, err
		}
	}
}

// Close implements io.Closer.
func (r *blockReader) Close() error {
	r.cancel()
	r.closeCurrent()
	r.dropReadAhead()
	return nil
}

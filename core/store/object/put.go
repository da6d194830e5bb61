package object

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// Put stores an object once body has returned io.EOF and its Sums are valid. size is -1 if unknown. The version
// gets the default retention that the bucket has at that time.
//
// Round trips after the last byte: 1 for up to InlineMax bytes, else 2, or about 1 with a speculative commit;
// one more if the versioning state in b is out of date.
// Errors: ErrBadKey, ErrTooLarge, block.ErrDiskFull, errors of body, *quorum.Error; with a condition also
// ErrPrecondition, ErrNoSuchKey and ErrConflict. A failed write does not become visible,
// unless the error is quorum.ErrUnknown.
func (s *Store) Put(ctx context.Context, b *bucket.Bucket, k Key, headers []Header, size int64, body Body,
	opts WriteOptions) (Info, error) {
	return s.putBody(ctx, newObjectWrite(b, k, opts), headers, size, body)
}

// putBody stores a body inline or in blocks, depending on its size.
func (s *Store) putBody(ctx context.Context, w objectWrite, headers []Header, size int64, body Body) (Info, error) {
	if err := CheckKey(w.key); err != nil {
		return Info{}, err
	}
	if size > PutMax {
		return Info{}, fmt.Errorf("object of %d bytes: %w: at most %d in one request, use a multipart upload",
			size, ErrTooLarge, int64(PutMax))
	}

	// Small content travels in the same batch as its row, and needs neither a block buffer nor references.
	v := model.Version{ID: model.NewID(s.env), State: model.StateComplete, Headers: headers}
	if size >= 0 && size <= InlineMax {
		data, err := readInlineBody(body, int(size))
		if err != nil {
			return Info{}, err
		}
		return s.putInline(ctx, w, v, data, body)
	}

	// Refuse an upload that cannot fit before reading any of it. If its size is unknown, the first buffer
	// decides whether it is stored inline after all, and only that much is checked.
	if size > 0 {
		if err := s.space.CheckUploadFits(ctx, size, s.shouldCode(headers)); err != nil {
			return Info{}, err
		}
	}
	first, eof, err := s.blocks.Buffers.BufferUpload(ctx, body, s.blockCapacity(body.SSEC()))
	if err != nil {
		return Info{}, err
	}
	if eof && len(first.Data) <= InlineMax {
		data := bytes.Clone(first.Data)
		first.Release()
		if err := checkContentLength(size, int64(len(data))); err != nil {
			return Info{}, err
		}
		return s.putInline(ctx, w, v, data, body)
	}
	if size < 0 {
		if err := s.space.CheckUploadFits(ctx, int64(len(first.Data)), false); err != nil {
			first.Release()
			return Info{}, err
		}
	}
	return s.putBlocks(ctx, w, v, first, eof, size, body)
}

// readInlineBody reads a body of size bytes through to io.EOF. The buffer grows with the input: it never exceeds
// smallMin or four times the bytes received, whichever is larger.
func readInlineBody(body io.Reader, size int) ([]byte, error) {
	const smallMin = 8 << 10
	data := make([]byte, min(size+1, smallMin))
	n := 0
	for n <= size {
		if n == len(data) {
			data = append(make([]byte, 0, min(size+1, 4*n)), data...)
			data = data[:cap(data)]
		}
		m, err := body.Read(data[n:])
		n += m
		if err == io.EOF {
			return data[:n:n], checkContentLength(int64(size), int64(n))
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("body is longer than the declared %d bytes: %w", size, ErrTooLarge)
}

func (s *Store) putInline(ctx context.Context, w objectWrite, v model.Version, data []byte, body Body) (Info, error) {
	b, k := w.bucket, w.key
	sums, err := body.Sums()
	if err == nil && len(data) == 0 {
		err = s.space.CheckRowFits(model.PartitionKeyOf(b))
	} else if err == nil {
		err = s.space.CheckContentFits(model.PartitionKeyOf(b))
	}
	if err != nil {
		return Info{}, err
	}

	v.ETag = model.NewETag(sums.ETag)
	v.Checksums = sums.Checksums
	v.Size = int64(len(data))
	v.Inline = true
	key := body.SSEC()
	if v.EncryptedSums, err = model.EncryptChecksums(key, v.ObjectScope(b, k), sums.Checksums); err != nil {
		return Info{}, err
	}

	data = s.encryptMessage(key, v.PartScope(b, k, model.BlockPosition{Owner: block.Owner(v.ID)}), 0, data)
	payload, err := s.rows.Contents.EncodeRow(model.ContentSortKey([]byte(k), block.Owner(v.ID), 0),
		model.ContentRow{Data: data})
	if err != nil {
		return Info{}, err
	}

	info, err := s.commitUnlessReserved(ctx, w, v, commitContent{rows: []replica.Row{payload}}, nil)
	if w.advanceKeyAfter(err) {
		v.ID = model.NewID(s.env)
		return s.putInline(ctx, w, v, data, body)
	}
	return info, err
}

func (s *Store) putBlocks(ctx context.Context, w objectWrite, v model.Version, first *block.Buffer,
	eof bool, size int64, body Body) (Info, error) {
	b, k := w.bucket, w.key
	// Each attempt references blocks under its own ID, so that discarding one of two identical uploads does
	// not free the other's blocks.
	v.Coded = s.shouldCode(v.Headers)
	ref := block.Ref{Owner: block.Owner(v.ID), Key: string(k), Coded: v.Coded}
	key := body.SSEC()
	expected := size
	if eof {
		expected = int64(len(first.Data))
	}
	g, err := s.newUploadWriter(ctx, b, ref, key, expected, w.Deduplicate)
	if err != nil {
		first.Release()
		return Info{}, err
	}
	g.source = w.source
	defer g.cancelUnlessCommitted()

	// Blocks are sent before the body's checksums are verified. That is safe because they stay invisible
	// until the commit, and their references are released if there is none.
	if err := g.storeBody(ctx, body, first, eof); err != nil {
		return Info{}, err
	}
	sums, err := body.Sums()
	if err != nil {
		return Info{}, err
	}
	v.ETag = model.NewETag(sums.ETag)
	v.Checksums = sums.Checksums
	v.Size = g.size
	v.BlockSize = g.blockCapacity
	v.Began = g.began
	v.StampHistory = &model.AttemptStamps{}
	if v.EncryptedSums, err = model.EncryptChecksums(key, v.ObjectScope(b, k), sums.Checksums); err != nil {
		return Info{}, err
	}

	// The callback may run twice. Both calls share v's ID and timestamp history, so they create one version.
	info, err := g.commitObject(ctx, size, w, v)
	for w.advanceKeyAfter(err) {
		info, err = s.commitFallback(ctx, w, v, g.blockList)
	}
	return info, err
}

package object

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"

	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// Copy stores the source under another key. headers replace those of the source unless nil. Blocks are not
// copied: the new object refers to them.
//
// Rounds: 2 for inline content, 3 with blocks.
// Errors: those of Get for the source, of Check, and of Put.
func (s *Store) Copy(ctx context.Context, b *bucket.Bucket, k Key, src CopySource, headers *[]Header,
	opts WriteOptions) (Info, error) {
	w := s.newWrite(b, k, opts)
	if err := CheckKey(k); err != nil {
		return Info{}, err
	}
	if src.Body != nil {
		if err := s.copies.Acquire(ctx, limit.Of(ctx)); err != nil {
			return Info{}, err
		}
		defer s.copies.Release(limit.Of(ctx), 1)
	}
	o, err := s.get(ctx, src.Bucket, src.Key, GetOptions{SSEC: src.SSEC, Version: src.Version},
		src.Body != nil)
	if err != nil {
		return Info{}, err
	}
	defer o.Close()
	if err := src.Check(o.Info()); err != nil {
		return Info{}, err
	}
	if o.version.Size > PutMax {
		return Info{}, fmt.Errorf("source of %d bytes: %w: at most %d in one copy", o.version.Size,
			ErrTooLarge, int64(PutMax))
	}
	kept := o.version.Headers
	if headers != nil {
		kept = *headers
	}
	if o.version.EncryptedSums != nil && src.Body == nil {
		return Info{}, fmt.Errorf("copy of %s by reference: %w", quote(src.Key), ErrEncrypted)
	}
	if src.Body != nil {
		r, err := o.Open(ctx, 0, o.version.Size)
		if err != nil {
			return Info{}, err
		}
		defer r.Close()
		return s.Put(ctx, b, k, kept, o.version.Size, src.Body(r), w.WriteOptions)
	}
	v := o.version
	v.ID, v.Headers, v.Upload, v.Began, v.Request = s.newID(), kept, nil, 0, nil
	v.Lock = Lock{}
	if src.Sums != nil {
		if v.Checksums, err = src.Sums(o.Info(), o.Parts()); err != nil {
			return Info{}, err
		}
	}
	if v.Inline {
		payload, err := s.rows.contents.Row(contentSort([]byte(k), block.Owner(v.ID), 0),
			contentRow{Data: o.payload})
		if err != nil {
			return Info{}, err
		}
		return s.commit(ctx, w, v, []replica.Row{payload}, nil)
	}
	return s.copyBlocks(ctx, w, o, v)
}

// copyBlocks refers to the source's blocks under new owners, one for each stretch, and commits.
func (s *Store) copyBlocks(ctx context.Context, w objectWrite, o *Object, v version) (Info, error) {
	var err error
	if v.Began, err = s.clock.Now(ctx); err != nil {
		return Info{}, err
	}
	e := s.newBoundedTasks(ctx)
	defer e.abandon()
	v.Parts = nil
	for i, p := range o.version.parts() {
		owner := block.Owner(v.ID)
		if len(o.version.Parts) > 0 {
			owner = v.ID.part(i)
			copied := p
			copied.Owner = owner
			v.Parts = append(v.Parts, copied)
		}
		ref := block.Ref{Owner: owner, Bucket: w.bucket, Key: string(w.key)}
		if err := s.copyStretch(ctx, e, o, p, ref, v.Began); err != nil {
			return Info{}, err
		}
	}
	if err := e.wait(); err != nil {
		return Info{}, err
	}
	return s.commit(ctx, w, v, nil, nil)
}

// part is the owner of a stretch of a copy.
func (v VersionID) part(i int) block.Owner {
	binary.BigEndian.PutUint32(v[12:], uint32(i))
	return block.Owner(v)
}

// copyStretch starts to refer to one stretch's blocks, and to store their list.
func (s *Store) copyStretch(ctx context.Context, e boundedTasks, o *Object, p part, ref block.Ref,
	began hlc.Stamp) error {
	size := o.version.blockSize(p)
	blocks := int((p.Size + size - 1) / size)
	var hashes []byte
	for i := range blocks {
		h, err := o.hashAt(place{owner: p.Owner, block: i})(ctx)
		if err != nil {
			return err
		}
		if err := e.slot(ctx); err != nil {
			return err
		}
		e.spawn("refer to block", func(ctx context.Context) error {
			defer e.slots.Release(1)
			return s.blocks.Refer(ctx, h, ref)
		})
		if hashes = append(hashes, h[:]...); (i+1)%segmentBlocks != 0 && i < blocks-1 {
			continue
		}
		segment := contentRow{Hashes: hashes, Began: began}
		e.spawn("put block list", func(ctx context.Context) error {
			return s.saveList(ctx, ref, i/segmentBlocks, segment)
		})
		hashes = nil
	}
	return nil
}

// CopyPart is PutPart from an object, or a range of one; its content passes through this node.
//
// Errors: those of Get for the source, of Check, and of PutPart; ErrInvalidRange.
func (s *Store) CopyPart(ctx context.Context, b bucket.BucketID, k Key, id UploadID, n int,
	src CopySource) (PartInfo, error) {
	if err := s.copies.Acquire(ctx, limit.Of(ctx)); err != nil {
		return PartInfo{}, err
	}
	defer s.copies.Release(limit.Of(ctx), 1)
	o, err := s.Get(ctx, src.Bucket, src.Key, GetOptions{Offset: src.Start, SSEC: src.SSEC,
		Version: src.Version})
	if err != nil {
		return PartInfo{}, err
	}
	defer o.Close()
	if err := src.Check(o.Info()); err != nil {
		return PartInfo{}, err
	}
	end := src.End
	if end == 0 {
		end = o.version.Size
	}
	if src.Start < 0 || src.Start > end || end > o.version.Size {
		return PartInfo{}, fmt.Errorf("bytes %d to %d of %d: %w", src.Start, end, o.version.Size,
			ErrInvalidRange)
	}
	r, err := o.Open(ctx, src.Start, end-src.Start)
	if err != nil {
		return PartInfo{}, err
	}
	defer r.Close()
	return s.PutPart(ctx, b, k, id, n, end-src.Start, src.Body(io.Reader(r)))
}

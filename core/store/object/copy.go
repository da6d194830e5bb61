package object

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// Copier copies and moves objects, within a bucket or between buckets. Where it can, it adds references to the blocks
// of the source instead of transferring them. It is safe for concurrent use.
type Copier struct{ s *Store }

// Copier returns a Copier that works at the consistency level of s.
func (s *Store) Copier() Copier { return Copier{s} }

// Copy stores the source object under key k. A non-nil headers replaces the source's headers. Unless src.Body
// is set, blocks are not read: the new object adds references to them. With src.Body, it works like CopyPart.
//
// Errors: as Get for the source and as Put for the destination, and any error from src.Check.
// Cost: 2 round trips for up to copyInFlightMax blocks, and one more for each further copyInFlightMax.
func (c Copier) Copy(ctx context.Context, b *bucket.Bucket, k Key, src CopySource, headers *[]Header,
	opts WriteOptions) (Info, error) {
	opts.Cause = model.CauseCopy
	w := newObjectWrite(b, k, opts)
	if err := cmp.Or(CheckKey(k), c.s.space.CheckRowFits(model.PartitionKeyOf(b.ID))); err != nil {
		return Info{}, err
	}

	if src.Body != nil {
		if err := c.s.copies.Acquire(ctx, limit.ClientFrom(ctx)); err != nil {
			return Info{}, err
		}
		defer c.s.copies.Release(limit.ClientFrom(ctx), 1)
	}

	o, err := c.s.get(ctx, src.Bucket, src.Key, GetOptions{SSEC: src.SSEC, Version: src.Version},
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

	stored := o.version.Headers
	if headers != nil {
		stored = *headers
	}

	if src.Body != nil {
		w.source = o.trackBlocks()
		r, err := o.Open(ctx, 0, o.version.Size)
		if err != nil {
			return Info{}, err
		}
		defer r.Close()
		return c.s.Put(ctx, b, k, stored, o.version.Size, src.Body(r), w.WriteOptions)
	}

	v := o.version
	v.Headers = stored
	if src.Sums != nil {
		if v.Checksums, err = src.Sums(o.Info(), o.Parts()); err != nil {
			return Info{}, err
		}
	}
	return c.copyByReference(ctx, w, o, v)
}

// copyByReference commits a new object that shares the blocks of o. v is the version of o, with the headers and
// checksums of the copy.
func (c Copier) copyByReference(ctx context.Context, w objectWrite, o *Object, v model.Version) (Info, error) {
	if v.EncryptedSums != nil {
		return Info{}, fmt.Errorf("copy of %s by reference: %w", model.QuoteKey(o.key), ErrEncrypted)
	}
	v.ID = model.NewID(c.s.env)
	v.Upload = nil
	v.Began = 0
	v.RequestID = nil
	v.Lock = LockState{}
	if v.Inline {
		payload, err := c.s.rows.Contents.EncodeRow(model.ContentSortKey([]byte(w.key), block.Owner(v.ID), 0),
			model.ContentRow{Data: o.payload})
		if err != nil {
			return Info{}, err
		}
		return c.s.commitVersion(ctx, w, v, commitContent{rows: []replica.Row{payload}}, nil)
	}
	return c.copyBlocks(ctx, w, o, v)
}

// copyInFlightMax is the maximum number of references that one copy adds concurrently. It is the number of
// pending blocks that a speculative commit may have. References hold no buffers, so it can exceed inFlightMax.
const copyInFlightMax = 64

// copyWindow returns copyInFlightMax, which simulations may lower.
func (s *Store) copyWindow() int {
	return s.env.BatchLimit("copy: references in flight", copyInFlightMax)
}

// copyBlocks adds references to the source's blocks under new owners, one per part, and commits the copy.
func (c Copier) copyBlocks(ctx context.Context, w objectWrite, o *Object, v model.Version) (Info, error) {
	g, err := c.s.newUploadWriter(ctx, w.bucket, block.Ref{Key: string(w.key)}, nil, -1, false)
	if err != nil {
		return Info{}, err
	}
	defer g.cancelUnlessCommitted()

	g.slots = rt.NewSemaphore(c.s.env, int64(c.s.copyWindow()))
	v.Parts = nil
	v.Began = g.began
	v.StampHistory = &model.AttemptStamps{}
	v.Coded = c.s.shouldCode(v.Headers)
	for i, p := range o.version.PartList() {
		owner := block.Owner(v.ID)
		if len(o.version.Parts) > 0 {
			owner = v.ID.PartOwner(i)
			copied := p
			copied.Owner = owner
			v.Parts = append(v.Parts, copied)
		}
		ref := block.Ref{Owner: owner, Bucket: w.bucket, Key: string(w.key), Coded: v.Coded}
		if err := g.referToPart(ctx, o, p, ref); err != nil {
			return Info{}, err
		}
	}

	return g.commitObject(ctx, -1, w, v)
}

// referToPart starts to add references to the blocks of one part of source.
func (uw *uploadWriter) referToPart(ctx context.Context, source *Object, p model.Part, ref block.Ref) error {
	for i := range model.BlockCount(p.Size, source.version.BlockSizeOf(p)) {
		h, err := source.hashResolver(model.BlockPosition{Owner: p.Owner, Block: i})(ctx)
		if err != nil {
			return err
		}
		if err := uw.addReference(ctx, h, ref); err != nil {
			return err
		}
	}
	return nil
}

// sourceBlocks describes the blocks that a streamed copy has read from its source so far. The zero value has none. It
// is not safe for concurrent use.
type sourceBlocks struct {
	hashes map[block.Hash]bool
	coded  bool // the source's references are coded
}

// trackBlocks returns a set to which the object's readers add each block before they deliver it. It must precede Open.
func (o *Object) trackBlocks() sourceBlocks {
	o.blocksRead = map[block.Hash]bool{}
	return sourceBlocks{hashes: o.blocksRead, coded: o.version.Coded}
}

// canShare reports whether the source alone makes the replicas hold block h in the form that ref needs. The success of
// a bare reference then reveals nothing about other objects (DESIGN.md, invariant 15).
func (s sourceBlocks) canShare(h block.Hash, ref block.Ref) bool {
	// A standard reference needs copies. The replicas of a coded source have those only if another object needs them.
	hasSuitableForm := !s.coded || ref.Coded
	return s.hashes[h] && hasSuitableForm
}

// CopyPart uploads part n from an existing object or a byte range of it. The content streams through this node, which
// computes its ETag and checksums. For a block that is identical to one of the source, the replicas are sent only a
// reference.
//
// Errors: as Get for the source and as PutPart for the destination; ErrInvalidRange; any error from
// src.Check.
func (u Uploads) CopyPart(ctx context.Context, b bucket.BucketID, k Key, id UploadID, n int,
	src CopySource, opts PartOptions) (PartInfo, error) {
	if err := u.s.copies.Acquire(ctx, limit.ClientFrom(ctx)); err != nil {
		return PartInfo{}, err
	}
	defer u.s.copies.Release(limit.ClientFrom(ctx), 1)

	o, err := u.s.Get(ctx, src.Bucket, src.Key, GetOptions{
		Offset:  src.Start,
		SSEC:    src.SSEC,
		Version: src.Version,
		Length:  max(0, src.End-src.Start),
	})
	if err != nil {
		return PartInfo{}, err
	}
	defer o.Close()

	if err := src.Check(o.Info()); err != nil {
		return PartInfo{}, err
	}
	end := cmp.Or(src.End, o.version.Size)
	if src.Start < 0 || src.Start > end || end > o.version.Size {
		return PartInfo{}, fmt.Errorf("bytes %d to %d of %d: %w", src.Start, end, o.version.Size, ErrInvalidRange)
	}

	opts.source = o.trackBlocks()
	r, err := o.Open(ctx, src.Start, end-src.Start)
	if err != nil {
		return PartInfo{}, err
	}
	defer r.Close()
	opts.copied = true
	return u.PutPart(ctx, b, k, id, n, end-src.Start, src.Body(io.Reader(r)), opts)
}

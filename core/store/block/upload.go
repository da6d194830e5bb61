package block

import (
	"context"
	"errors"

	"granary/core/layout"
	"granary/core/store/block/transfer"
)

// UploadOptions describes an object or part whose blocks are about to be written.
type UploadOptions struct {
	// SingleBlock is set if the content fits in one block. Such a block is sent to all replicas directly,
	// which has the lowest latency, unless the uplink is congested.
	SingleBlock bool
	// Deduplicate allows blocks that the bucket already holds not to be sent again. The time saved reveals that
	// the content exists, so the caller must be allowed to read the whole bucket.
	Deduplicate bool
}

// Upload writes the blocks of one object or part. On a slow uplink it sends them to the same remote zone,
// which forwards them to the remaining replicas. It needs no cleanup.
type Upload struct {
	s        *Store
	opts     UploadOptions
	affinity *transfer.ZoneAffinity
}

// NewUpload starts an upload.
func (s *Store) NewUpload(opts UploadOptions) *Upload {
	return &Upload{s: s, opts: opts, affinity: s.Links.NewZoneAffinity()}
}

// AdmittedBlock is a block that may be sent now. Its Put method must be called exactly once.
type AdmittedBlock struct {
	upload    *Upload
	hash      Hash
	buf       *Buffer
	ref       Ref
	duplicate bool           // the replicas probably have the block
	slot      *transfer.Slot // nil if the block does not count against the uplink's window
	cork      *transfer.Cork // may be nil
}

// Admit waits until the uplink has capacity for block h, whose content is in buf. Uploads are admitted in turn,
// so a caller that reads its next block only after Admit returns passes the backpressure evenly to its
// client. It does not wait on a fast link.
//
// Errors: the context's error; errors of the metadata store.
func (u *Upload) Admit(ctx context.Context, h Hash, buf *Buffer, ref Ref) (*AdmittedBlock, error) {
	b := &AdmittedBlock{upload: u, hash: h, buf: buf, ref: ref}
	var err error
	if u.opts.Deduplicate {
		if b.duplicate, err = u.s.Sender.IsInBucket(ctx, h, ref.Bucket); err != nil {
			return b, err
		}
		if b.duplicate {
			return b, nil // only the reference will be sent
		}
	}
	return b, b.acquireSlot(ctx)
}

// AdmitDuplicate is like Admit for a block that the replicas should have already, so it does not wait. Put then sends
// only the reference, and the content as well if too few replicas can verify their copies. The time that this takes
// reveals whether they have the block, so the client must be entitled to know that.
func (u *Upload) AdmitDuplicate(h Hash, buf *Buffer, ref Ref) *AdmittedBlock {
	return &AdmittedBlock{upload: u, hash: h, buf: buf, ref: ref, duplicate: true}
}

// acquireSlot waits for space in the uplink's window, unless the block is small or has no remote replica.
func (b *AdmittedBlock) acquireSlot(ctx context.Context) (err error) {
	b.slot, err = b.upload.s.Links.AcquireSlot(ctx, b.hash, len(b.buf.Data))
	return err
}

// HoldWith lets the block wait for further ones until cork is opened, so that they share calls, syncs and commits. It
// must precede Put. It returns false if the block should leave at once, and the caller must then open the cork.
func (b *AdmittedBlock) HoldWith(cork *transfer.Cork) bool {
	// The uplink's window spaces its blocks on purpose, and without a free buffer the next block would have to wait.
	if b.duplicate || b.slot != nil || !b.upload.s.Buffers.HasSpareUploadBuffers() {
		return false
	}
	b.cork = cork
	return true
}

// Put stores the block and its reference, with the contract of [Store.Put].
func (b *AdmittedBlock) Put(ctx context.Context, pending func(PendingBlock)) error {
	s := b.upload.s
	defer func() { s.Links.ReleaseSlot(b.slot) }()
	row, err := s.Local.Index.NewRefRow(ctx, b.ref)
	if err != nil {
		return err
	}

	c := replicatedWrite{
		Payload: transfer.Payload{Hash: b.hash, Ref: row, Coded: b.ref.Coded, Cork: b.cork},
		owner:   b.ref.Owner,
		pending: pending,
	}

	// Try the cheapest form first: a bare reference, then fragments, then copies. All attempts carry the same
	// reference, so whatever a failed one leaves behind is released with the owner.
	if b.duplicate {
		if done, err := b.putReference(ctx, c); done {
			return err
		}

		// Admit reserved nothing for a block that it did not expect to send.
		if err := b.acquireSlot(ctx); err != nil {
			return err
		}
	}

	if c.Coded && !b.upload.opts.SingleBlock { // a single block is sent as copies, which saves a round trip
		var done bool
		c.Stored, done, err = b.putFragments(ctx, c)
		if done {
			return err
		}
	}

	// Encoding overwrites the content, from which fragments are cut, so it must come last.
	if c.Stored == nil {
		if c.Stored, err = s.Local.Codec.EncodeStored(ctx, b.buf); err != nil {
			return err
		}
	}

	c.Buffer, c.Slot = b.buf, b.slot
	s.Links.ResizeSlot(b.slot, len(c.Stored))
	if s.Links.ShouldForward(b.slot, b.upload.opts.SingleBlock) {
		c.affinity = b.upload.affinity
	}
	return s.writeToReplicas(ctx, &c)
}

// putReference tries to store only the reference of a duplicate block. done is false if too few replicas verified
// their copies, so that the block must be sent after all.
func (b *AdmittedBlock) putReference(ctx context.Context, c replicatedWrite) (done bool, err error) {
	s := b.upload.s
	c.HasFallback = true
	if err = s.writeToReplicas(ctx, &c); err == nil {
		s.Env.Count("block_deduplicated_bytes_total", float64(len(b.buf.Data)))
	}
	done = err == nil || ctx.Err() != nil || errors.Is(err, ErrReferenceDeleted)
	s.Env.Sometimes("a duplicate block was sent again", !done)
	return done, err
}

// putFragments tries to store a block of a coded upload by sending each replica its fragment. done is false if
// copies must be sent instead; stored is then the block's stored form if that has already been computed.
func (b *AdmittedBlock) putFragments(ctx context.Context, c replicatedWrite) (stored []byte, done bool, err error) {
	s := b.upload.s
	view, err := s.Topology.View(layout.PrefixOf(b.hash[:]))
	if err != nil {
		return nil, true, err
	}

	plan := planWrite(view, writeLinks{replicas: view.Targets(), acceptsFragments: s.Links.AcceptsFragments})
	if plan.k == 0 {
		return nil, false, nil
	}

	// A block that is small, or compresses to the size of a fragment, is not worth coding.
	stored, err = s.Local.Codec.EncodeIfAtMost(ctx, b.buf, s.Local.Codec.UncodedMax(len(b.buf.Data), plan.k))
	if err != nil {
		return stored, true, err
	}
	if stored != nil {
		return stored, false, nil
	}

	if c.Buffer, err = s.cutting.Acquire(ctx); err != nil {
		return nil, true, err
	}
	defer c.Buffer.Release()
	if c.Fragments, err = s.Local.Codec.CutFragments(b.hash, b.buf.Data, plan.k, plan.n, c.Buffer); err != nil {
		return nil, true, err
	}

	// There is only one attempt, even if the layout is outdated, because the copies are the retry.
	c.HasFallback, c.Slot = true, b.slot
	s.Links.ResizeSlotForFragments(b.slot, view, len(c.Fragments[0]))
	plan.Targets = s.Topology.Nearest(plan.Targets)
	if _, err = s.writeToReplicasOnce(ctx, &c, view, plan); err == nil {
		s.Env.Sometimes("a block was stored as fragments", true)
		s.Env.Count("block_coded_writes_total", 1)
	}

	// Copies need fewer replicas, so they may succeed. They cannot help an upload that was cancelled or aborted.
	done = err == nil || ctx.Err() != nil || errors.Is(err, ErrReferenceDeleted)
	if !done {
		s.Env.Sometimes("a write of fragments fell back to copies", true)
		s.Env.Count("block_coded_fallbacks_total", 1)
		s.Env.Debug("failed to store fragments; sending copies", "block", b.hash, "err", err)
	}
	return nil, done, err
}

package object

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"io"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// ErrNotRepairable means that content cannot be put back into a version, because it is not that version's content, or
// because the hashes that would prove it are lost too.
var ErrNotRepairable = errors.New("the version cannot be repaired with this content")

// IsReadable reads all content of the version called name, or of the current one if name is empty. It returns false
// if some of it is missing or damaged. That is no proof of a loss, since an absent node or disk may have a copy.
//
// Errors: as Store.Get.
func (r Restorer) IsReadable(ctx context.Context, b bucket.BucketID, k Key, name string) (bool, error) {
	err := r.checkReadable(ctx, b, k, name, true)
	if errors.Is(err, block.ErrLost) || isBlockDamage(err) || isContentRowLost(err) {
		return false, nil
	}
	return err == nil, err
}

// RepairContent stores the unreadable parts of a version again, and takes them from content, which must hold the whole
// version. It stores only bytes that match the version's own hashes, and does not write the version's row. Locks,
// quotas and the change feed are therefore not involved. A call that has failed can be repeated.
//
// Errors: ErrNotRepairable, ErrEncrypted, block.ErrDiskFull; errors of content; as Store.Head.
// Source: DESIGN.md, "Repairing and discarding lost content".
func (r Restorer) RepairContent(ctx context.Context, b bucket.BucketID, k Key, name string, content io.Reader) error {
	r = r.s.atLevel(table.ReadAfterWrite).Restorer()
	v, err := r.s.readMetadata(ctx, b, k, name)
	switch {
	case err != nil:
		return err
	case !v.Exists():
		return notFoundError(v, k, name)
	case v.EncryptedSums != nil:
		return fmt.Errorf("object %s: %w", model.QuoteKey(k), ErrEncrypted)
	case v.Inline:
		return r.repairPayload(ctx, b, k, v, content)
	}

	err = r.repairBlocks(ctx, b, k, v, content)
	if isContentRowLost(err) || errors.Is(err, block.ErrReferenceDeleted) {
		return fmt.Errorf("%w: %v", ErrNotRepairable, err)
	}
	return err
}

// repairPayload writes the content row of an inline version, if no replica has it. The only hash that every such
// version has is its ETag. MD5 has collisions, so a payload that may still exist is never replaced.
func (r Restorer) repairPayload(ctx context.Context, b bucket.BucketID, k Key, v model.Version,
	content io.Reader) error {
	data, err := readInlineBody(content, int(v.Size))
	if err != nil {
		return err
	}
	if sum := md5.Sum(data); hex.EncodeToString(sum[:]) != v.ETag.String() {
		return fmt.Errorf("object %s: %w: the ETag differs", model.QuoteKey(k), ErrNotRepairable)
	}

	isLost, err := r.s.LostContent().isAnyContentRowLost(ctx, SuspectedLoss{Bucket: b, Key: k}, v)
	if err != nil {
		return err
	}
	if !isLost {
		return nil
	}

	sort := model.ContentSortKey([]byte(k), block.Owner(v.ID), 0)
	row, err := r.s.rows.Contents.EncodeRow(sort, model.ContentRow{Data: data})
	if err != nil {
		return err
	}
	subject := "content of object " + model.QuoteKey(k)
	return r.s.tables.WriteDependents(ctx, subject, model.PartitionKeyOf(b), 0, []replica.Row{row})
}

// repairBlocks cuts content at the block boundaries of v, and stores the blocks that cannot be read.
func (r Restorer) repairBlocks(ctx context.Context, b bucket.BucketID, k Key, v model.Version,
	content io.Reader) error {
	tasks := r.s.newBoundedTasks(ctx, inFlightMax)
	defer tasks.cancelAndWait()

	err := r.s.forEachBlock(ctx, b, k, v, func(owner block.Owner, h block.Hash, size int64) error {
		if err := tasks.acquireSlot(ctx); err != nil {
			return err
		}
		buf, _, err := r.s.blocks.Buffers.BufferUpload(ctx, content, size)
		if err != nil {
			return err
		}
		if block.HashOf(buf.Data) != h {
			buf.Release()
			return fmt.Errorf("object %s: %w: block %v differs", model.QuoteKey(k), ErrNotRepairable, h)
		}

		// The reference merges with the one that the version already has, so a failure leaves nothing to release.
		ref := block.Ref{Owner: owner, Bucket: b, Key: string(k), Coded: v.Coded}
		tasks.spawn("repair block", func(ctx context.Context) error {
			defer tasks.slots.Release(1)
			defer buf.Release()
			if stored, err := r.s.blocks.Get(ctx, h, size); err == nil {
				stored.Release()
				return nil // a write would replace the fragments of a coded block with larger copies
			}
			return r.s.blocks.Put(ctx, h, buf, ref, nil)
		})
		return nil
	})
	if err != nil {
		return err
	}
	return tasks.wait()
}

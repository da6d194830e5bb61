package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// ErrLossUnproven means that a version was not discarded, because its content may still exist.
var ErrLossUnproven = errors.New("its content has returned, or a node or disk that may have it cannot be searched")

// DiscardLostVersion permanently deletes the write l.ID, if every node confirms now that it lacks the block l.Block of
// that version or, without a block, one of its content rows. It does nothing if that write is already gone. It
// overrides no object lock. The next older version of the key, if any, takes the place of a current one.
//
// Errors: ErrLossUnproven, model.ErrStateChanged; as Remove.
// Source: DESIGN.md, "Repairing and discarding lost content".
func (c LostContent) DiscardLostVersion(ctx context.Context, b *bucket.Bucket, l SuspectedLoss) error {
	c = c.s.atLevel(table.ReadAfterWrite).LostContent()
	name := cmp.Or(l.Version, NullVersion)
	if name == NullVersion && b.Versioning == bucket.Unversioned {
		name = ""
	}
	v, err := c.s.readMetadata(ctx, b.ID, l.Key, name)
	if err != nil {
		return err
	}
	if !v.Exists() || v.ID != l.ID {
		return nil
	}

	isLost, err := c.proveLoss(ctx, l, v)
	if err != nil {
		return err
	}
	if !isLost {
		return fmt.Errorf("object %s: %w", model.QuoteKey(l.Key), ErrLossUnproven)
	}

	// A client may be uploading the object again, so the deletion requires the state that was examined.
	removal := RemoveRequest{Key: l.Key, Version: name, expectedHead: v.Head()}
	if name == "" {
		removal.Condition = Condition{ETag: "*", expectedHead: v.Head()}
	}
	return c.s.Remove(ctx, b, []RemoveRequest{removal})[0].Err
}

// proveLoss reports whether v needs the content that l names, and all nodes have just searched for it in vain. The lost
// mark of a block is no such proof, because a disk with a copy may have been attached since.
func (c LostContent) proveLoss(ctx context.Context, l SuspectedLoss, v model.Version) (bool, error) {
	if l.Block == (block.Hash{}) {
		return c.isAnyContentRowLost(ctx, l, v)
	}

	needsBlock := false
	err := c.s.forEachBlock(ctx, l.Bucket, l.Key, v, func(_ block.Owner, h block.Hash, _ int64) error {
		needsBlock = needsBlock || h == l.Block
		return nil
	})
	if !needsBlock {
		return false, err
	}
	return c.s.config.IsBlockLost != nil && c.s.config.IsBlockLost(ctx, l.Block), nil
}

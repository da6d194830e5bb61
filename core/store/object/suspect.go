package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// LostContent confirms that no node has the content of a version, and discards such versions for an operator.
// Restorer.RepairContent puts the content back instead. It is safe for concurrent use.
type LostContent struct{ s *Store }

// LostContent returns the operations on the versions of s whose content may be lost.
func (s *Store) LostContent() LostContent { return LostContent{s} }

// SuspectedLoss identifies a version whose content was found on no replica. That may also be the result of a concurrent
// deletion, so only LostContent.ConfirmLoss can tell.
type SuspectedLoss struct {
	Bucket  bucket.BucketID `cbor:"1,keyasint"`
	Key     Key             `cbor:"2,keyasint"`
	Version string          `cbor:"3,keyasint,omitempty"` // empty for the current version
	ID      VersionID       `cbor:"4,keyasint,omitzero"`  // zero if unknown
	// Block is the missing block. It is zero if the inline payload or a block list is missing.
	Block block.Hash `cbor:"5,keyasint,omitzero"`
}

// errContentNowhere is the errContentMissing of a read to which all replicas have responded.
var errContentNowhere = fmt.Errorf("%w", errContentMissing)

// lostBlockError is the block.ErrLost of a block for which every member has just searched its disks.
type lostBlockError struct{ hash block.Hash }

// Error implements error.
func (e lostBlockError) Error() string { return fmt.Sprintf("block %v: %v", e.hash, block.ErrLost) }

// Unwrap returns block.ErrLost.
func (e lostBlockError) Unwrap() error { return block.ErrLost }

func isContentRowLost(err error) bool {
	return errors.Is(err, errContentNowhere) || errors.Is(err, replica.ErrLost)
}

// reportIfLost calls Config.OnSuspectedLoss if err means that no node has some of the object's content.
func (o *Object) reportIfLost(err error) {
	if err == nil || o.s.config.OnSuspectedLoss == nil {
		return
	}
	if lost, isBlock := errors.AsType[lostBlockError](err); isBlock || isContentRowLost(err) {
		o.s.config.OnSuspectedLoss(SuspectedLoss{
			Bucket:  o.bucket,
			Key:     o.key,
			ID:      o.version.ID,
			Block:   lost.hash,
			Version: cmp.Or(o.version.S3VersionID(), NullVersion),
		})
	}
}

// ConfirmLoss reports whether a version still exists although every node lacks the content in question. It returns
// false for the losses that are recorded elsewhere: that of the version's own row, and of a block that is marked lost
// or that this node is trying to repair. An error means that the answer is unknown, as it is while a node is absent.
//
// Cost: a few round trips, and without l.Block one for each block list that is not stored on this node.
func (c LostContent) ConfirmLoss(ctx context.Context, l SuspectedLoss) (lost bool, err error) {
	c = c.s.atLevel(table.ReadAfterWrite).LostContent()
	v, exists, err := c.findSuspectedVersion(ctx, l)
	if !exists {
		return false, err
	}
	if l.Block == (block.Hash{}) {
		lost, err = c.isAnyContentRowLost(ctx, l, v)
	} else {
		lost, err = c.isBlockLostUnnoticed(ctx, l.Block, v)
	}
	if !lost {
		return false, err
	}

	// A deletion between the two reads has removed the content too.
	l.ID = v.ID
	_, exists, err = c.findSuspectedVersion(ctx, l)
	return exists, err
}

func (c LostContent) findSuspectedVersion(ctx context.Context,
	l SuspectedLoss) (v model.Version, exists bool, err error) {
	v, f, err := c.s.readRowState(ctx, l.Bucket, l.Key, l.Version, model.FetchObjectArgs{})
	if errors.Is(err, replica.ErrLost) || errors.Is(err, ErrNoSuchVersion) {
		return v, false, nil
	} else if err != nil {
		return v, false, err
	}
	f.Close()
	return v, v.Exists() && (l.ID == VersionID{} || l.ID == v.ID), nil
}

func (c LostContent) isAnyContentRowLost(ctx context.Context, l SuspectedLoss, v model.Version) (bool, error) {
	for _, segment := range c.listContentRows(v) {
		sort := model.ContentSortKey([]byte(l.Key), segment.Owner, segment.Number)
		if _, err := c.s.readContentRow(ctx, l.Bucket, l.Key, sort); isContentRowLost(err) {
			return true, nil
		} else if err != nil {
			return false, err
		}
	}
	return false, nil
}

// listContentRows returns the rows that hold a version's inline payload or its block lists.
func (c LostContent) listContentRows(v model.Version) (segments []model.SegmentID) {
	if v.Inline && v.Size > 0 {
		return []model.SegmentID{{Owner: block.Owner(v.ID)}}
	}
	for _, p := range v.PartList() {
		for n := 0; p.Size > 0 && n*c.s.rows.SegmentBlocks < model.BlockCount(p.Size, v.BlockSizeOf(p)); n++ {
			segments = append(segments, model.SegmentID{Owner: p.Owner, Number: n})
		}
	}
	return segments
}

// isBlockLostUnnoticed reports whether a block of v is lost, unless it can be left to this node's repair queue.
func (c LostContent) isBlockLostUnnoticed(ctx context.Context, h block.Hash, v model.Version) (bool, error) {
	refs, err := c.s.blocks.Local.Index.LiveRefs(h)
	owners := v.BlockOwners()
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(refs, func(r block.Ref) bool { return slices.Contains(owners, r.Owner) }) {
		// The scrub would queue it too, but may be delayed. A node with an intact fragment has nothing to queue,
		// even if too few of the others are left.
		if err := c.s.blocks.Local.Reconcile(ctx, h); err != nil {
			return false, err
		}
		if !c.s.blocks.Local.HasIntactFile(ctx, h) {
			return false, nil
		}
	}

	buf, err := c.s.blocks.Get(ctx, h, block.SizeMax)
	switch {
	case err == nil:
		buf.Release()
		return false, nil
	case errors.Is(err, block.ErrLost): // an operator has given it up
		return false, nil
	case c.s.config.IsBlockLost != nil && c.s.config.IsBlockLost(ctx, h):
		return true, nil
	}
	return false, err
}

package object

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/s3/lifecycle"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// NeedsTransition reports whether a transition to class would change version v. A version that was written
// before the layout had an erasure code needs one even if it has that class already.
func (l Lifecycle) NeedsTransition(v model.Version, class string) bool {
	now := StorageClassOf(v.Headers)
	return lifecycle.ColderClass(now, class) != now || l.awaitsCoding(v)
}

// awaitsCoding reports whether v has blocks that could be erasure-coded, but are not.
func (l Lifecycle) awaitsCoding(v model.Version) bool {
	return !v.Coded && v.HasBlocks() && l.s.blocks.CodeEnabled()
}

// TransitionVersion moves a version to a storage class, unless it has changed since the rules were
// evaluated. It first marks the version's block references as coded, and then amends the version. If it is
// interrupted in between, the version is still due, and the next scan repeats both steps.
//
// Source: DESIGN.md, "Storage classes".
func (l Lifecycle) TransitionVersion(ctx context.Context, b *bucket.Bucket, k Key, due model.VersionRef,
	class string) error {
	name := due.Name
	if name == "" && b.Versioning != bucket.Unversioned {
		name = NullVersion
	}
	v, err := l.s.readMetadata(ctx, b.ID, k, name)
	if err != nil {
		return err
	}
	if !v.Exists() || v.Head() != due.Head {
		return model.ErrStateChanged
	}

	coded := l.awaitsCoding(v)
	if coded {
		switch err := l.markBlocksCoded(ctx, b.ID, k, v); {
		case errors.Is(err, migration.ErrSyncing):
			// Replicas can lack references for as long as a migration takes, which is no failure of the lifecycle
			// job. The version stays due for the next scan.
			return model.ErrStateChanged
		case err != nil:
			return err
		}
	}

	edit := l.s.editor().startVersionEdit(ctx, b.ID, k, name)
	edit.onlyID = v.ID
	change := func(v *model.Version) {
		v.Class = lifecycle.ColderClass(StorageClassOf(v.Headers), class)
		v.Headers = WithStorageClass(v.Headers, v.Class)
		v.Coded = v.Coded || coded
		v.Cause = model.CauseTransition
	}
	if name == "" {
		return l.s.editor().amendUnversioned(ctx, edit, change)
	}
	return l.s.editor().editVersion(ctx, edit, change)
}

// markBlocksCoded marks all block references of a version as coded, one block list segment at a time.
func (l Lifecycle) markBlocksCoded(ctx context.Context, b bucket.BucketID, k Key, v model.Version) error {
	lists := &Object{s: l.s, bucket: b, key: k, version: v}
	for _, p := range v.PartList() {
		blocks := model.BlockCount(p.Size, v.BlockSizeOf(p))
		for first := 0; first < blocks; first += l.s.rows.SegmentBlocks {
			segment, err := l.s.readBlockListSegment(ctx, lists,
				model.SegmentID{Owner: p.Owner, Number: first / l.s.rows.SegmentBlocks})
			if err != nil {
				return err
			}
			hashes := make([]block.Hash, min(l.s.rows.SegmentBlocks, blocks-first))
			for i := range hashes {
				var ok bool
				if hashes[i], ok = l.s.rows.HashInSegment(segment, model.BlockPosition{Block: i}); !ok {
					return fmt.Errorf("block list of object %s is too short: %w", model.QuoteKey(k), block.ErrCorrupt)
				}
			}
			if err := l.s.blocks.MarkCoded(ctx, p.Owner, hashes); err != nil {
				return err
			}
		}
	}
	return nil
}

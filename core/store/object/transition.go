package object

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/s3/lifecycle"
	"granary/core/store/block"
	"granary/core/store/bucket"
)

// needsTransition reports whether a transition to class would change version v. A version that was written
// before the layout had an erasure code needs one even if it has that class already.
func (s *Store) needsTransition(v version, class string) bool {
	now := StorageClassOf(v.Headers)
	return lifecycle.ColderClass(now, class) != now || s.awaitsCoding(v)
}

// awaitsCoding reports whether v has blocks that could be erasure-coded, but are not.
func (s *Store) awaitsCoding(v version) bool {
	return !v.Coded && v.hasBlocks() && s.blocks.CodeEnabled()
}

// transitionVersion moves a version to the storage class e.class, unless it has changed since the rules were
// evaluated. It first marks the version's block references as coded, and then amends the version. If it is
// interrupted in between, the version is still due, and the next scan repeats both steps.
//
// Source: DESIGN.md, "Storage classes".
func (s *Store) transitionVersion(ctx context.Context, b *bucket.Bucket, e *expiredItem) error {
	name := e.name
	if name == "" && b.Versioning != bucket.Unversioned {
		name = NullVersion
	}
	v, f, err := s.readRowState(ctx, b.ID, e.key, name, fetchObjectArgs{})
	if err != nil {
		return err
	}
	f.Close()
	if !v.exists() || v.head() != e.head {
		return errStateChanged
	}
	coded := s.awaitsCoding(v)
	if coded {
		switch err := s.markBlocksCoded(ctx, b.ID, e.key, v); {
		case errors.Is(err, migration.ErrSyncing):
			// Replicas can lack references for as long as a migration takes, which is no failure of the lifecycle
			// job. The version stays due for the next scan.
			return errStateChanged
		case err != nil:
			return err
		}
	}
	edit := s.startVersionEdit(ctx, b.ID, e.key, name)
	edit.onlyID = v.ID
	change := func(v *version) {
		v.Class = lifecycle.ColderClass(StorageClassOf(v.Headers), e.class)
		v.Headers, v.Coded, v.Cause = WithStorageClass(v.Headers, v.Class), v.Coded || coded, CauseTransition
	}
	if name == "" {
		return s.amendUnversioned(ctx, edit, change)
	}
	return s.editVersion(ctx, edit, change)
}

// markBlocksCoded marks all block references of a version as coded, one block list segment at a time.
func (s *Store) markBlocksCoded(ctx context.Context, b bucket.BucketID, k Key, v version) error {
	lists := &Object{bucket: b, key: k, nearestLists: true}
	for _, p := range v.partList() {
		blocks := blockCount(p.Size, v.blockSize(p))
		for first := 0; first < blocks; first += segmentBlocks {
			segment, err := s.readBlockListSegment(ctx, lists, segmentID{p.Owner, first / segmentBlocks})
			if err != nil {
				return err
			}
			hashes := make([]block.Hash, min(segmentBlocks, blocks-first))
			for i := range hashes {
				var ok bool
				if hashes[i], ok = hashInSegment(segment, blockPosition{block: i}); !ok {
					return fmt.Errorf("block list of object %s is too short: %w", quoteKey(k), block.ErrCorrupt)
				}
			}
			if err := s.blocks.MarkCoded(ctx, p.Owner, hashes); err != nil {
				return err
			}
		}
	}
	return nil
}

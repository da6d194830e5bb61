package object

import (
	"context"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// commitContent locates the content rows of a version or part that is being committed. The zero value stands for rows
// that earlier requests have stored on the bucket's replicas.
type commitContent struct {
	// rows, if not empty, holds all content rows. They travel in the batch of the commit.
	rows []replica.Row
	// storedAhead holds the block lists that this request has written before its commit, by sort key.
	storedAhead map[string]replica.Row
	// ofDurableParts is set if the block lists belong to part attempts that are on a write quorum.
	ofDurableParts bool
}

// requireBlockLists returns the block lists that a replica must have before it counts toward the commit of v, or nil if
// the batch has all content. Every commit passes the result to package table (DESIGN.md, invariant 12).
func (s *Store) requireBlockLists(b bucket.BucketID, k Key, v model.Version, c commitContent) *table.StoredDependents {
	if len(c.rows) > 0 || !v.HasBlocks() {
		return nil
	}
	required := s.rows.RequiredSegments(k, v)
	required.InSyncOnly = c.ofDurableParts

	load := func(ctx context.Context, sort []byte) (replica.Row, error) {
		if row, ok := c.storedAhead[string(sort)]; ok {
			return row, nil
		}
		segment, err := s.atLevel(table.ReadAfterWrite).readContentRow(ctx, b, k, sort)
		if err != nil {
			return replica.Row{}, err
		}
		return s.rows.Contents.EncodeRow(sort, segment)
	}
	return &table.StoredDependents{RequiredDependents: required, Load: load}
}

// confirmBlockLists makes sure that a write quorum has the block lists of a version that an unacknowledged request has
// written. Readers may have spread its row with only the first segment.
func (s *Store) confirmBlockLists(ctx context.Context, b bucket.BucketID, k Key, v model.Version) error {
	dependents := s.requireBlockLists(b, k, v, commitContent{})
	if dependents == nil {
		return nil
	}
	hasOnlyFirstSegment := len(dependents.Runs) == 1 && dependents.Runs[0].Count == 1
	if hasOnlyFirstSegment {
		return nil // that segment travels with the row
	}

	// This write has no rows of its own. It succeeds once each replica of a write quorum has all of the
	// lists.
	_, err := s.writeOne(ctx, table.Write{
		Subject:    "block list of " + model.QuoteKey(k),
		PK:         model.PartitionKeyOf(b),
		Items:      []table.WriteItem{{}},
		Dependents: dependents,
	})
	return err
}

// listSegment is a segment of a block list that a request is building.
type listSegment struct {
	model.SegmentID
	hashes []byte
}

// appendHash adds a block to an owner's block list. The blocks of each owner must be added consecutively.
func (uw *uploadWriter) appendHash(owner block.Owner, h block.Hash) {
	next := model.SegmentID{Owner: owner}
	if n := len(uw.segments); n > 0 && uw.segments[n-1].Owner == owner {
		last := &uw.segments[n-1]
		if len(last.hashes) < uw.s.rows.SegmentBlocks*model.HashLen {
			last.hashes = append(last.hashes, h[:]...)
			return
		}
		next.Number = last.Number + 1
	}
	uw.segments = append(uw.segments, listSegment{next, h[:]})
}

// storeBlockLists prepares the block lists for the commit. A single short list becomes part of its batch, and anything
// more is written to a quorum now. That must not happen any earlier: a list that no row references is neither repaired
// nor migrated, and an upload can take hours.
func (uw *uploadWriter) storeBlockLists(ctx context.Context) (commitContent, error) {
	// A commit may reach only one replica, from which reads and repairs spread the row with just its first list. It
	// must therefore not carry a second one, however short (DESIGN.md, invariant 14).
	fitsCommit := len(uw.segments) == 0 ||
		(len(uw.segments) == 1 && len(uw.segments[0].hashes) < uw.s.rows.SegmentBlocks*model.HashLen)

	var rows []replica.Row
	for _, segment := range uw.segments {
		content := model.ContentRow{Hashes: segment.hashes}
		if !fitsCommit {
			content.Began = uw.began
		}
		sort := model.ContentSortKey([]byte(uw.ref.Key), segment.Owner, segment.Number)
		row, err := uw.s.rows.Contents.EncodeRow(sort, content)
		if err != nil {
			return commitContent{}, err
		}
		rows = append(rows, row)
	}
	if fitsCommit {
		return commitContent{rows: rows}, nil
	}

	c := commitContent{storedAhead: make(map[string]replica.Row, len(rows))}
	for _, row := range rows {
		c.storedAhead[string(row.Sort)] = row
	}
	err := uw.s.tables.WriteDependents(ctx, "block list of "+model.QuoteKey(Key(uw.ref.Key)),
		model.PartitionKeyOf(uw.ref.Bucket), uw.began, rows)
	return c, mapUploadRefusal(asDefiniteFailure(err))
}

// forEachBlock visits the blocks of v in the order of its content, and stops at the first error. size is the number of
// the version's bytes in the block. It reads only the block lists.
func (s *Store) forEachBlock(ctx context.Context, b bucket.BucketID, k Key, v model.Version,
	visit func(owner block.Owner, h block.Hash, size int64) error) error {
	if !v.HasBlocks() {
		return nil
	}
	lists := &Object{s: s, ctx: ctx, bucket: b, key: k, version: v}
	for _, p := range v.PartList() {
		blockSize := v.BlockSizeOf(p)
		for i := range model.BlockCount(p.Size, blockSize) {
			h, err := lists.hashResolver(model.BlockPosition{Owner: p.Owner, Block: i})(ctx)
			if err != nil {
				return err
			}
			if err := visit(p.Owner, h, min(blockSize, p.Size-int64(i)*blockSize)); err != nil {
				return err
			}
		}
	}
	return nil
}

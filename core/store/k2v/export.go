package k2v

import (
	"context"
	"errors"

	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Limits of a page of an export. The first items of exportPartitionsMax searches always fit into AnswerLimit.
const (
	exportPartitionsMax = 12
	exportItemsMax      = 1000 // of each partition key
)

// ExportPosition is the key at which a page of an export starts. The zero value is the start of the bucket.
type ExportPosition struct{ PK, SK string }

// ExportedPartition holds consecutive live items of one partition key, with their OriginalTime.
type ExportedPartition struct {
	PK    string
	Items []Item
	// Lost, if not empty, is the sort key of the following item, which no replica can read.
	Lost string
}

// Export returns one page of a bucket's live items, in order, and the start of the next page, which is zero after the
// last. A page may be empty. It covers each partition key that any replica has sent to the index; see FlushIndex.
//
// Errors: ErrInvalid, *quorum.Error. Cost: 2 round trips, or more for large items.
func (s *Store) Export(ctx context.Context, b bucket.BucketID, from ExportPosition) (page []ExportedPartition,
	next ExportPosition, err error) {
	partitions := s.Env.BatchLimit("k2v: partition keys per export page", exportPartitionsMax)
	if from.SK != "" { // this partition key is large, and will probably fill the page
		partitions = 1
	}
	searches, nextPK, err := s.planExportPage(ctx, b, from, partitions)
	if err != nil {
		return nil, next, err
	}

	// A lost item fails its whole batch, so the batch shrinks until it ends before that item.
	found, err := s.runSearches(ctx, b, searches)
	if errors.Is(err, replica.ErrLost) && len(searches) > 1 {
		searches, nextPK = searches[:1], searches[1].PK
		found, err = s.runSearches(ctx, b, searches)
	}
	if errors.Is(err, replica.ErrLost) {
		q := &searches[0]
		var lost []byte
		items := table.ListRequest{PK: itemPK(b, q.PK)}
		if lost, err = table.FindLostRow(ctx, s.Tables, s.Rows.items, items, []byte(q.Start)); err != nil {
			return nil, next, err
		}
		q.End = string(lost)
		found, err = s.runSearches(ctx, b, searches)
		if err == nil && lost != nil && !found[0].More {
			page = []ExportedPartition{{PK: q.PK, Items: found[0].Items, Lost: q.End}}
			return page, ExportPosition{q.PK, q.End + "\x00"}, nil
		}
	}

	size := 0
	for i, result := range found {
		pk := searches[i].PK
		if size > AnswerMax {
			return page, ExportPosition{PK: pk}, nil
		}
		page = append(page, ExportedPartition{PK: pk, Items: result.Items})
		if result.More {
			return page, ExportPosition{pk, result.Next}, nil
		}
		for _, item := range result.Items {
			size += len(pk) + len(item.SortKey)
			for _, v := range item.Values {
				size += len(v.Bytes)
			}
		}
	}
	return page, ExportPosition{PK: nextPK}, err
}

// planExportPage returns searches for up to n partition keys, and the partition key that follows them, if any. It
// ignores the counts in the index, because the most current replica may still lack an acknowledged item.
func (s *Store) planExportPage(ctx context.Context, b bucket.BucketID, from ExportPosition, n int) (searches []Search,
	nextPK string, err error) {
	items := s.Env.BatchLimit("k2v: items per export page", exportItemsMax)
	_, err = s.walkIndex(ctx, b, KeyRange{Start: from.PK, Limit: n}, false, nil,
		func(sort []byte, _ indexRow) (bool, error) {
			q := Search{PK: string(sort), KeyRange: KeyRange{Limit: items}, OriginalTimes: true}
			if q.PK == from.PK {
				q.Start = from.SK
			}
			if len(searches) == n {
				nextPK = q.PK
			} else if q.PK != "" { // see ListPartitionVersions
				searches = append(searches, q)
			}
			return nextPK == "", nil
		})
	return searches, nextPK, err
}

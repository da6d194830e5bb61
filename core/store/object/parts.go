package object

import (
	"context"
	"fmt"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// partsPerFetch is the number of part numbers that one fetch covers. The response fits in a message even with
// the longest key and the maximum number of attempts per part.
const partsPerFetch = 200

// partAttempt is one upload of a part. A part that is uploaded again has several attempts, each with its own
// block owner.
type partAttempt struct {
	PartInfo
	owner         block.Owner
	stamp         hlc.Stamp
	blockSize     int64
	encryptedSums []byte
}

func newPartAttempt(sort []byte, row partRow) partAttempt {
	n, owner := parsePartSortKey(sort)
	return partAttempt{PartInfo: row.partInfo(n), owner: owner, stamp: row.Stamp, blockSize: row.BlockSize,
		encryptedSums: row.EncryptedSums}
}

// fetchPartsArgs are the arguments of fetchParts.
type fetchPartsArgs struct {
	Sort  []byte `cbor:"1,keyasint"` // sort key of the upload row
	First int    `cbor:"2,keyasint"`
	Last  int    `cbor:"3,keyasint"`
}

// fetchPartsArgsFrom encodes the arguments that fetch partsPerFetch part numbers, starting at first.
func fetchPartsArgsFrom(k Key, id UploadID, first int) ([]byte, error) {
	return codec.Marshal(fetchPartsArgs{Sort: uploadSortKey(k, id), First: first,
		Last: min(first+partsPerFetch-1, PartMax)})
}

// fetchParts runs at a replica. It returns an upload's row and the attempt rows for a range of part numbers.
func (s *Store) fetchParts(r *replica.Reader, raw []byte) ([]replica.Row, error) {
	var args fetchPartsArgs
	if err := codec.Unmarshal(raw, &args); err != nil {
		return nil, err
	}
	k, id, ok := parseUploadSortKey(args.Sort)
	if !ok {
		return nil, fmt.Errorf("upload sort key %x: %w", args.Sort, replica.ErrMalformedRow)
	}
	rows, err := appendRow(nil, s.rows.uploads, r, args.Sort)
	if err != nil {
		return nil, err
	}
	start, end := partsRange(k, id, args.First, args.Last)
	maxRows := len(rows) + partsPerFetch*partAttemptsMax
	err = s.rows.uploads.ScanRows(r, start, end, func(row replica.Row) bool {
		rows = append(rows, row)
		return len(rows) <= maxRows
	})
	if len(rows) > maxRows {
		return nil, fmt.Errorf("upload %v has more than %d attempts for parts %d to %d: abort the upload", id,
			partsPerFetch*partAttemptsMax, args.First, args.Last)
	}
	return rows, err
}

// readListedParts reads an upload's row and the attempts for the parts in refs, ordered by part number.
func (s *Store) readListedParts(ctx context.Context, b bucket.BucketID, k Key, id UploadID,
	refs []PartRef) (up uploadRow, all []partAttempt, err error) {
	var firsts []int
	for _, ref := range refs {
		if len(firsts) == 0 || ref.Number >= firsts[len(firsts)-1]+partsPerFetch {
			firsts = append(firsts, ref.Number)
		}
	}
	ups, found := make([]uploadRow, len(firsts)), make([][]partAttempt, len(firsts))
	tasks := s.newBoundedTasks(ctx)
	defer tasks.cancelAndWait()
	for i, first := range firsts {
		if err := tasks.acquireSlot(ctx); err != nil {
			return up, nil, err
		}
		tasks.spawn("fetch parts", func(ctx context.Context) (err error) {
			defer tasks.slots.Release(1)
			ups[i], found[i], err = s.fetchAttempts(ctx, b, k, id, first)
			return err
		})
	}
	if err := tasks.wait(); err != nil {
		return up, nil, err
	}
	for i := range firsts {
		up, all = up.Join(ups[i]), append(all, found[i]...)
	}
	return up, all, nil
}

// fetchAttempts reads, at a quorum, an upload's row and the attempts for partsPerFetch part numbers starting
// at first.
func (s *Store) fetchAttempts(ctx context.Context, b bucket.BucketID, k Key, id UploadID, first int) (up uploadRow,
	all []partAttempt, err error) {
	args, err := fetchPartsArgsFrom(k, id, first)
	if err != nil {
		return up, nil, err
	}
	up, f, err := s.readUpload(ctx, b, k, id, fetchParts, args)
	if err != nil {
		return up, nil, err
	}
	defer f.Close()
	all, err = s.decodeAttempts(f)
	return up, all, err
}

// decodeAttempts returns the part attempts in the result of fetchParts, ordered by part number.
func (s *Store) decodeAttempts(f *table.FetchResult) (all []partAttempt, err error) {
	sorts, rows, err := table.DecodeRows(f, s.rows.uploads)
	for i, row := range rows {
		if row.Part != nil {
			all = append(all, newPartAttempt(sorts[i], *row.Part))
		}
	}
	return all, err
}

// ListParts returns, in order, up to max parts with numbers greater than after, and reports whether more
// follow.
//
// Errors: ErrNoSuchUpload, *quorum.Error.
// Cost: 1 round trip for up to 1,000 part attempts.
func (s *Store) ListParts(ctx context.Context, b bucket.BucketID, k Key, id UploadID, after,
	max int) (parts []PartInfo, truncated bool, info UploadInfo, err error) {
	var up uploadRow
	tasks := s.newBoundedTasks(ctx)
	defer tasks.cancelAndWait()
	tasks.spawn("find upload", func(ctx context.Context) (err error) {
		up, err = s.readOpenUpload(ctx, b, k, id)
		return err
	})
	parts, truncated, err = s.scanParts(ctx, b, k, id, after, max)
	if failed := tasks.wait(); failed != nil {
		err = failed
	}
	if err != nil {
		return nil, false, info, err
	}
	return parts, truncated, id.uploadInfo(k, up), nil
}

// scanParts pages through an upload's attempts and returns the newest attempt for each part number.
func (s *Store) scanParts(ctx context.Context, b bucket.BucketID, k Key, id UploadID, after,
	max int) (parts []PartInfo, truncated bool, err error) {
	start, end := partsRange(k, id, min(after, PartMax), PartMax)
	q := table.ListRequest{Subject: "parts of " + quoteKey(k), PK: pkOf(b), Prefix: uploadPrefix(k, id),
		From: table.AfterPrefix(start), End: end}
	var newest hlc.Stamp // timestamp of the last element of parts
	for more := true; more; {
		page, err := table.ScanRows(ctx, s.tables, s.rows.uploads, q, s.options)
		if err != nil {
			return nil, false, err
		}
		for _, item := range page.Items {
			if item.Value.Part == nil {
				continue
			}
			a, n := newPartAttempt(item.Sort, *item.Value.Part), len(parts)
			switch {
			case n > 0 && parts[n-1].Number == a.Number && a.stamp >= newest:
				parts[n-1], newest = a.PartInfo, a.stamp
			case n > 0 && parts[n-1].Number == a.Number:
			case n >= max:
				return parts, true, nil
			default:
				parts, newest = append(parts, a.PartInfo), a.stamp
			}
		}
		q.From, more = page.Next, page.More
	}
	return parts, false, nil
}

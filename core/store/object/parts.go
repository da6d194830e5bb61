package object

import (
	"context"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// partAttempt is one upload of a part. A part that is uploaded again has several attempts, each with its own
// block owner.
type partAttempt struct {
	PartInfo
	owner         block.Owner
	stamp         hlc.Stamp
	blockSize     int64
	encryptedSums []byte
	copied        bool
	// underreplicated is set if a quorum read has not found the attempt on a write quorum.
	underreplicated bool
}

func newPartAttempt(sort []byte, row model.PartRow) partAttempt {
	n, owner := model.ParsePartSortKey(sort)
	return partAttempt{
		PartInfo:      row.PartInfo(n),
		owner:         owner,
		stamp:         row.Stamp,
		blockSize:     row.BlockSize,
		encryptedSums: row.EncryptedSums,
		copied:        row.Copied,
	}
}

// partsPerFetch returns the number of part numbers that one fetch covers.
func (u Uploads) partsPerFetch() int {
	return u.s.env.BatchLimit("object: parts per fetch", model.PartsPerFetch)
}

// readParts is readUpload with the attempts at the parts from first to last.
func (u Uploads) readParts(ctx context.Context, b bucket.BucketID, k Key, id UploadID,
	first, last int) (model.UploadRow, *table.FetchResult, error) {
	args, err := codec.Marshal(model.FetchPartsArgs{Sort: model.UploadSortKey(k, id), First: first, Last: last})
	if err != nil {
		return model.UploadRow{}, nil, err
	}
	return u.readUpload(ctx, b, k, id, model.QueryParts, args)
}

// readListedParts reads an upload's row and the attempts for the parts in refs, ordered by part number.
func (u Uploads) readListedParts(ctx context.Context, b bucket.BucketID, k Key, id UploadID,
	refs []PartRef) (up model.UploadRow, all []partAttempt, err error) {
	var firsts []int
	for _, ref := range refs {
		if len(firsts) == 0 || ref.Number >= firsts[len(firsts)-1]+u.partsPerFetch() {
			firsts = append(firsts, ref.Number)
		}
	}

	ups, found := make([]model.UploadRow, len(firsts)), make([][]partAttempt, len(firsts))
	tasks := u.s.newBoundedTasks(ctx, inFlightMax)
	defer tasks.cancelAndWait()
	for i, first := range firsts {
		if err := tasks.acquireSlot(ctx); err != nil {
			return up, nil, err
		}
		tasks.spawn("fetch parts", func(ctx context.Context) (err error) {
			defer tasks.slots.Release(1)
			ups[i], found[i], err = u.fetchAttempts(ctx, b, k, id, first)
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
func (u Uploads) fetchAttempts(ctx context.Context, b bucket.BucketID, k Key, id UploadID,
	first int) (up model.UploadRow,
	all []partAttempt, err error) {
	up, f, err := u.readParts(ctx, b, k, id, first, min(first+u.partsPerFetch()-1, PartMax))
	if err != nil {
		return up, nil, err
	}
	defer f.Close()
	var underreplicated map[string]bool
	if up.IsOpen() {
		underreplicated = f.FindUnderreplicated(ctx, replica.Upload, isPartSortKey)
	}
	all, err = u.decodeAttempts(f)
	for i, a := range all {
		all[i].underreplicated = underreplicated[string(model.PartSortKey(k, id, a.Number, a.owner))]
	}
	return up, all, err
}

// isPartSortKey reports whether a row of the upload table is a part attempt.
func isPartSortKey(sort []byte) bool {
	_, _, isUpload := model.ParseUploadSortKey(sort)
	return !isUpload
}

// replicateBlockLists writes the block lists of the underreplicated attempts that version v uses to a write quorum. An
// attempt that was never acknowledged may be on a single replica, and a client can still find it with ListParts. Its
// blocks and its full segments were durable before any replica stored it, which leaves only the last segment.
//
// Cost: up to 2 round trips for every inFlightMax such attempts.
func (u Uploads) replicateBlockLists(ctx context.Context, b bucket.BucketID, k Key, v model.Version,
	attempts []partAttempt) error {
	attempts = slices.DeleteFunc(slices.Clone(attempts), func(a partAttempt) bool {
		used := func(p model.Part) bool { return p.Owner == a.owner }
		return !a.underreplicated || !slices.ContainsFunc(v.Parts, used) ||
			model.BlockCount(a.Size, a.blockSize)%u.s.rows.SegmentBlocks == 0
	})
	if len(attempts) == 0 {
		return nil
	}
	began, err := u.s.clock.Now(ctx)
	if err != nil {
		return err
	}

	err = rt.Each(ctx, u.s.env, "save block list", inFlightMax, len(attempts), func(ctx context.Context, i int) error {
		a := attempts[i]
		last := model.SegmentID{Owner: a.owner, Number: model.BlockCount(a.Size, a.blockSize) / u.s.rows.SegmentBlocks}
		row, err := u.s.readContentRow(ctx, b, k, model.ContentSortKey([]byte(k), last.Owner, last.Number))
		if err != nil {
			return err
		}
		ref := block.Ref{Owner: a.owner, Bucket: b, Key: string(k)}
		return u.s.saveSegment(ctx, ref, last.Number, model.ContentRow{Hashes: row.Hashes, Began: began})
	})
	return asDefiniteFailure(err)
}

// decodeAttempts returns the part attempts in the result of FetchParts, ordered by part number.
func (u Uploads) decodeAttempts(f *table.FetchResult) (all []partAttempt, err error) {
	sorts, rows, err := table.DecodeRows(f, u.s.rows.Uploads)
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
func (u Uploads) ListParts(ctx context.Context, b bucket.BucketID, k Key, id UploadID, after,
	max int) (parts []PartInfo, truncated bool, info UploadInfo, err error) {
	var up model.UploadRow
	tasks := u.s.newBoundedTasks(ctx, inFlightMax)
	defer tasks.cancelAndWait()
	tasks.spawn("find upload", func(ctx context.Context) (err error) {
		up, err = u.readOpenUpload(ctx, b, k, id)
		return err
	})
	parts, truncated, err = u.scanParts(ctx, b, k, id, after, max)
	if failed := tasks.wait(); failed != nil {
		err = failed
	}
	if err != nil {
		return nil, false, info, err
	}
	return parts, truncated, uploadInfoOf(id, k, up), nil
}

// LastPartTime returns the time at which the latest part of an upload was stored, or the zero time if it has none.
//
// Errors: *quorum.Error.
// Cost: 1 round trip for every 1,000 part attempts.
func (u Uploads) LastPartTime(ctx context.Context, b bucket.BucketID, k Key, id UploadID) (last time.Time, err error) {
	parts, _, err := u.scanParts(ctx, b, k, id, 0, PartMax)
	for _, p := range parts {
		if p.Modified.After(last) {
			last = p.Modified
		}
	}
	return last, err
}

// scanParts pages through an upload's attempts and returns the newest attempt for each part number.
func (u Uploads) scanParts(ctx context.Context, b bucket.BucketID, k Key, id UploadID, after,
	max int) (parts []PartInfo, truncated bool, err error) {
	start, end := model.PartsRange(k, id, min(after, PartMax), PartMax)
	q := table.ListRequest{
		Subject: "parts of " + model.QuoteKey(k),
		PK:      model.PartitionKeyOf(b),
		Prefix:  model.UploadPrefix(k, id),
		From:    table.AfterPrefix(start),
		End:     end,
	}
	var newest hlc.Stamp // timestamp of the last element of parts
	for more := true; more; {
		page, err := table.ScanRows(ctx, u.s.tables, u.s.rows.Uploads, q, u.s.options)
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

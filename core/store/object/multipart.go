package object

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

const (
	fetchUpload = "upload"
	fetchParts  = "upload and parts"
)

// fetchUpload returns an upload's row; its argument is the sort key.
func (s *Store) fetchUpload(r *replica.Reader, sort []byte) ([]replica.Row, error) {
	return appendRow(nil, s.rows.uploads, r, sort)
}

// CreateUpload starts a multipart upload, in 1 round. algo and typ are its checksum algorithm and type, or
// empty. key, if not nil, is the SSE-C key of all parts. asked is the lock of the resulting object; if it has
// no retention mode, Complete applies the bucket's default retention.
//
// Errors: ErrBadKey, *quorum.Error.
func (s *Store) CreateUpload(ctx context.Context, b bucket.BucketID, k Key, headers []Header, algo,
	typ string, key *ssec.Key, asked Lock) (UploadID, error) {
	if err := CheckKey(k); err != nil {
		return UploadID{}, err
	}
	id := UploadID(s.env.Secret(len(UploadID{})))
	stamp, err := s.clock.Now(ctx)
	if err != nil {
		return id, err
	}
	sums, err := encryptSums(key, uploadSubject(b, k, id), nil)
	if err != nil {
		return id, err
	}
	lock, err := s.lockOf(Lock{}, asked)
	if err != nil {
		return id, err
	}
	row, err := s.rows.uploads.Row(uploadSort(k, id), uploadRow{Created: stamp, Headers: headers, Algo: algo,
		Type: typ, EncryptedSums: sums, Lock: lock})
	if err != nil {
		return id, err
	}
	return id, s.save(ctx, b, "upload of "+quote(k), row)
}

// upload reads an upload's row at a quorum, and what else fetch with its arguments names.
func (s *Store) upload(ctx context.Context, b bucket.BucketID, k Key, id UploadID, fetch string,
	args []byte) (uploadRow, *table.Fetched, error) {
	sort := uploadSort(k, id)
	f, err := s.tables.Fetch(ctx, fetch, pkOf(b), args, "upload of "+quote(k))
	if err != nil {
		return uploadRow{}, nil, err
	}
	row, ok, err := table.Joined(f, s.rows.uploads, sort)
	if err == nil && (!ok || row.State == uploadAborted) {
		err = fmt.Errorf("upload %v of %s: %w", id, quote(k), ErrNoSuchUpload)
	}
	if err != nil {
		f.Close()
		return uploadRow{}, nil, err
	}
	return row, f, nil
}

// openUpload is upload for one that must not be completed.
func (s *Store) openUpload(ctx context.Context, b bucket.BucketID, k Key, id UploadID) (uploadRow, error) {
	row, f, err := s.upload(ctx, b, k, id, fetchUpload, uploadSort(k, id))
	if err != nil {
		return row, err
	}
	f.Close()
	if row.State != uploadOpen {
		return row, fmt.Errorf("upload %v of %s: %w: it was completed", id, quote(k), ErrNoSuchUpload)
	}
	return row, nil
}

func (id UploadID) info(k Key, row uploadRow) UploadInfo {
	return UploadInfo{Key: k, ID: id, Initiated: row.Created.Time(), Algo: row.Algo, Type: row.Type,
		Class: ClassOf(row.Headers), Encrypted: row.EncryptedSums != nil, Lock: row.Lock}
}

// PutPart stores part n, in place of an earlier part n. That the upload exists is found out while the body is
// read.
//
// Rounds after the last byte: 2, or less, as those of Put.
// Errors: ErrNoSuchUpload, ErrInvalidPart, ErrTooLarge, those of a key that is not the upload's, what body
// returned, *quorum.Error.
func (s *Store) PutPart(ctx context.Context, b bucket.BucketID, k Key, id UploadID, n int, size int64,
	body Body) (PartInfo, error) {
	if n < 1 || n > PartMax {
		return PartInfo{}, fmt.Errorf("part number %d: %w: want 1 to %d", n, ErrInvalidPart, PartMax)
	}
	if size > PutMax {
		return PartInfo{}, fmt.Errorf("part of %d bytes: %w: at most %d", size, ErrTooLarge, int64(PutMax))
	}
	owner := block.Owner(s.newID())
	ref := block.Ref{Owner: owner, Key: string(k), Upload: id, Part: n}
	key := body.SSEC()
	if key != nil && size < 0 {
		return PartInfo{}, fmt.Errorf("encrypted part %d: %w: its size must be known", n, ErrInvalidPart)
	}
	g, err := s.newUploadWriter(ctx, b, ref, key)
	if err != nil {
		return PartInfo{}, err
	}
	g.sized = size
	defer g.abandon()
	var up uploadRow
	g.startWrite("find upload", func(ctx context.Context, _ func(block.Pending)) (err error) {
		if up, err = s.openUpload(ctx, b, k, id); err == nil {
			err = up.unlock(b, k, id, key)
		}
		return err
	})
	if err := g.read(ctx, body, nil, false); err != nil {
		return PartInfo{}, err
	}
	sums, err := body.Sums()
	if err != nil {
		return PartInfo{}, err
	}
	var info PartInfo
	err = g.finish(ctx, size, func(with []replica.Row, ahead *table.Speculative) (err error) {
		p := partRow{Size: g.size, ETag: newETag(sums.ETag), Checksums: sums.OfPart(up.Algo, up.Type),
			BlockSize: g.room}
		if p.EncryptedSums, err = encryptSums(key, subject{g.ref, size}, p.Checksums); err != nil {
			return err
		}
		info, err = s.savePart(ctx, g.ref, up, p, with, table.Write{Began: g.began, Speculative: ahead})
		return err
	})
	return info, err
}

// OfPart returns the checksums of a part of an upload that was created with an algorithm and a type. A
// checksum of the full object needs one of each part, whether the client sent it or not. Without
// an algorithm it is S3's default one.
func (s Sums) OfPart(algo, typ string) []Checksum {
	if algo == "" {
		algo, typ = "CRC64NVME", "FULL_OBJECT"
	}
	i := slices.IndexFunc(s.Spare, func(c Checksum) bool { return c.Algo == algo })
	if i < 0 || typ != "FULL_OBJECT" {
		return s.Checksums
	}
	return append(slices.Clip(s.Checksums), s.Spare[i])
}

// savePart makes an attempt at a part count: its row, and the upload's own for replicas that missed it, in
// one batch.
func (s *Store) savePart(ctx context.Context, ref block.Ref, up uploadRow, p partRow, with []replica.Row,
	w table.Write) (PartInfo, error) {
	k, id, n := Key(ref.Key), UploadID(ref.Upload), ref.Part
	var err error
	if p.Stamp, err = s.clock.Now(ctx); err != nil {
		return PartInfo{}, err
	}
	upRow, err := s.rows.uploads.Row(uploadSort(k, id), up)
	if err != nil {
		return PartInfo{}, err
	}
	kept := p
	if kept.EncryptedSums != nil {
		kept.Checksums = nil
	}
	row, err := s.rows.uploads.Row(partSort(k, id, n, ref.Owner), uploadRow{Part: &kept})
	if err != nil {
		return PartInfo{}, err
	}
	w.Subject, w.PK = fmt.Sprintf("part %d of %s", n, quote(k)), pkOf(ref.Bucket)
	w.Items = []table.Item{{With: append([]replica.Row{upRow, row}, with...)}}
	_, err = s.tables.WriteOne(ctx, w)
	return p.info(n), refusal(err)
}

// refusal turns a replica's refusal into the error that a client knows.
func refusal(err error) error {
	var r *replica.Refusal
	if !errors.As(err, &r) || errors.Is(err, bucket.ErrClosed) {
		return err
	}
	if _, changing := bucket.PlannedAs(err); changing {
		return doubted("object", err)
	}
	switch r.Code {
	case refusedAttempts:
		return fmt.Errorf("%w: %w", ErrInvalidPart, r)
	case replica.RefusedLate:
		return fmt.Errorf("%w: %w", ErrTooSlow, r)
	}
	return fmt.Errorf("%w: %w", ErrNoSuchUpload, r)
}

func (p partRow) info(n int) PartInfo {
	return PartInfo{Number: n, Size: p.Size, ETag: p.ETag.String(), Modified: p.Stamp.Time(),
		Checksums: p.Checksums}
}

// abortsMax is how many uploads AbortUploads gives up at once.
const abortsMax = 100

// AbortUploads gives up all uploads in progress in a bucket that takes no writes, since it is being deleted:
// 2 rounds for every abortsMax of them, 1 if there are none. Their space is freed as that of aborted ones.
//
// Errors: *quorum.Error, after which some may have been given up.
func (s *Store) AbortUploads(ctx context.Context, b bucket.BucketID) error {
	q := table.ListRequest{Subject: "uploads", PK: pkOf(b), Max: abortsMax}
	for more := true; more; {
		page, err := table.ListRows(ctx, s.tables, s.rows.uploads, q)
		if err != nil {
			return err
		}
		ended, err := s.clock.Now(ctx)
		if err != nil {
			return err
		}
		rows := make([]replica.Row, len(page.Items))
		for i, item := range page.Items {
			up := item.Value
			up.State, up.Ended = uploadAborted, ended
			if rows[i], err = s.rows.uploads.Row(item.Sort, up); err != nil {
				return err
			}
		}
		if err := s.endUploads(ctx, b, rows); err != nil {
			return err
		}
		q.From, more = page.Next, page.More
	}
	return nil
}

// endUploads writes the rows of aborted uploads, which replicas may not refuse although the bucket takes no
// writes.
func (s *Store) endUploads(ctx context.Context, b bucket.BucketID, rows []replica.Row) error {
	if len(rows) == 0 {
		return nil
	}
	_, err := s.tables.WriteOne(ctx, table.Write{Subject: "end of uploads", PK: pkOf(b),
		Origin: replica.ReadRepair, Items: []table.Item{{With: rows}}})
	return err
}

// Abort gives an upload up: 3 rounds. The space of what was uploaded is freed later. A completion that was
// under way at the same time, and whose outcome its caller was not told, may win.
//
// Errors: ErrNoSuchUpload, also for a completed one, *quorum.Error.
func (s *Store) Abort(ctx context.Context, b bucket.BucketID, k Key, id UploadID) error {
	up, err := s.openUpload(ctx, b, k, id)
	if err != nil {
		return err
	}
	if up.Ended, err = s.clock.Now(ctx); err != nil {
		return err
	}
	start, end := partsRange(k, id, 0, PartMax)
	parts, err := s.tables.Usage(ctx, pkOf(b), "parts of "+quote(k),
		table.Span{Table: replica.Upload, Start: start, End: end})
	if err != nil {
		return err
	}
	up.State, up.Size, up.PartsCharge = uploadAborted, parts[0].Bytes, parts[0].Metadata
	row, err := s.rows.uploads.Row(uploadSort(k, id), up)
	if err != nil {
		return err
	}
	return refusal(s.save(ctx, b, "upload of "+quote(k), row))
}

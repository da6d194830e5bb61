package object

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// A multipart upload has one row with its parameters and its state: open, completed or aborted. Each request
// that uploads a part is an attempt, with its own row and its own blocks. Of several attempts with one part
// number, the one with the highest timestamp counts. Garbage collection frees the unused attempts after the
// upload has ended.

// Uploads provides the multipart uploads of a Store. An upload begins with CreateUpload, receives its parts from
// PutPart and CopyPart, and ends with CompleteUpload or AbortUpload. All of its state is in replicated rows, so each
// call may go to another node. It is safe for concurrent use.
type Uploads struct{ s *Store }

// Uploads returns the multipart uploads of s, at the same consistency level.
func (s *Store) Uploads() Uploads { return Uploads{s} }

// CreateUpload starts a multipart upload, in 1 round. algo and typ are its checksum algorithm and type, or
// empty. key, if not nil, is the SSE-C key of all parts.
//
// Errors: ErrBadKey, *quorum.Error.
func (u Uploads) CreateUpload(ctx context.Context, b bucket.BucketID, k Key, headers []Header, algo,
	typ string, key *ssec.Key, opts UploadOptions) (UploadID, error) {
	if err := cmp.Or(CheckKey(k), u.s.space.CheckRowFits(model.PartitionKeyOf(b))); err != nil {
		return UploadID{}, err
	}
	id := UploadID(u.s.env.Secret(len(UploadID{}))).WithCoding(u.s.shouldCode(headers))
	stamp, err := u.s.clock.Now(ctx)
	if err != nil {
		return id, err
	}

	binary.BigEndian.PutUint64(id[:], uint64(stamp))
	sums, err := model.EncryptChecksums(key, model.UploadScope(b, k, id), nil)
	if err != nil {
		return id, err
	}

	lock, err := u.s.retention.buildVersionLock(LockState{}, opts.Lock)
	if err != nil {
		return id, err
	}

	up := model.UploadRow{
		Created:       stamp,
		Headers:       headers,
		EncryptedSums: sums,
		Lock:          lock,
		Modified:      opts.Modified,
		Request:       opts.Request,
	}
	if up.Algo, up.Type, err = model.ParseChecksumNames(algo, typ); err != nil {
		return id, err
	}

	row, err := u.s.rows.Uploads.EncodeRow(model.UploadSortKey(k, id), up)
	if err != nil {
		return id, err
	}
	return id, u.s.saveRows(ctx, b, "upload of "+model.QuoteKey(k), row)
}

// readUpload runs the named fetch at a quorum and returns the upload's row together with the fetch result,
// which the caller must close. It returns ErrNoSuchUpload for a missing or aborted upload.
func (u Uploads) readUpload(ctx context.Context, b bucket.BucketID, k Key, id UploadID, fetch string,
	args []byte) (model.UploadRow, *table.FetchResult, error) {
	sort := model.UploadSortKey(k, id)
	f, err := u.s.tables.Fetch(ctx, fetch, model.PartitionKeyOf(b), args, "upload of "+model.QuoteKey(k),
		u.s.withoutWriteBacks().options)
	if err != nil {
		return model.UploadRow{}, nil, err
	}
	row, ok, err := table.DecodeRow(f, u.s.rows.Uploads, sort)
	if err == nil && (!ok || row.State == model.UploadAborted) {
		err = fmt.Errorf("upload %v of %s: %w", id, model.QuoteKey(k), ErrNoSuchUpload)
	}
	if err != nil {
		f.Close()
		return model.UploadRow{}, nil, err
	}
	return row, f, nil
}

// readOpenUpload reads an upload's row at a quorum, and returns ErrNoSuchUpload unless the upload is still in
// progress.
func (u Uploads) readOpenUpload(ctx context.Context, b bucket.BucketID, k Key, id UploadID) (model.UploadRow, error) {
	row, f, err := u.readUpload(ctx, b, k, id, model.QueryUpload, model.UploadSortKey(k, id))
	if err != nil {
		return row, err
	}
	f.Close()
	return row, checkUploadIsOpen(k, id, row)
}

// checkUploadIsOpen returns ErrNoSuchUpload if the upload that readUpload has returned was completed.
func checkUploadIsOpen(k Key, id UploadID, row model.UploadRow) error {
	if row.State != model.UploadOpen {
		return fmt.Errorf("upload %v of %s: %w: it was completed", id, model.QuoteKey(k), ErrNoSuchUpload)
	}
	return nil
}

func uploadInfoOf(id UploadID, k Key, row model.UploadRow) UploadInfo {
	return UploadInfo{
		Key:       k,
		ID:        id,
		Initiated: row.Created.Time(),
		Algo:      row.Algo.String(),
		Type:      row.Type.String(),
		Class:     StorageClassOf(row.Headers),
		Encrypted: row.EncryptedSums != nil,
		Lock:      row.Lock,
		Request:   row.Request,
	}
}

// HeadUpload returns the parameters with which an upload was created. They never change, so it prefers the
// nearest replica, and may also succeed for an upload that has ended.
//
// Errors: ErrNoSuchUpload, *quorum.Error.
// Cost: no quorum read if the nearest replica has the upload, otherwise 1 round trip.
func (u Uploads) HeadUpload(ctx context.Context, b bucket.BucketID, k Key, id UploadID) (UploadInfo, error) {
	nearest := u.s.atLevel(table.Eventual).Uploads()
	row, f, err := nearest.readUpload(ctx, b, k, id, model.QueryUpload, model.UploadSortKey(k, id))
	if err != nil {
		if row, f, err = u.readUpload(ctx, b, k, id, model.QueryUpload, model.UploadSortKey(k, id)); err != nil {
			return UploadInfo{}, err
		}
	}
	f.Close()
	return uploadInfoOf(id, k, row), nil
}

// PutPart stores part n of a multipart upload, replacing any earlier part n. The existence of the upload is
// checked while the body is being read.
//
// Errors: ErrNoSuchUpload, ErrInvalidPart, ErrTooLarge; ErrEncrypted, ErrNotEncrypted or ErrUploadKey for a
// wrong SSE-C key; any error from body; *quorum.Error.
// Cost: about 1 round trip after the last byte with a speculative commit, else 2.
func (u Uploads) PutPart(ctx context.Context, b bucket.BucketID, k Key, id UploadID, n int, size int64,
	body Body, opts PartOptions) (PartInfo, error) {
	if n < 1 || n > PartMax {
		return PartInfo{}, fmt.Errorf("part number %d: %w: want 1 to %d", n, ErrInvalidPart, PartMax)
	}
	if size > PutMax {
		return PartInfo{}, fmt.Errorf("part of %d bytes: %w: at most %d", size, ErrTooLarge, int64(PutMax))
	}

	// Each attempt owns its blocks, so discarding one upload of a part number cannot free those of another.
	owner := block.Owner(model.NewID(u.s.env))
	ref := block.Ref{Owner: owner, Key: string(k), Upload: id, Part: n, Coded: id.IsCoded()}
	key := body.SSEC()
	if key != nil && size < 0 {
		return PartInfo{}, fmt.Errorf("encrypted part %d: %w: its size must be known", n, ErrInvalidPart)
	}
	if err := u.s.space.CheckUploadFits(ctx, max(size, 1), ref.Coded); err != nil {
		return PartInfo{}, err
	}
	w, err := u.s.newUploadWriter(ctx, b, ref, key, size, opts.Deduplicate)
	if err != nil {
		return PartInfo{}, err
	}
	w.scopeSize, w.source = size, opts.source
	defer w.cancelUnlessCommitted()

	// Look up the upload while the body is stored, which hides that round trip.
	lookup := u.s.newBoundedTasks(ctx, inFlightMax)
	defer lookup.cancelAndWait()
	found := u.findUploadOfPart(lookup, w)
	if err := w.storeBody(ctx, body, nil, false); err != nil {
		return PartInfo{}, err
	}
	sums, err := body.Sums()
	if err != nil {
		return PartInfo{}, err
	}
	return u.commitPart(ctx, w, size, sums, opts, found)
}

// partTarget is the result of the quorum read that accompanies a new attempt to upload a part.
type partTarget struct {
	upload model.UploadRow
	// replaced is the highest timestamp among the other attempts of the part, or 0 if there are none.
	replaced hlc.Stamp
}

// commitPart stores the row of the attempt whose body w has received. found is the quorum read of the upload
// and of the part's other attempts, which may still be in progress. A nil error means that the part may be
// acknowledged.
func (u Uploads) commitPart(ctx context.Context, w *uploadWriter, size int64, sums BodyDigests, opts PartOptions,
	found *rt.Future[partTarget]) (PartInfo, error) {
	// The upload's parameters determine which checksums are stored. Taking them from the nearest replica lets
	// the write below overlap with the quorum read.
	up, err := u.uploadForPart(ctx, w.ref, w.key, found)
	if err != nil {
		return PartInfo{}, err
	}

	// commitUpload waits for the blocks, and may call the function twice. The row and its block lists are
	// kept, in case they must be written again below.
	var p model.PartRow
	var lists commitContent
	err = w.commitUpload(ctx, size, func(with commitContent, ahead *table.SpeculativeCommit) (err error) {
		lists = with
		p = model.PartRow{
			Size:      w.size,
			ETag:      model.NewETag(sums.ETag),
			Copied:    opts.copied,
			Checksums: sums.PartChecksums(up.Algo.String(), up.Type.String()),
			BlockSize: w.blockCapacity,
		}
		if p.EncryptedSums, err = model.EncryptChecksums(w.key, model.CipherScope{Ref: w.ref, Size: size},
			p.Checksums); err != nil {
			return err
		}
		if p.Stamp, err = u.s.clock.Now(ctx); err != nil {
			return err
		}
		return u.savePart(ctx, w.ref, up, p, with, table.Write{Began: w.began, Speculative: ahead})
	})
	if err != nil {
		return PartInfo{}, err
	}

	// The successful write does not prove that the upload is open, because a replica that lacks the upload's
	// row, for example after losing its store, accepts any part. Only the quorum read does.
	target, err := found.Get(ctx)

	// An earlier attempt may come from a clock that is ahead of this one, and would then outrank the part
	// that is about to be acknowledged. In that case the row is written again with a higher timestamp.
	if err == nil && target.replaced >= p.Stamp {
		if p.Stamp, err = u.s.clock.NowAfter(ctx, target.replaced); err == nil {
			err = u.savePart(ctx, w.ref, up, p, lists, table.Write{Began: w.began})
		}
	}

	// The attempt is stored by now and may be listed, so a failure has an unknown outcome, unless the upload
	// is gone.
	if err != nil && !errors.Is(err, ErrNoSuchUpload) {
		err = quorum.WrapPartialFailure(fmt.Sprintf("part %d of %s", w.ref.Part, model.QuoteKey(Key(w.ref.Key))), err)
	}
	return p.PartInfo(w.ref.Part), err
}

// findUploadOfPart starts readPartTarget for w's part. A failure stops w.
func (u Uploads) findUploadOfPart(tasks boundedTasks, w *uploadWriter) *rt.Future[partTarget] {
	found, ref := rt.NewFuture[partTarget](u.s.env), w.ref
	tasks.spawn("find upload", func(ctx context.Context) error {
		defer found.Set(partTarget{}, errFetchAborted) // takes effect only after a panic
		target, err := u.readPartTarget(ctx, ref, w.key)
		found.Set(target, err)
		if err != nil {
			w.failed.Set(struct{}{}, err)
		}
		return nil
	})
	return found
}

// readPartTarget reads the upload that a part belongs to and the part's other attempts at a quorum. It checks that the
// upload is in progress, and that key is its SSE-C key.
func (u Uploads) readPartTarget(ctx context.Context, ref block.Ref, key *ssec.Key) (target partTarget, err error) {
	b := bucket.BucketID(ref.Bucket)
	k := Key(ref.Key)
	id := UploadID(ref.Upload)
	up, f, err := u.readParts(ctx, b, k, id, ref.Part, ref.Part)
	if err != nil {
		return target, err
	}
	defer f.Close()

	target.upload = up
	attempts, err := u.decodeAttempts(f)
	for _, a := range attempts {
		if a.owner != ref.Owner {
			target.replaced = max(target.replaced, a.stamp)
		}
	}
	return target, cmp.Or(err, checkUploadIsOpen(k, id, up), up.CheckSSECKey(b, k, id, key))
}

// uploadForPart returns the row of the open upload that a part belongs to. If the quorum read of that row,
// found, is still in progress, it prefers the nearest replica's row, whose parameters are the same on every
// replica. The caller must still wait for found before it acknowledges the part. If the row was stale, a
// replica that missed the end of the upload stores an attempt that is collected with the others.
func (u Uploads) uploadForPart(ctx context.Context, ref block.Ref, key *ssec.Key,
	found *rt.Future[partTarget]) (model.UploadRow, error) {
	if found.Done() {
		target, err := found.Get(ctx)
		return target.upload, err
	}
	k, id := Key(ref.Key), UploadID(ref.Upload)
	sort := model.UploadSortKey(k, id)
	if f, ok := u.s.tables.FetchSpeculatively(ctx, model.QueryUpload, model.PartitionKeyOf(ref.Bucket), sort,
		"upload of "+model.QuoteKey(k)); ok {
		defer f.Close()
		up, ok, _ := table.DecodeRow(f, u.s.rows.Uploads, sort)
		if ok && up.IsOpen() && up.CheckSSECKey(ref.Bucket, k, id, key) == nil {
			return up, nil
		}
	}
	target, err := found.Get(ctx)
	return target.upload, err
}

// PartChecksums returns the checksums to store for a part of an upload created with the given checksum
// algorithm and type. A FULL_OBJECT checksum needs a checksum of every part, whether or not the client sent
// one. An empty algo selects S3's default, CRC64NVME.
func (d BodyDigests) PartChecksums(algo, typ string) []Checksum {
	if algo == "" {
		algo, typ = "CRC64NVME", "FULL_OBJECT"
	}
	i := slices.IndexFunc(d.Computed, func(c Checksum) bool { return c.Algo == algo })
	if i < 0 || typ != "FULL_OBJECT" {
		return d.Checksums
	}
	return append(slices.Clip(d.Checksums), d.Computed[i])
}

// savePart commits a part attempt.
func (u Uploads) savePart(ctx context.Context, ref block.Ref, up model.UploadRow, p model.PartRow, with commitContent,
	w table.Write) error {
	k := Key(ref.Key)
	id := UploadID(ref.Upload)
	n := ref.Part

	// A new upload's row accompanies the part, for replicas that have missed its creation. An older one must be left to
	// repair. A replica without it cannot tell it from the row of a collected upload, and would refuse the whole batch.
	var rows []replica.Row
	if !u.s.tables.Store.MayBeClosed(up.Created) {
		row, err := u.s.rows.Uploads.EncodeRow(model.UploadSortKey(k, id), up)
		if err != nil {
			return err
		}
		rows = append(rows, row)
	}

	stored := p
	if stored.EncryptedSums != nil {
		stored.Checksums = nil
	}

	row, err := u.s.rows.Uploads.EncodeRow(model.PartSortKey(k, id, n, ref.Owner), model.UploadRow{Part: &stored})
	if err != nil {
		return err
	}

	w.Subject, w.PK = fmt.Sprintf("part %d of %s", n, model.QuoteKey(k)), model.PartitionKeyOf(ref.Bucket)
	w.Items = []table.WriteItem{{With: append(append(rows, row), with.rows...)}}
	content := model.Version{ID: VersionID(ref.Owner), Size: p.Size, BlockSize: p.BlockSize}
	w.Dependents = u.s.requireBlockLists(ref.Bucket, k, content, with)
	_, err = u.s.writeOne(ctx, w)
	return mapUploadRefusal(err)
}

// mapUploadRefusal translates a replica's refusal of a multipart write into the corresponding client error.
func mapUploadRefusal(err error) error {
	var r *replica.Refusal
	if !errors.As(err, &r) || errors.Is(err, bucket.ErrWriteLocked) {
		return err
	}
	if bucket.IsVersioningRefusal(err) {
		return asUnknownOutcome("object", err)
	}
	switch r.Code {
	case model.RefusedAttempts:
		return fmt.Errorf("%w: %w", ErrInvalidPart, r)
	case replica.RefusedLate:
		return fmt.Errorf("%w: %w", ErrTooSlow, r)
	}
	return fmt.Errorf("%w: %w", ErrNoSuchUpload, r)
}

// AbortUpload aborts a multipart upload. The space used by its parts is freed later. A concurrent completion
// whose caller received an unknown outcome may still win.
//
// Errors: ErrNoSuchUpload, also for a completed upload; *quorum.Error.
// Cost: 3 round trips.
func (u Uploads) AbortUpload(ctx context.Context, b bucket.BucketID, k Key, id UploadID) error {
	read, err := u.stampReadOfUpload(ctx, id)
	if err != nil {
		return err
	}
	up, err := u.readOpenUpload(ctx, b, k, id)
	if err != nil {
		return err
	}
	if up.Ended, err = u.s.clock.Now(ctx); err != nil {
		return err
	}

	start, end := model.PartsRange(k, id, 0, PartMax)
	parts, err := u.s.tables.Usage(ctx, model.PartitionKeyOf(b), "parts of "+model.QuoteKey(k),
		table.UsageSpan{Table: replica.Upload, Start: start, End: end})
	if err != nil {
		return err
	}

	up.State = model.UploadAborted
	up.Size = parts[0].Bytes
	up.PartsCharge = parts[0].Metadata
	row, err := u.s.rows.Uploads.EncodeRow(model.UploadSortKey(k, id), up)
	if err != nil {
		return err
	}
	_, err = u.s.writeOne(ctx, table.Write{
		Subject: "upload of " + model.QuoteKey(k),
		PK:      model.PartitionKeyOf(b),
		Began:   read,
		Items:   []table.WriteItem{{With: []replica.Row{row}}},
	})
	return mapUploadRefusal(err)
}

// stampReadOfUpload returns the table.Write.Began of a request that is about to read an upload, and then to end it. A
// replica that has yet to copy the upload's row needs it to rule out that the row was collected. It is 0 if the upload
// is too young for that.
func (u Uploads) stampReadOfUpload(ctx context.Context, id UploadID) (hlc.Stamp, error) {
	if created := hlc.Stamp(binary.BigEndian.Uint64(id[:])); !u.s.tables.Store.MayBeClosed(created) {
		return 0, nil
	}
	return u.s.clock.Now(ctx)
}

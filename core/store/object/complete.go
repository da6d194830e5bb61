package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Terms used in this file:
//
//   - An attempt is one upload of a part. A part that was sent twice has two. Each has a block list, which
//     names the blocks of its content.
//   - A completion turns the listed attempts into a version of the object. The version's ID is derived from
//     the upload ID and the part list, so a retry arrives at the same one.
//   - A write with an unknown outcome has failed, but may still become visible.

// CompleteUpload assembles the listed parts of a multipart upload into an object. It is idempotent: a retry
// with the same parts returns the same object and never overwrites a later write.
//
// Errors: ErrNoSuchUpload, ErrUploadConflict, ErrInvalidPart, ErrPartOrder, ErrPartTooSmall, ErrDeclaredSize,
// ErrEncrypted, any error from o.Combine, *quorum.Error.
// Cost: 2 round trips, 3 with versioning, or more for thousands of parts.
func (u Uploads) CompleteUpload(ctx context.Context, in *bucket.Bucket, k Key, id UploadID, o CompleteOptions) (Info,
	error) {
	if err := checkPartOrder(o.Parts); err != nil {
		return Info{}, err
	}
	c, err := u.newCompletion(ctx, newObjectWrite(in, k, WriteOptions{Condition: o.Condition}), id, o)
	if err != nil {
		return Info{}, err
	}
	return c.complete(ctx)
}

// completion is one call of CompleteUpload. Its writes share a nonce, which identifies them in the upload's row.
type completion struct {
	s         *Store
	w         objectWrite
	id        UploadID
	options   CompleteOptions
	versionID VersionID
	nonce     uint64 // see UploadRow.CompletionNonce
}

func (u Uploads) newCompletion(ctx context.Context, w objectWrite, id UploadID, o CompleteOptions) (c *completion,
	err error) {
	c = &completion{s: u.s, w: w, id: id, options: o, versionID: model.CompletedVersionID(id, o.Parts)}
	for c.nonce == 0 {
		c.nonce = u.s.env.Rand("object/id").Uint64()
	}
	c.w.uploadRead, err = u.stampReadOfUpload(ctx, id)
	return c, err
}

// complete reads the upload and its parts at a quorum, and then completes it.
func (c *completion) complete(ctx context.Context) (Info, error) {
	b, k := c.w.bucket, c.w.key
	up, attempts, err := c.s.Uploads().readListedParts(ctx, b, k, c.id, c.options.Parts)
	if err != nil {
		return Info{}, err
	}
	if err := decryptPartSums(b, k, c.id, up, attempts, c.options.SSEC); err != nil {
		return Info{}, err
	}

	// An earlier completion is recognized before the parts are assembled. A retry that went on to commit would
	// give the object a new timestamp, and so undo an overwrite or a deletion that was acknowledged since the
	// first completion.
	if up.State >= model.UploadCompleted {
		return c.repeatCompletion(ctx, up)
	}

	v, err := c.buildVersion(up, attempts)
	if err != nil {
		return Info{}, err
	}
	if err := c.s.Uploads().replicateBlockLists(ctx, b, k, v, attempts); err != nil {
		return Info{}, err
	}
	return c.commit(ctx, up, attempts, v)
}

// buildVersion checks the listed parts against the upload's attempts, and returns the version that they form.
func (c *completion) buildVersion(up model.UploadRow, attempts []partAttempt) (model.Version, error) {
	o, id := c.options, c.id
	if up.EncryptedSums != nil && o.SSEC == nil &&
		slices.ContainsFunc(o.Parts, func(p PartRef) bool { return len(p.Checksums) > 0 }) {
		return model.Version{}, fmt.Errorf("the checksums of the parts cannot be verified: %w", ErrEncrypted)
	}

	v, infos, err := assembleParts(attempts, o, c.s.partSizeMin)
	if err != nil {
		return v, err
	}

	sums, err := o.Combine(uploadInfoOf(id, c.w.key, up), infos)
	if err != nil {
		return v, err
	}

	v.Headers = up.Headers
	c.w.Modified = up.Modified
	c.w.Cause = v.Cause
	v.ID = c.versionID
	v.ETag = model.NewETag(sums.ETag)
	v.Checksums = sums.Checksums
	v.Upload = id[:]
	v.EncryptedSums = up.EncryptedSums
	v.Lock = up.Lock
	if err := v.StorePartSums(infos); err != nil {
		return v, err
	}
	if o.SSEC != nil {
		scope := v.ObjectScope(c.w.bucket, c.w.key)
		v.EncryptedSums, err = model.EncryptChecksums(o.SSEC, scope, v.Checksums, v.ExtractPartSums()...)
	}
	v.Coded = id.IsCoded()
	return v, err
}

// commit writes version v and the completed upload's row in one batch.
func (c *completion) commit(ctx context.Context, up model.UploadRow, attempts []partAttempt,
	v model.Version) (Info, error) {
	s := c.s
	k := c.w.key

	// The nonce tells this call's writes from those of other calls: only the call that has completed the
	// upload may freely retry with a later timestamp. The totals let the bucket's usage discount the
	// attempts, whose rows remain until they are collected.
	up.CompletionNonce = c.nonce
	up.Size = 0
	up.PartsCharge = int64(len(attempts)) * PartQuotaBytes(k)

	// Replicas must have the block lists to count toward the quorum. If all attempts are on a write quorum, a
	// replica that is still copying the bucket is exempt, since it will receive the lists with the attempts.
	lists := commitContent{ofDurableParts: true}
	for _, a := range attempts {
		up.Size += a.Size
		lists.ofDurableParts = lists.ofDurableParts && !a.underreplicated
	}

	// One batch creates the object and ends the upload, so a coordinator's crash cannot separate the two.
	endUpload := func(stamped model.Version) ([]replica.Row, error) {
		return s.rows.CompletedUploadRow(k, c.id, up, stamped)
	}
	info, err := s.commitWithRows(ctx, c.w, v, lists, nil, endUpload)
	var r *replica.Refusal
	if !errors.As(err, &r) {
		return info, err
	}

	// A replica has refused the write, perhaps because another call has completed the upload. That call is
	// often the client's own retry. If it listed the same parts, this call reports its result.
	err = mapUploadRefusal(err)
	if r.Code == model.RefusedCompleted || r.Code == model.RefusedOverwritten {
		s.env.Sometimes("two completions of one upload met", true)
		info, err = c.resolveCompletionRace(ctx)
	}

	// Each replica judges an unconditional write by itself, so others may have stored the object, and a
	// remaining error has an unknown outcome. The refusal of a conditional write is final.
	if !c.w.Condition.IsSet() {
		err = quorum.WrapPartialFailure("object "+model.QuoteKey(k), err)
	}
	return info, err
}

// repeatCompletion handles a retried CompleteUpload. It ensures that the original completion's rows are
// stored at a write quorum with their original timestamp.
func (c *completion) repeatCompletion(ctx context.Context, up model.UploadRow) (Info, error) {
	s := c.s
	b := c.w.bucket
	k := c.w.key
	id := c.id
	if up.Completion == nil || up.Completion.ID != c.versionID {
		return Info{}, uploadConflictError(k, id)
	}
	rows, err := s.rows.CompletedUploadRow(k, id, up, *up.Completion)
	if err != nil {
		return Info{}, err
	}

	state, err := s.rows.BuildRows(k, *up.Completion)
	if err != nil {
		return Info{}, err
	}

	_, err = s.writeOne(ctx, table.Write{
		Subject:    "object " + model.QuoteKey(k),
		PK:         model.PartitionKeyOf(b),
		Began:      c.w.uploadRead,
		Dependents: s.requireBlockLists(b, k, *up.Completion, commitContent{}),
		Origin:     replica.WriteBack,
		Items:      []table.WriteItem{{With: append(rows, state...)}},
	})
	var r *replica.Refusal
	isOverwritten := errors.As(err, &r) && r.Code == model.RefusedOverwritten
	if isOverwritten || errors.Is(err, quorum.ErrTooOld) {
		err = nil // the upload was completed and the object has since been overwritten
	}
	return up.Completion.ObjectInfo(k), mapUploadRefusal(err)
}

// resolveCompletionRace rereads the upload after CompleteUpload lost to a concurrent completion. It succeeds
// if the winner listed the same parts.
func (c *completion) resolveCompletionRace(ctx context.Context) (Info, error) {
	s := c.s
	b := c.w.bucket
	k := c.w.key
	id := c.id
	up, f, err := s.Uploads().readUpload(ctx, b, k, id, model.QueryUpload, model.UploadSortKey(k, id))
	if err != nil {
		return Info{}, err
	}
	f.Close()
	if up.State < model.UploadCompleted {
		return Info{}, uploadConflictError(k, id)
	}
	return c.repeatCompletion(ctx, up)
}

func uploadConflictError(k Key, id UploadID) error {
	return fmt.Errorf("upload %v of %s: %w", id, model.QuoteKey(k), ErrUploadConflict)
}

// checkPartOrder checks that the part list is not empty and that its part numbers are in range and strictly
// ascending.
func checkPartOrder(parts []PartRef) error {
	if len(parts) == 0 {
		return fmt.Errorf("no parts listed: %w", ErrInvalidPart)
	}
	for i, p := range parts {
		if p.Number < 1 || p.Number > PartMax {
			return fmt.Errorf("part %d: %w: want 1 to %d", p.Number, ErrInvalidPart, PartMax)
		}
		if i > 0 && p.Number <= parts[i-1].Number {
			return fmt.Errorf("part %d after part %d: %w", p.Number, parts[i-1].Number, ErrPartOrder)
		}
	}
	return nil
}

// assembleParts builds the version of a completed upload. For each listed part it selects the newest attempt
// with the given number and ETag. attempts must be sorted by part number.
func assembleParts(attempts []partAttempt, o CompleteOptions,
	partSizeMin int64) (v model.Version, infos []PartInfo, err error) {
	v = model.Version{State: model.StateComplete, Multipart: true}
	for i, ref := range o.Parts {
		a, ok := findAttempt(attempts, ref)
		if !ok {
			return v, nil, fmt.Errorf("part %d with ETag %.40q: %w: the part was not uploaded, or not with "+
				"this ETag and these checksums", ref.Number, ref.ETag, ErrInvalidPart)
		}
		if a.Size < partSizeMin && i < len(o.Parts)-1 {
			return v, nil, fmt.Errorf("part %d has %d bytes: %w: every part except the last needs at least %d",
				ref.Number, a.Size, ErrPartTooSmall, partSizeMin)
		}

		p := model.Part{Number: a.Number, Owner: a.owner, Size: a.Size}
		if v.BlockSize == 0 {
			v.BlockSize = a.blockSize
		}
		if a.blockSize != v.BlockSize {
			p.BlockSize = a.blockSize
		}

		if a.copied {
			v.Cause = model.CausePartCopy
		}
		v.Parts = append(v.Parts, p)
		v.Size += a.Size
		infos = append(infos, a.PartInfo)
	}

	if v.Size > ObjectMax {
		return v, nil, fmt.Errorf("object of %d bytes: %w: at most %d", v.Size, ErrTooLarge, int64(ObjectMax))
	}
	if o.Size >= 0 && o.Size != v.Size {
		return v, nil, fmt.Errorf("the parts total %d bytes, but the request declares %d: %w", v.Size, o.Size,
			ErrDeclaredSize)
	}
	return v, infos, nil
}

func findAttempt(attempts []partAttempt, ref PartRef) (found partAttempt, ok bool) {
	i, _ := slices.BinarySearchFunc(attempts, ref.Number,
		func(a partAttempt, n int) int { return cmp.Compare(a.Number, n) })
	for ; i < len(attempts) && attempts[i].Number == ref.Number; i++ {
		a := attempts[i]
		if a.ETag == ref.ETag && checksumsMatch(a.Checksums, ref.Checksums) && (!ok || found.stamp <= a.stamp) {
			found, ok = a, true
		}
	}
	return found, ok
}

// checksumsMatch reports whether have contains each checksum in want. A checksum that cannot be compared does
// not match, because the client would believe that it was verified.
func checksumsMatch(have, want []Checksum) bool {
	for _, w := range want {
		if !slices.ContainsFunc(have, func(h Checksum) bool { return h.Algo == w.Algo && h.Value == w.Value }) {
			return false
		}
	}
	return true
}

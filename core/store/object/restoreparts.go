package object

import (
	"context"
	"errors"
	"fmt"
	"io"

	"granary/core/s3/ssec"
	"granary/core/store/object/model"
)

// restoreUploadRequest is the UploadOptions.Request of the uploads of restores. No client's upload has it.
const restoreUploadRequest = "granary-restore="

// restoredBody is content from a backup, whose digests are known.
type restoredBody struct {
	io.Reader
	digests BodyDigests
}

// Sums implements Body.
func (b restoredBody) Sums() (BodyDigests, error) { return b.digests, nil }

// SSEC implements Body.
func (restoredBody) SSEC() *ssec.Key { return nil }

// restoreMultipart writes v through a multipart upload, so that only each part has to arrive within table.RequestMax.
func (r Restorer) restoreMultipart(ctx context.Context, w objectWrite, v ExportedVersion, content io.Reader) (Info,
	error) {
	if err := r.abortRestoreUploads(ctx, w); err != nil {
		return Info{}, err
	}
	id, err := r.s.Uploads().CreateUpload(ctx, w.bucket, w.key, v.Headers, "", "", nil,
		UploadOptions{Request: restoreUploadRequest})
	if err != nil {
		return Info{}, err
	}
	info, err := r.restoreParts(ctx, w, id, v, content)
	if err != nil {
		// If this fails too, the next attempt aborts the upload, or it expires.
		_ = r.s.Uploads().AbortUpload(r.s.env.Background(), w.bucket, w.key, id)
	}
	return info, err
}

// abortRestoreUploads aborts the uploads that interrupted restores have left at a key.
func (r Restorer) abortRestoreUploads(ctx context.Context, w objectWrite) error {
	page, err := r.s.Uploads().ListUploads(ctx, w.bucket, string(w.key), "", "", "", PageMax)
	for _, upload := range page.Uploads {
		if upload.Key != w.key || upload.Request != restoreUploadRequest {
			continue
		}
		err := r.s.Uploads().AbortUpload(ctx, w.bucket, w.key, upload.ID)
		if err != nil && !errors.Is(err, ErrNoSuchUpload) {
			return err
		}
	}
	return err
}

// restoreParts uploads the parts of the saved version v to the open upload id, and completes it. content
// holds the parts one after another. They keep their numbers and sizes, since clients can read an object by
// part number.
func (r Restorer) restoreParts(ctx context.Context, w objectWrite, id UploadID, v ExportedVersion, content io.Reader) (
	_ Info, err error) {
	// The ETags of parts are not kept. A random one makes sure that no client's part takes the place of these.
	etag := VersionID(r.s.env.Secret(len(VersionID{}))).String()
	options := CompleteOptions{Size: v.Size}
	for _, p := range v.Parts {
		body := restoredBody{io.LimitReader(content, p.Size), BodyDigests{ETag: etag}}
		_, err := r.s.Uploads().PutPart(ctx, w.bucket, w.key, id, p.Number, p.Size, body, PartOptions{})
		if err != nil {
			return Info{}, err
		}
		options.Parts = append(options.Parts, PartRef{Number: p.Number, ETag: etag})
	}

	// The parts have read only their own bytes. Reading on to the end detects surplus content, and any error
	// that the reader reports last, while the object is still invisible.
	if _, err := readInlineBody(content, 0); err != nil {
		return Info{}, fmt.Errorf("after the last part: %w", err)
	}

	// The rest follows CompleteUpload, which cannot be used because it computes the ETag and the checksums
	// anew, and would not apply the options in w. The upload is read back to find the attempts, which are the
	// stored rows of its parts. A concurrent restore of the same key may have aborted it.
	c, err := r.s.Uploads().newCompletion(ctx, w, id, options)
	if err != nil {
		return Info{}, err
	}
	up, attempts, err := r.s.Uploads().readListedParts(ctx, w.bucket, w.key, id, options.Parts)
	if err == nil {
		err = checkUploadIsOpen(w.key, id, up)
	}
	if err != nil {
		return Info{}, err
	}

	// No minimum size applies to the parts, since they were accepted once. The new version has the blocks of
	// this upload, and the attributes of the saved version.
	stored, _, err := assembleParts(attempts, options, 0)
	if err != nil {
		return Info{}, err
	}
	stored.ID = c.versionID
	stored.Upload = id[:]
	stored.Coded = id.IsCoded()
	stored.Headers = v.Headers
	stored.ETag = model.NewETag(v.ETag)
	stored.Checksums = v.Checksums
	for i, p := range v.Parts {
		stored.Parts[i].Sum = p.Sum
	}

	// The commit makes the object visible and ends the upload. It does not carry the lists of the parts'
	// blocks, so any list that the read has not found on a write quorum is written first.
	if err := r.s.Uploads().replicateBlockLists(ctx, w.bucket, w.key, stored, attempts); err != nil {
		return Info{}, err
	}
	return c.commit(ctx, up, attempts, stored)
}

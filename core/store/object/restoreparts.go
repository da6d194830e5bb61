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

// restoreParts uploads the parts of v and completes the upload.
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
	if _, err := readInlineBody(content, 0); err != nil {
		return Info{}, fmt.Errorf("after the last part: %w", err)
	}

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
	stored, _, err := assembleParts(attempts, options, 0)
	if err != nil {
		return Info{}, err
	}
	stored.ID, stored.Upload, stored.Coded = c.versionID, id[:], id.IsCoded()
	stored.Headers, stored.ETag, stored.Checksums = v.Headers, model.NewETag(v.ETag), v.Checksums
	for i, p := range v.Parts {
		stored.Parts[i].Sum = p.Sum
	}
	if err := r.s.Uploads().replicateBlockLists(ctx, w.bucket, w.key, stored, attempts); err != nil {
		return Info{}, err
	}
	return c.commit(ctx, up, attempts, stored, nil)
}

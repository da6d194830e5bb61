// Package transfer provides resumable multipart uploads, a limit on concurrency and bandwidth throttling for copying
// objects to an S3 endpoint. Callers decide which objects to copy, when to retry, and how to find an interrupted
// upload.
//
// This package is not public API, and may change at any time.
package transfer

import (
	"context"
	"errors"
	"io"

	"granary/core/lib/job"
	"granary/core/s3/client"
)

// ErrStaleParts means that the parts of a resumed upload do not add up to the ETag of the source object. The
// caller should abort the upload and start a new one.
var ErrStaleParts = errors.New("previously uploaded parts do not match the source object: the upload must restart")

// Upload is one attempt to finish a multipart upload. It is not safe for concurrent use.
type Upload struct {
	ID string
	// Stored holds the parts that earlier attempts uploaded, by part number. It is empty for a new upload.
	Stored map[int]client.Part
	// Parts lists the parts added so far, for client.Bucket.CompleteUpload.
	Parts []client.Part
}

// ResumeUpload lists the stored parts of an interrupted upload. It returns nil if the upload no longer exists.
func ResumeUpload(ctx context.Context, b *client.Bucket, key, id string) (*Upload, error) {
	u := &Upload{ID: id, Stored: map[int]client.Part{}}
	for last := 0; ; {
		page, err := b.ListParts(ctx, key, id, last)
		switch {
		case client.IsNotFound(err):
			return nil, nil
		case err != nil:
			return nil, err
		case len(page) == 0:
			return u, nil
		}
		for _, p := range page {
			u.Stored[p.PartNumber], last = p, p.PartNumber
		}
	}
}

// AddPart appends a part to Parts. It calls send to upload it, unless a part with that number and size is
// already stored.
func (u *Upload) AddPart(number int, size int64, send func() (client.Part, error)) (err error) {
	part, ok := u.Stored[number]
	if !ok || part.Size != size {
		if part, err = send(); err != nil {
			return err
		}
	}
	u.Parts = append(u.Parts, part)
	return nil
}

// VerifyResumedParts returns ErrStaleParts if the upload was resumed and its parts do not yield the source's ETag. It
// calls sourceETag only for a resumed upload, since computing the ETag may read the whole source.
func (u *Upload) VerifyResumedParts(sourceETag func() (string, error)) error {
	if len(u.Stored) == 0 {
		return nil
	}
	etag, err := sourceETag()
	if err == nil && etag != client.MultipartETag(u.Parts) {
		return ErrStaleParts
	}
	return err
}

// Throttle returns a reader that reads from r within the bandwidth limit of a job.
func Throttle(ctx context.Context, j *job.Job, r io.Reader) io.Reader {
	return throttledReader{ctx, j, r}
}

type throttledReader struct {
	ctx context.Context
	job *job.Job
	r   io.Reader
}

// Read reads from the underlying reader, counts the bytes towards the job, and then blocks while the job is
// paused or over its speed limit.
func (t throttledReader) Read(b []byte) (int, error) {
	n, err := t.r.Read(b)
	if waitErr := t.job.Rest(t.ctx, job.Work{Bytes: int64(n)}); waitErr != nil {
		return n, waitErr
	}
	return n, err
}

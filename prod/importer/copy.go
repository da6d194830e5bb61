package importer

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"

	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
)

// copyMissingVersions copies the missing versions of a key, with retries.
func (i *Importer) copyMissingVersions(ctx context.Context, m *BucketTask, p keyVersions) error {
	defer i.uploads.Delete(m.To.Name + "/" + p.key)
	retrying := false
	err := retry(ctx, i.env, func() error {
		if retrying { // list again, because a failed request may have taken effect
			p.to = nil
			for group, err := range groupByKey(m.To.list(ctx, p.key, m.versions)) {
				if err != nil {
					return err
				}
				if group[0].Key == p.key {
					p.to = group
				}
				break // an exact match sorts first
			}
		}
		retrying = true
		missing, err := i.missingVersions(ctx, m, p)
		for n := 0; n < len(missing) && err == nil; n++ {
			err = i.copyVersion(ctx, m, &missing[n], i.preconditions(p))
		}
		return err
	})
	if isPreconditionFailed(err) {
		return nil // the final comparison reports which side changed
	}
	if err == nil || ctx.Err() != nil {
		return err
	}
	return i.recordFailure(m, p.key, err)
}

// preconditions returns the conditional headers that make a copy replace only the destination version that
// was listed. It returns nil unless clients write to the destination during the import (Importer.Shared).
func (i *Importer) preconditions(p keyVersions) http.Header {
	switch {
	case !i.Shared:
		return nil
	case len(p.to) == 0:
		return http.Header{"If-None-Match": {"*"}}
	}
	return http.Header{"If-Match": {`"` + p.to[0].ETag + `"`}}
}

// isPreconditionFailed reports whether err is a 412 response, meaning that an object changed after it was
// listed.
func isPreconditionFailed(err error) bool {
	var e *s3client.Error
	return errors.As(err, &e) && e.Status == http.StatusPreconditionFailed
}

// copyVersion copies an object version or a delete marker.
func (i *Importer) copyVersion(ctx context.Context, m *BucketTask, v *s3client.Version, condition http.Header) error {
	if v.IsDeleteMarker() {
		i.job.AddDone(objectOverhead)
		return m.To.Delete(ctx, v.Key, "")
	}
	h, part, err := m.From.CopyParams(ctx, v)
	if err != nil {
		return err
	}
	if part > 0 {
		return i.copyParts(ctx, m, v, h, condition, part)
	}
	maps.Copy(h, condition)
	err = m.From.GetRange(ctx, v, 0, v.Size, func(body io.Reader) error {
		_, err := m.To.Put(ctx, v.Key, h, transfer.Throttle(ctx, i.job, body), v.Size)
		return err
	})
	if err == nil {
		i.job.AddDone(v.Size + objectOverhead)
	}
	return err
}

// copyParts copies an object as a multipart upload with the given part size. It resumes an interrupted upload
// if possible.
func (i *Importer) copyParts(ctx context.Context, m *BucketTask, v *s3client.Version, h, condition http.Header,
	size int64) error {
	label := uploadLabel(v, h, size)
	up, err := i.findResumableUpload(ctx, m, v.Key, label)
	if err == nil && up == nil {
		up = &transfer.Upload{}
		if up.ID, err = m.To.CreateUpload(ctx, v.Key, h); err == nil {
			i.uploads.Store(m.To.Name+"/"+v.Key, up.ID)
			_, err = m.To.PutPart(ctx, v.Key, up.ID, partsMax, nil, bytes.NewReader(label), int64(len(label)))
		}
	}
	if err != nil {
		return err
	}
	stored := false
	for n, off := 1, int64(0); off < v.Size || off == 0; n, off = n+1, off+size {
		want := min(size, v.Size-off)
		err := up.AddPart(n, want, func() (part s3client.Part, err error) {
			err = m.From.GetRange(ctx, v, off, want, func(body io.Reader) (err error) {
				part, err = m.To.PutPart(ctx, v.Key, up.ID, n, nil, transfer.Throttle(ctx, i.job, body), want)
				return err
			})
			stored = stored || err == nil
			return part, err
		})
		if err != nil && stored {
			return partialProgressError{err}
		} else if err != nil {
			return err
		}
		i.job.AddDone(want)
	}
	i.job.AddDone(objectOverhead)
	err = up.VerifyResumedParts(func() (string, error) { return m.From.ETag(ctx, v) })
	if errors.Is(err, transfer.ErrStaleParts) {
		return errors.Join(err, m.To.AbortUpload(ctx, v.Key, up.ID))
	} else if err != nil {
		return err
	}
	if err = m.To.CompleteUpload(ctx, v.Key, up.ID, condition, up.Parts); isPreconditionFailed(err) {
		return m.To.AbortUpload(ctx, v.Key, up.ID)
	}
	return err
}

// uploadLabel returns a digest of everything that determines a multipart copy. S3 does not reveal the headers of
// an incomplete upload, so the importer stores this label as the highest-numbered part, which is discarded when
// the upload completes. Only an object that needs all part numbers overwrites it, with its last part.
func uploadLabel(v *s3client.Version, h http.Header, size int64) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %d %d %d %q", v.ETag, v.Size, v.LastModified.UnixNano(), size, h))
	return sum[:]
}

// findResumableUpload returns the interrupted upload with the given label, or nil if there is none. It aborts
// uploads with a different label, and ignores those without one, which may belong to clients.
func (i *Importer) findResumableUpload(ctx context.Context, m *BucketTask, key string,
	label []byte) (*transfer.Upload, error) {
	uploads, err := m.To.ListUploads(ctx, key)
	if err != nil {
		return nil, err
	}
	if i.Shared {
		own, _ := i.uploads.Load(m.To.Name + "/" + key)
		uploads = slices.DeleteFunc(uploads, func(id string) bool { return id != own })
	}
	for _, id := range uploads {
		up, err := transfer.ResumeUpload(ctx, &m.To.Bucket, key, id)
		if up != nil && up.Stored[partsMax].ETag == fmt.Sprintf("%x", md5.Sum(label)) {
			delete(up.Stored, partsMax)
			return up, nil
		}
		if up != nil && up.Stored[partsMax].Size == int64(len(label)) {
			err = m.To.AbortUpload(ctx, key, id)
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, nil
}

package importer

import (
	"bytes"
	"cmp"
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
	"granary/core/s3/importstate"
	"granary/core/s3/transfer"
)

// followMax is the number of times that a key is copied again because it changed in the source meanwhile.
const followMax = 3

// syncKey copies the missing versions of a key, and updates the attributes of its existing copies.
func (i *Importer) syncKey(ctx context.Context, m *BucketTask, p keyVersions) error {
	if !i.skips(propertyReadback) {
		p.readBack = map[string]bool{}
	}
	p.checksHeaders = m.checksHeaders
	return i.copyKey(ctx, m, p)
}

// copyKey is syncKey, but reads existing copies back only if p.readBack is set.
func (i *Importer) copyKey(ctx context.Context, m *BucketTask, p keyVersions) error {
	defer i.uploads.Delete(m.To.Name + "/" + p.key)

	var err error
	for follows := 0; ; follows++ {
		var attempted bool
		attempted, err = i.copyMissingVersions(ctx, m, &p, follows > 0)
		hasFailed := err != nil && !isSourceChange(err)
		// The copy of an object is that of one state, and its date tells later runs which.
		isDatedCopy := err == nil && m.dates && m.remote != nil
		if !attempted || m.versions || follows == followMax || hasFailed || isDatedCopy {
			break
		}
		// If the object was overwritten during its copy, the stale copy was written later than the new object.
		// Without a kept date, another run would take it for a client's write. A file may even have been torn.
		now, lookupErr := m.lookUpSource(ctx, p.key)
		wasOverwritten := lookupErr == nil && len(now) > 0 && !isSameObject(&now[0], &p.from[0])
		if !wasOverwritten {
			break // the comparison decides
		}
		p.from = now
	}
	if err == nil || ctx.Err() != nil {
		return err
	}
	return i.recordFailure(m, p.key, err)
}

// isSourceChange reports whether a copy may have failed because the source object was replaced or deleted.
func isSourceChange(err error) bool { return isPreconditionFailed(err) || s3client.IsNotFound(err) }

// isSameObject compares two states of a key in the source. Directories list no ETags, and the dates of a
// bucket's listing can be more precise than those of its objects.
func isSameObject(a, b *s3client.Version) bool {
	return a.Size == b.Size && a.ETag == b.ETag && (a.ETag != "" || a.LastModified.Equal(b.LastModified))
}

// copyMissingVersions makes one pass of syncKey, with retries. attempted reports whether anything was missing.
// If stale is set, it first lists the key in the destination again.
func (i *Importer) copyMissingVersions(ctx context.Context, m *BucketTask, p *keyVersions, stale bool) (attempted bool,
	err error) {
	err = retry(ctx, i.env, func() (err error) {
		if stale {
			if p.to, err = m.lookUpDestination(ctx, p.key); err != nil {
				return err
			}
		}
		stale = true // a failed request may have taken effect
		plan, err := planKey(ctx, m, *p, i.Replace)
		// The deferred call sees the error of the copy too.
		defer func() {
			isLeftOut := plan.kept != "" || (m.isFinished && len(plan.missing) > 0)
			if err != nil || isLeftOut {
				m.unverified.Store(p.key, true)
			}
		}()
		if m.isFinished { // the plan has read the copies back
			return err
		}
		if err == nil && len(plan.missing) > 0 {
			attempted = true
			err = i.appendVersions(ctx, m, p, plan)
		}
		if err == nil {
			_, err = i.syncAttributes(ctx, m, *p, plan, true)
		}
		return err
	})
	return attempted, err
}

// appendVersions copies the versions that a plan lists as missing. It passes over an old version that can never be
// copied, because the destination would otherwise serve outdated content for good.
func (i *Importer) appendVersions(ctx context.Context, m *BucketTask, p *keyVersions, plan keyPlan) error {
	appended := false
	p.currentETag = ""
	if n := len(p.to); n > 0 && !p.to[n-1].IsDeleteMarker() {
		p.currentETag = p.to[n-1].ETag
	}
	for n := range plan.missing {
		v, s := &plan.missing[n], len(p.from)-len(plan.missing)+n
		if !appended && n < plan.repeated && plan.copies[s] >= 0 {
			continue // no gap could be filled, so this version's copy is still in its place
		}
		if plan.deleted[s] {
			continue
		}
		staysNull := s == len(p.from)-1 && m.nulls.keepsCurrentNull(*p)
		if staysNull && m.nulls.isDeferring.Load() {
			break
		}

		err := i.copyVersion(ctx, m, p, v, staysNull, plan.lost[s])
		switch {
		case err == nil:
			appended = true
			m.unreadable.Delete(versionName{key: p.key}) // a copy without an ID has been replaced
			if staysNull {
				m.unreadable.Delete(versionName{p.key, nullVersion})
			}
			if plan.lost[s] {
				i.updateTally(m, func(*tally) { m.report.Recovered++ })
			}
		case s == len(p.from)-1:
			return err
		case IsPermanentError(err) && !hasCode(err, "QuotaExceeded") && !errors.Is(err, errVersioningChange):
			i.recordError(m, p.key, fmt.Errorf("version %s: %w", v.VersionId, err))
		default:
			return fmt.Errorf("version %s, for which the newer ones wait: %w", v.VersionId, err)
		}
	}
	return nil
}

// hasCode reports whether err is a response with the given error code.
func hasCode(err error, code string) bool {
	e, ok := errors.AsType[*s3client.Error](err)
	return ok && e.Code == code
}

// preconditions returns the conditional headers that make a copy supersede only the destination's object that this run
// has examined or written.
func (p *keyVersions) preconditions() http.Header {
	if p.currentETag == "" {
		return http.Header{"If-None-Match": {"*"}}
	}
	return http.Header{"If-Match": {`"` + p.currentETag + `"`}}
}

// copyDeleteMarker appends a delete marker, unless a client has written the key since it was examined.
func (t *BucketTask) copyDeleteMarker(ctx context.Context, p *keyVersions, v *s3client.Version) error {
	if err := t.To.PutDeleteMarker(ctx, v.Key, t.addDate(p.preconditions(), v)); err != nil {
		return err
	}
	p.currentETag = ""
	return nil
}

// isPreconditionFailed reports whether err is a 412 response, meaning that an object changed after it was
// listed.
func isPreconditionFailed(err error) bool {
	var e *s3client.Error
	return errors.As(err, &e) && e.Status == http.StatusPreconditionFailed
}

// copyVersion copies an object version or a delete marker, and records the copy's ETag in p. staysNull is set
// if the copy must become the key's null version, and isRepair if an earlier copy has lost its content.
func (i *Importer) copyVersion(ctx context.Context, m *BucketTask, p *keyVersions, v *s3client.Version,
	staysNull, isRepair bool) error {
	release, err := m.holdVersioning(ctx, staysNull)
	if err != nil {
		return err
	}
	defer release()

	if v.IsDeleteMarker() {
		i.job.AddDone(objectOverhead)
		return m.copyDeleteMarker(ctx, p, v)
	}

	h, part, err := m.From.CopyParams(ctx, v)
	if err == nil {
		err = i.addAttributes(ctx, m, v, h)
	}
	if err != nil {
		return blameSource(err)
	}
	h.Set(importstate.HeaderMark, m.markOf(v.Key, h))
	if isRepair && !i.SyncTags { // after the mark, which must not vouch for a client's tags
		if err := m.keepTagsOfLostCopy(ctx, p, v, h); err != nil {
			return err
		}
	}

	var etag string
	if part > 0 {
		etag, err = i.copyParts(ctx, m, v, h, p.preconditions(), part)
	} else {
		maps.Copy(h, p.preconditions())
		etag, err = i.copyWhole(ctx, m, v, h)
	}
	if err != nil {
		return err
	}
	if m.versions || p.ownETag == "" { // otherwise the copy replaces one that was counted
		i.updateTally(m, func(t *tally) { t.copied++ })
	}
	p.ownETag, p.currentETag = etag, etag
	return nil
}

// blameSource names the store in an error, which the receipt shows after words such as "missing in the destination".
func blameSource(err error) error { return fmt.Errorf("read from the source: %w", err) }

// readSourceRange is like Source.GetRange, but names the source in an error that precedes the upload.
func (t *BucketTask) readSourceRange(ctx context.Context, v *s3client.Version, off, n int64,
	upload func(io.Reader) error) error {
	hasBegun := false
	err := t.From.GetRange(ctx, v, off, n, func(body io.Reader) error {
		hasBegun = true
		return upload(body)
	})
	if err != nil && !hasBegun {
		return blameSource(err)
	}
	return err
}

// copyWhole copies an object in one request, and returns the copy's ETag.
func (i *Importer) copyWhole(ctx context.Context, m *BucketTask, v *s3client.Version, h http.Header) (string, error) {
	var stored s3client.PutResult
	err := m.readSourceRange(ctx, v, 0, v.Size, func(body io.Reader) (err error) {
		stored, err = m.To.Put(ctx, v.Key, h, transfer.Throttle(ctx, i.job, body), v.Size)
		return err
	})
	if err == nil {
		i.job.AddDone(v.Size + objectOverhead)
	}
	return stored.ETag, err
}

// copyParts copies an object as a multipart upload with the headers h and the given part size, and returns the
// copy's ETag. condition is the result of preconditions. After most errors the upload is left in place, so that
// a retry or a later run can resume it.
func (i *Importer) copyParts(ctx context.Context, m *BucketTask, v *s3client.Version, h, condition http.Header,
	size int64) (string, error) {
	label := uploadLabel(v, h, size)
	up, err := i.findResumableUpload(ctx, m, v.Key, label)
	if err == nil && up == nil {
		up = &transfer.Upload{}
		if up.ID, err = m.To.CreateUpload(ctx, v.Key, h); err == nil {
			// If clients share the destination, findResumableUpload touches only the upload that is noted here.
			i.uploads.Store(m.To.Name+"/"+v.Key, up.ID)
			// The label is stored as the part with the highest number, which the completed object omits. It
			// tells a later run which content the upload is for.
			_, err = m.To.PutPart(ctx, v.Key, up.ID, partsMax, nil, bytes.NewReader(label), int64(len(label)))
		}
	}
	if err != nil {
		return "", err
	}

	// AddPart skips a part that the resumed upload already has. Even an empty object needs one part. An error
	// after some progress is marked, so that a large object on an unreliable line does not use up its retries.
	stored := false
	for n, off := 1, int64(0); off < v.Size || off == 0; n, off = n+1, off+size {
		want := min(size, v.Size-off)
		err := up.AddPart(n, want, func() (part s3client.Part, err error) {
			err = m.readSourceRange(ctx, v, off, want, func(body io.Reader) (err error) {
				part, err = m.To.PutPart(ctx, v.Key, up.ID, n, nil, transfer.Throttle(ctx, i.job, body), want)
				return err
			})
			stored = stored || err == nil
			return part, err
		})
		if err != nil && stored {
			return "", partialProgressError{err}
		} else if err != nil {
			return "", err
		}
		i.job.AddDone(want)
	}

	i.job.AddDone(objectOverhead)

	// Parts from an earlier run were not read again, so the source may have changed since. Such an upload would
	// mix two contents. It is aborted, or the next attempt would resume it again.
	err = up.VerifyResumedParts(func() (string, error) { return m.From.ETag(ctx, v) })
	if errors.Is(err, transfer.ErrStaleParts) {
		return "", errors.Join(err, m.To.AbortUpload(ctx, v.Key, up.ID))
	} else if err != nil {
		return "", err
	}

	// The object becomes visible only now, so this request carries the condition. If that fails, a client has
	// written the key meanwhile. Its object stays, and the parts would only take up space.
	if err = m.To.CompleteUpload(ctx, v.Key, up.ID, condition, up.Parts); isPreconditionFailed(err) {
		err = cmp.Or(m.To.AbortUpload(ctx, v.Key, up.ID), err)
	}
	return s3client.MultipartETag(up.Parts), err
}

// uploadLabel returns a digest of everything that determines a multipart copy. S3 does not reveal the headers of
// an incomplete upload, so the importer stores this label as the highest-numbered part, which is discarded when
// the upload completes. Only an object that needs all part numbers overwrites it, with its last part.
func uploadLabel(v *s3client.Version, h http.Header, size int64) []byte {
	h = h.Clone()
	h.Del(importstate.HeaderMark) // the source may be reached at another address now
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

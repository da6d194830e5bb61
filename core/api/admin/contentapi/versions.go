package contentapi

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"granary/core/api/admin/route"
	"granary/core/api/intake"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/model"
)

// VersionsQuery selects a page of versions.
type VersionsQuery struct {
	// Bucket is the name of the bucket.
	Bucket string `query:"bucket" json:"-"`
	// BucketID, if given, is the ID that the bucket must have.
	BucketID string `query:"bucket_id" json:"-"`
	// Prefix restricts the listing to the keys that begin with it.
	Prefix string `query:"prefix" json:"-"`
	// Cursor is the field next of the previous page.
	Cursor string `query:"cursor" json:"-"`
}

// VersionsPage holds versions and delete markers, ordered by key and then newest first. Any page may be empty.
type VersionsPage struct {
	Versions []ListedVersion `json:"versions,omitempty"`
	// Next is the cursor of the next page. It is absent from the last.
	Next string `json:"next,omitempty"`
}

// ExportVersions serves GET /v1/contents/versions.
func (h *Handler) ExportVersions(r route.Request, q VersionsQuery) (out VersionsPage, err error) {
	b, err := h.findBucket(r.Ctx, q.Bucket, q.BucketID)
	if err != nil {
		return out, err
	}
	query := object.VersionsQuery{
		Prefix:     q.Prefix,
		ReportLost: true,
		Max:        h.Env.BatchLimit("backup: versions per page", object.PageMax),
	}
	if query.KeyMarker, query.VersionMarker, err = decodeCursor(q.Cursor); err != nil {
		return out, err
	}
	page, err := h.Objects.Lister().ListVersions(r.Ctx, b.ID, query)
	for _, v := range page.Versions {
		out.Versions = append(out.Versions, describeEntry(v))
	}
	// The marker "null" would move if that version were overwritten.
	if n := len(page.Versions); n > 0 && !page.Versions[n-1].Lost {
		page.NextVersion = base64.RawURLEncoding.EncodeToString(page.Versions[n-1].Order.Bytes())
	}
	if page.Truncated {
		out.Next = encodeCursor(page.NextKey, page.NextVersion)
	}
	return out, convertError(err)
}

// VersionQuery selects a version to read.
type VersionQuery struct {
	// Bucket is the name of the bucket.
	Bucket string `query:"bucket" json:"-"`
	// BucketID, if given, is the ID that the bucket must have.
	BucketID string `query:"bucket_id" json:"-"`
	// Key is the object key.
	Key string `query:"key" json:"-"`
	// ID is the version ID. The default is the current version.
	ID string `query:"id" json:"-"`
	// Write, if given, is the write that must have created the version.
	Write string `query:"write" json:"-"`
	// Offset is the number of bytes of content to skip.
	Offset int64 `query:"offset" json:"-"`
	// NoContent asks only for the attributes.
	NoContent bool `query:"no_content" json:"-"`
}

// ExportVersion serves GET /v1/contents/version. If the content fails midway, the response ends early, and a request
// for the rest returns the error.
func (h *Handler) ExportVersion(w http.ResponseWriter, r *http.Request, q VersionQuery) error {
	if q.Offset < 0 {
		return route.BadRequest("offset=%d: must not be negative", q.Offset)
	}
	v, o, err := h.findVersion(r.Context(), q)
	if o != nil {
		defer o.Close()
	}
	if err == nil && q.Write != "" && q.Write != v.Write {
		err = fmt.Errorf("object %q was overwritten: %w", q.Key, object.ErrNoSuchVersion)
	}
	content, size := io.ReadCloser(http.NoBody), int64(0)
	if err == nil && o != nil {
		size = v.Size - q.Offset
		content, err = o.Open(r.Context(), q.Offset, size)
	}
	if err != nil {
		return convertError(err)
	}
	defer content.Close()
	line, err := v.EncodeLine()
	if err != nil {
		return err
	}

	route.AuditRequest(h.Audit, r, true, nil)
	w.Header().Set("Content-Type", route.MediaBinary)
	w.Header().Set("Content-Length", strconv.FormatInt(int64(len(line))+size, 10))
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if _, err := w.Write(line); err == nil {
		_, _ = io.Copy(w, h.Auth.ReauthorizeOnRead(r, route.ScopeAdmin, content))
	}
	return nil
}

// findVersion returns the attributes of a version, and a handle unless there is no content to send.
func (h *Handler) findVersion(ctx context.Context, q VersionQuery) (Version, *object.Object, error) {
	b, err := h.findBucket(ctx, q.Bucket, q.BucketID)
	if err != nil {
		return Version{}, nil, err
	}
	if !q.NoContent {
		o, err := h.Objects.Get(ctx, b.ID, object.Key(q.Key), object.GetOptions{Version: q.ID, Offset: q.Offset})
		if err == nil {
			return describeVersion(o.Export()), o, nil
		}
		if _, isMarker := errors.AsType[*object.DeleteMarkerError](err); !isMarker {
			return Version{}, nil, err
		}
	}
	v, err := h.Objects.Export(ctx, b.ID, object.Key(q.Key), q.ID)
	if err == nil && !q.NoContent && !v.Marker {
		err = errKeyChanged(q.Key)
	}
	return describeVersion(v), nil, err
}

func errKeyChanged(key string) error {
	return &route.Error{
		Status:  http.StatusServiceUnavailable,
		Code:    "object_changed",
		Message: fmt.Sprintf("object %q has changed during the request", key),
		Hint:    "try again",
	}
}

// RestoreVersionQuery says where and how to restore a version.
type RestoreVersionQuery struct {
	// Bucket is the name of the bucket.
	Bucket string `query:"bucket" json:"-"`
	// BucketID, if given, is the ID that the bucket must have.
	BucketID string `query:"bucket_id" json:"-"`
	// Key repeats the object key, for the audit log.
	Key string `query:"key" json:"-"`
	// Mode is missing to write a private current object if the key has none, or has lost its data; replace to overwrite
	// a different one too; or repair to overwrite even one that seems equal. A cluster that is being restored also
	// accepts exact, to rebuild a key's history, oldest version first and regardless of quotas.
	Mode object.RestoreMode `query:"mode" json:"-"`
	// DryRun only predicts the outcome, and needs no content.
	DryRun bool `query:"dry_run" json:"-"`
}

// RestoredVersion is the result of the restore of a version.
type RestoredVersion struct {
	// Outcome is restored, replaced, unchanged if the version was already there, or kept if something else is.
	Outcome object.RestoreOutcome `json:"outcome"`
	// ID is the new version ID, if the request has written a version.
	ID string `json:"id,omitempty"`
}

// restorePauseMax is the time for which the content of a version may pause. The client is downloading it from a backup,
// and waits out outages of up to 90 minutes.
const restorePauseMax = 2 * time.Hour

// RestoreVersion serves POST /v1/contents/version.
func (h *Handler) RestoreVersion(w http.ResponseWriter, r *http.Request, q RestoreVersionQuery) error {
	if err := h.checkMode(q.Mode); err != nil {
		return err
	}
	intake.AllowPauses(w, restorePauseMax)
	record, content, err := DecodeLine(r.Body)
	if err != nil {
		return route.BadRequest("%.200v", err)
	}
	v, err := record.parse()
	if err != nil {
		return route.BadRequest("invalid version of object %.80q: %v", record.Key, err)
	}
	if q.Key != record.Key {
		return route.BadRequest("key=%.80q: the body has the key %.80q", q.Key, record.Key)
	}

	out, err := h.restoreVersion(r.Context(), q, v, content)
	overwrites := q.Mode == object.RestoreReplace || q.Mode == object.RestoreRepair
	switch {
	case overwrites && isAny(err, object.ErrPrecondition, model.ErrStateChanged):
		out, err = RestoredVersion{Outcome: object.Kept}, nil // a retry would overwrite what a client has just written
	case isAny(err, object.ErrPrecondition, model.ErrStateChanged, object.ErrNoSuchKey, object.ErrConflict):
		err = errKeyChanged(q.Key)
	}
	return h.respond(w, r, out, err)
}

func (h *Handler) restoreVersion(ctx context.Context, q RestoreVersionQuery, v object.ExportedVersion,
	content io.Reader) (out RestoredVersion, err error) {
	b, err := h.findBucket(ctx, q.Bucket, q.BucketID)
	if err != nil {
		return out, err
	}
	plan, err := h.Objects.Restorer().PlanRestore(ctx, b, v, q.Mode)
	out.Outcome = plan.Outcome
	if err != nil {
		return out, err
	}
	if !plan.Writes() {
		return out, nil
	}
	if q.Mode != object.RestoreExact {
		release, err := h.admitObject(ctx, b, v, q.DryRun)
		if err != nil {
			return out, err
		}
		defer release()
	}
	if q.DryRun {
		return out, nil
	}
	info, err := h.Objects.Restorer().Restore(ctx, plan, content)
	out.ID = cmp.Or(info.VersionName, object.NullVersion)
	return out, err
}

// admitObject applies the maximum retention and the quotas, as for a client's write.
func (h *Handler) admitObject(ctx context.Context, b *bucket.Bucket, v object.ExportedVersion, dryRun bool) (
	release func(), err error) {
	if b.ObjectLock != nil && v.Lock.Mode != bucket.NoRetention {
		if err := h.Buckets.CheckRetention(b, v.Lock.RetainUntil()); err != nil {
			return nil, err
		}
	}
	size := quota.Size{Objects: 1, Bytes: v.Size + quota.ObjectMetadataBytes(b, v.Key, v.Headers)}
	return h.Usage.Admit(ctx, quota.WriteRequest{Bucket: b, Replaces: v.Key, Size: size, DryRun: dryRun})
}

package objects

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/readthrough"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/rt"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

// deleteObjectsBodyMax limits the body of DeleteObjects: 1000 keys of 1024 bytes, some of them escaped.
const deleteObjectsBodyMax = 2 << 20

// reserveDeleteMarkerQuota reserves quota for the delete marker that a deletion adds, if any. The reservation
// lasts until done is called. The marker of an existing object may exceed the quota, which adds at most one
// marker to each version that the quota has admitted.
//
// It returns object.ErrNoSuchKey if a place with a trash has no room for a marker that would hide nothing. The deletion
// then succeeds without one, because apps delete keys such as folder markers without checking that they exist.
func (h *Handlers) reserveDeleteMarkerQuota(ctx context.Context, a *access.Authorization, key object.Key,
	version string) (done func(), err error) {
	if h.Ingester.Quotas == nil || version != "" || a.Bucket.Versioning == bucket.Unversioned {
		return func() {}, nil
	}
	w := quota.WriteRequest{
		Bucket: &a.Bucket,
		Marker: true,
		Size:   quota.Size{Bytes: quota.ObjectMetadataBytes(&a.Bucket, key, nil)},
	}
	done, refusal := h.Ingester.Quotas.Admit(ctx, w)
	if refusal == nil {
		return done, nil
	}
	_, err = a.Objects.WithOptions(table.ReadOptions{Consistency: table.ReadAfterWrite}).Head(ctx, a.Bucket.ID, key, "")
	if !errors.Is(err, object.ErrNoSuchKey) {
		return func() {}, err
	}
	if errors.Is(refusal, quota.ErrExceeded) && a.Bucket.Trash {
		return func() {}, err
	} else if errors.Is(refusal, quota.ErrExceeded) {
		refusal = fmt.Errorf("%w for a delete marker; to free up space, delete versions by their IDs", refusal)
	}
	return nil, refusal
}

// reserveDeleteMarkerQuotas calls reserveDeleteMarkerQuota for each object of a DeleteObjects request that
// has not already failed, and records denials in results.
func (h *Handlers) reserveDeleteMarkerQuotas(r *request.Request, a *access.Authorization, list *deleteObjectsRequest,
	results []deleteResult) (done func()) {
	if a.Bucket.Versioning == bucket.Unversioned {
		return func() {}
	}

	admitted := make([]func(), len(results))
	_ = rt.Each(r.Context, r.Env, "admit delete marker", deleteConcurrency, len(results),
		func(ctx context.Context, i int) error {
			if results[i].failure != nil {
				return nil
			}
			var err error
			o := list.objects[i]
			admitted[i], err = h.reserveDeleteMarkerQuota(ctx, a, object.Key(o.key), o.version)
			if errors.Is(err, object.ErrNoSuchKey) {
				results[i].absent = true
			} else if err != nil {
				admitted[i], results[i].failure = nil, s3err.From(err, false)
			}
			return nil
		})

	return func() {
		for _, done := range admitted {
			if done != nil {
				done()
			}
		}
	}
}

// rejectObjectsInImportSource records a failure in results for each object to delete that an import could
// bring back, and returns the indexes of the others.
func (h *Handlers) rejectObjectsInImportSource(r *request.Request, a *access.Authorization,
	list *deleteObjectsRequest, indexes []int, results []deleteResult) (deletable []int) {
	if !readthrough.RestrictsDeletions(r, &a.Bucket) {
		return indexes
	}

	ctxErr := rt.Each(r.Context, r.Env, "ask the source", deleteConcurrency, len(indexes),
		func(ctx context.Context, n int) error {
			key := object.Key(list.objects[indexes[n]].key)
			if err := h.Imports.CheckDeletion(ctx, r, &a.Bucket, key); err != nil {
				results[indexes[n]].failure = s3err.From(err, true)
			}
			return nil
		})

	for _, i := range indexes {
		if ctxErr != nil {
			results[i].failure = s3err.From(readthrough.ErrSource(ctxErr), true)
		} else if results[i].failure == nil {
			deletable = append(deletable, i)
		}
	}
	return deletable
}

// deleteObject handles DeleteObject. A missing object is an error only for a conditional delete.
func (h *Handlers) deleteObject(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if r.Condition.IsSet() && r.Version != "" {
		return errConditionalVersionDelete()
	}
	if err := h.Imports.CheckDeletion(r.Context, r, &a.Bucket, r.Key); err != nil {
		return err
	}

	release, err := h.reserveDeleteMarkerQuota(r.Context, a, r.Key, r.Version)
	if err != nil && !errors.Is(err, object.ErrNoSuchKey) {
		return err
	}
	defer release()

	done := object.RemoveResult{Err: err}
	if err == nil {
		done = a.Objects.Remove(r.Context, &a.Bucket, []object.RemoveRequest{{
			Key:       r.Key,
			Version:   r.Version,
			Bypass:    a.BypassesGovernance(r.Key, r.Version),
			Condition: r.Condition,
			Modified:  r.Modified,
		}})[0]
	}
	if done.Err != nil {
		if f := s3err.From(done.Err, true); f.Name != "NoSuchKey" || len(r.Headers["If-Match"]) > 0 {
			return done.Err
		}
	}

	if done.Marker {
		w.SetHeader("X-Amz-Delete-Marker", "true")
	}
	if done.Version != "" {
		w.SetVersionHeader(&a.Bucket, done.Version)
	}
	return w.SendEmpty(http.StatusNoContent)
}

// errConditionalVersionDelete returns the error for a conditional delete of a specific version. The content of a
// version never changes, so a condition is meaningless.
func errConditionalVersionDelete() error {
	return s3err.New("NotImplemented", "Deleting a specific version cannot be conditional: the version ID "+
		"already identifies the content.")
}

// deleteObjects handles DeleteObjects. A malformed key fails only its own entry, while an unsupported
// condition on any entry fails the whole request.
func (h *Handlers) deleteObjects(w *response.Writer, r *request.Request, a *access.Authorization) error {
	b, err := a.ReadDocument(deleteObjectsBodyMax, request.DigestsRequired)
	if err != nil {
		return err
	}
	list, err := parseDeleteObjects(b)
	if err != nil {
		return err
	}

	// Each entry is authorized by itself, and a denial fails only that entry.
	results := make([]deleteResult, len(list.objects))
	for i := range list.objects {
		if err := authorizeDelete(r, a, &list.objects[i]); err != nil {
			results[i].failure = s3err.From(err, true)
		}
	}

	// A thousand deletions can take longer than clients wait for a response, if each costs a hard disk several seeks.
	err = w.RunWithKeepAlive(func() error {
		h.deleteAuthorized(r, a, &list, results)
		return nil
	})
	if err != nil {
		return err
	}

	hasFailedInServer := func(d deleteResult) bool { return d.failure != nil && d.failure.Status >= 500 }
	if i := slices.IndexFunc(results, hasFailedInServer); i >= 0 { // the response omits the cause
		r.Env.Warn("failed to delete objects", "request", r.ID, "bucket", r.BucketName, "error", results[i].failure)
	}
	h.auditDeletions(w, &list, results)
	return w.SendXMLResult("DeleteResult", func(d *s3xml.Writer) { list.writeResult(d, results) })
}

// deleteAuthorized deletes the objects of a DeleteObjects request that have no failure in results yet.
func (h *Handlers) deleteAuthorized(r *request.Request, a *access.Authorization, list *deleteObjectsRequest,
	results []deleteResult) {
	release := h.reserveDeleteMarkerQuotas(r, a, list, results)
	defer release()

	// Unconditional deletions share one batch, whereas each condition needs a write of its own.
	var plain, conditional []int
	for i := range list.objects {
		switch {
		case results[i].failure != nil:
		case list.objects[i].etag != "":
			conditional = append(conditional, i)
		default:
			plain = append(plain, i)
		}
	}
	deleteUnconditional(r, a, list, h.rejectObjectsInImportSource(r, a, list, plain, results), results)
	deleteIfETagMatches(r, a, list, h.rejectObjectsInImportSource(r, a, list, conditional, results), results)
}

// auditDeletions writes an audit log entry for each object of a DeleteObjects request.
func (h *Handlers) auditDeletions(w *response.Writer, list *deleteObjectsRequest, results []deleteResult) {
	if h.Audit == nil {
		return
	}
	e := w.AuditEntry()
	e.Batch = true
	e.Received = 0
	e.Source = ""
	for i, d := range results {
		e.Object = list.objects[i].key
		e.Status = http.StatusNoContent
		e.Error = ""
		e.Version = list.objects[i].version
		if d.failure != nil {
			e.Status, e.Error = d.failure.Status, d.failure.Name
		}
		h.Audit(e)
	}
}

// deleteResult is the outcome for one object of a DeleteObjects request.
type deleteResult struct {
	object.RemoveResult
	failure *s3err.Error // nil on success
	absent  bool         // the object does not exist, and must not get a delete marker
}

// toRemoval converts an entry of a DeleteObjects request to a removal for the store.
func toRemoval(a *access.Authorization, o objectIdentifier) object.RemoveRequest {
	r := object.RemoveRequest{
		Key:       object.Key(o.key),
		Version:   access.NormalizeVersion(&a.Bucket, o.version),
		Condition: object.Condition{ETag: o.etag},
	}
	r.Bypass = r.Version != "" && a.BypassesGovernance(r.Key, r.Version)
	return r
}

// deleteUnconditional deletes the objects at the given indexes in one batch. A missing object is not an
// error.
func deleteUnconditional(r *request.Request, a *access.Authorization, list *deleteObjectsRequest, indexes []int,
	results []deleteResult) {
	indexes = slices.DeleteFunc(indexes, func(i int) bool { return results[i].absent })
	if len(indexes) == 0 {
		return
	}
	all := make([]object.RemoveRequest, len(indexes))
	for n, i := range indexes {
		all[n] = toRemoval(a, list.objects[i])
	}

	for n, result := range a.Objects.Remove(r.Context, &a.Bucket, all) {
		results[indexes[n]].RemoveResult = result
		if result.Err == nil {
			continue
		}
		if errors.Is(result.Err, object.ErrBadVersion) {
			results[indexes[n]].failure = s3err.Wrap("NoSuchVersion", "", result.Err)
		} else if f := s3err.From(result.Err, true); f.Name != "NoSuchKey" {
			results[indexes[n]].failure = f
		}
	}
}

// deleteConcurrency limits how many objects of one DeleteObjects request are checked or conditionally deleted
// at a time.
const deleteConcurrency = 16

// deleteIfETagMatches deletes each object at the given indexes if its ETag matches the request's.
func deleteIfETagMatches(r *request.Request, a *access.Authorization, list *deleteObjectsRequest, indexes []int,
	results []deleteResult) {
	_ = rt.Each(r.Context, r.Env, "delete object", deleteConcurrency, len(indexes), func(ctx context.Context,
		n int) error {
		o := list.objects[indexes[n]]
		result := a.Objects.Remove(ctx, &a.Bucket, []object.RemoveRequest{toRemoval(a, o)})[0]
		results[indexes[n]].RemoveResult = result
		if result.Err != nil {
			results[indexes[n]].failure = s3err.From(result.Err, true)
		}
		return nil
	})
}

// authorizeDelete validates and authorizes one entry of a DeleteObjects request. An entry with an ETag also
// requires permission to read the object.
func authorizeDelete(r *request.Request, a *access.Authorization, o *objectIdentifier) error {
	if err := request.CheckObjectKey(o.key); err != nil {
		return err
	}
	version := access.NormalizeVersion(&a.Bucket, o.version)
	if o.etag != "" {
		if version != "" {
			return errConditionalVersionDelete()
		}
		if err := a.Check(&a.Bucket, "s3:GetObject", object.Key(o.key)); err != nil {
			return err
		}
	}
	return a.CheckVersion(r.Op.Action, object.Key(o.key), version)
}

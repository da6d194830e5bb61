package s3

import (
	"context"
	"errors"
	"net/http"

	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// fullObject is the checksum type of an object that was written in one request.
const fullObject = "FULL_OBJECT"

// defaultChecksum is the checksum algorithm used if the client specifies none.
//
// Source: "Checking object integrity in Amazon S3" in the S3 user guide.
const defaultChecksum = auth.CRC64NVME

// putObject handles the S3 PutObject operation.
func (c *request) putObject() error {
	headers, err := c.newObjectHeaders()
	if err != nil {
		return err
	}
	if err := c.applyLockHeaders(); err != nil {
		return err
	}
	body, err := c.newVerifyingReader(fullObject)
	if err != nil {
		return err
	}
	if err := c.reserveObjectQuota(headers, body.size); err != nil {
		return err
	}
	c.write.Deduplicate, c.write.Modified = c.mayDeduplicate(), c.modified
	info, err := c.objects.Put(c.ctx, &c.bucket, c.key, headers, body.size, body, c.write)
	if err != nil {
		return body.preferReadError(err)
	}
	c.setHeader("Etag", quoteETag(info.ETag))
	c.setNewVersionHeader(info.VersionName)
	c.setChecksumHeaders(info.Checksums)
	c.setExpirationHeader(&info)
	return c.sendEmpty(http.StatusOK)
}

// deleteObject handles DeleteObject. A missing object is an error only for a conditional delete.
func (c *request) deleteObject() error {
	if c.write.Condition.IsSet() && c.version != "" {
		return errConditionalVersionDelete()
	}
	release, err := c.reserveDeleteMarkerQuota(c.ctx, c.key, c.version)
	if err != nil {
		return err
	}
	defer release()
	done := c.objects.Remove(c.ctx, &c.bucket, []object.RemoveRequest{{Key: c.key, Version: c.version,
		Bypass: c.bypassesGovernance(c.key, c.version), Condition: c.write.Condition, Modified: c.modified}})[0]
	if done.Err != nil {
		if f := toAPIError(done.Err, true); f.name != "NoSuchKey" || len(c.headers["If-Match"]) > 0 {
			return done.Err
		}
	}
	if done.Marker {
		c.setHeader("X-Amz-Delete-Marker", "true")
	}
	if done.Version != "" {
		c.setVersionHeader(done.Version)
	}
	return c.sendEmpty(http.StatusNoContent)
}

// errConditionalVersionDelete returns the error for a conditional delete of a specific version. The content of a
// version never changes, so a condition is meaningless.
func errConditionalVersionDelete() error {
	return newError("NotImplemented", "Deleting a specific version cannot be conditional: the version ID "+
		"already identifies the content.")
}

// deleteObjects handles DeleteObjects. A malformed key fails only its own entry, while an unsupported
// condition on any entry fails the whole request.
func (c *request) deleteObjects() error {
	b, err := c.readBufferedBody(deleteObjectsBodyMax, digestsRequired)
	if err != nil {
		return err
	}
	list, err := parseDeleteObjects(b)
	if err != nil {
		return err
	}
	results := make([]deleteResult, len(list.objects))
	for i := range list.objects {
		if err := c.authorizeDelete(&list.objects[i]); err != nil {
			results[i].failure = toAPIError(err, true)
		}
	}
	release := c.reserveDeleteMarkerQuotas(&list, results)
	defer release()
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
	c.deleteUnconditional(&list, c.rejectObjectsInImportSource(&list, plain, results), results)
	c.deleteIfETagMatches(&list, c.rejectObjectsInImportSource(&list, conditional, results), results)
	c.auditDeletions(&list, results)
	return c.sendXMLResult(func(d *xmlWriter) { list.writeResult(d, results) })
}

// auditDeletions writes an audit log entry for each object of a DeleteObjects request.
func (c *request) auditDeletions(list *deleteObjectsRequest, results []deleteResult) {
	if c.h.audit == nil {
		return
	}
	e := c.auditEntry()
	e.Batch, e.Received, e.Source = true, 0, ""
	for i, d := range results {
		e.Object, e.Status, e.Error = list.objects[i].key, http.StatusNoContent, ""
		e.Version = list.objects[i].version
		if d.failure != nil {
			e.Status, e.Error = d.failure.status, d.failure.name
		}
		c.h.audit(e)
	}
}

// deleteResult is the outcome for one object of a DeleteObjects request.
type deleteResult struct {
	object.RemoveResult
	failure *apiError // nil on success
}

// toRemoval converts an entry of a DeleteObjects request to a removal for the store.
func (c *request) toRemoval(o objectIdentifier) object.RemoveRequest {
	r := object.RemoveRequest{Key: object.Key(o.key), Version: normalizeVersion(&c.bucket, o.version),
		Condition: object.Condition{ETag: o.etag}}
	r.Bypass = r.Version != "" && c.bypassesGovernance(r.Key, r.Version)
	return r
}

// deleteUnconditional deletes the objects at the given indexes in one batch. A missing object is not an
// error.
func (c *request) deleteUnconditional(list *deleteObjectsRequest, indexes []int, results []deleteResult) {
	if len(indexes) == 0 {
		return
	}
	all := make([]object.RemoveRequest, len(indexes))
	for n, i := range indexes {
		all[n] = c.toRemoval(list.objects[i])
	}
	for n, r := range c.objects.Remove(c.ctx, &c.bucket, all) {
		results[indexes[n]].RemoveResult = r
		if r.Err == nil {
			continue
		}
		if errors.Is(r.Err, object.ErrBadVersion) {
			results[indexes[n]].failure = wrapError("NoSuchVersion", "", r.Err)
		} else if f := toAPIError(r.Err, true); f.name != "NoSuchKey" {
			results[indexes[n]].failure = f
		}
	}
}

// deleteConcurrency limits how many objects of one DeleteObjects request are checked or conditionally deleted
// at a time.
const deleteConcurrency = 16

// deleteIfETagMatches deletes each object at the given indexes if its ETag matches the request's.
func (c *request) deleteIfETagMatches(list *deleteObjectsRequest, indexes []int, results []deleteResult) {
	_ = rt.Each(c.ctx, c.h.env, "delete object", deleteConcurrency, len(indexes), func(ctx context.Context,
		n int) error {
		o := list.objects[indexes[n]]
		r := c.objects.Remove(ctx, &c.bucket, []object.RemoveRequest{c.toRemoval(o)})[0]
		if results[indexes[n]].RemoveResult = r; r.Err != nil {
			results[indexes[n]].failure = toAPIError(r.Err, true)
		}
		return nil
	})
}

// authorizeDelete validates and authorizes one entry of a DeleteObjects request. An entry with an ETag also
// requires permission to read the object.
func (c *request) authorizeDelete(o *objectIdentifier) error {
	if err := checkObjectKey(o.key); err != nil {
		return err
	}
	version := normalizeVersion(&c.bucket, o.version)
	if o.etag != "" {
		if version != "" {
			return errConditionalVersionDelete()
		}
		if err := c.authorizeAction(&c.bucket, "s3:GetObject", object.Key(o.key)); err != nil {
			return err
		}
	}
	return c.authorizeVersionAction(c.op.action, object.Key(o.key), version)
}

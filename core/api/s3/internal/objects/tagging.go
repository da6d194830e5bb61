package objects

import (
	"errors"
	"maps"
	"net/http"
	"strconv"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	s3client "granary/core/s3/client"
	"granary/core/s3/tagging"
	"granary/core/service/quota"
	"granary/core/store/object"
)

// headersWithTags returns a copy of the request headers with x-amz-tagging set to tags, for policy
// evaluation.
func headersWithTags(r *request.Request, tags string) http.Header {
	fields := maps.Clone(r.Headers)
	fields[object.HeaderTagging] = []string{tags}
	return fields
}

// setTagCountHeader sets x-amz-tagging-count if the client is allowed to read the object's tags.
func setTagCountHeader(w *response.Writer, r *request.Request, a *access.Authorization, info *object.Info) {
	n := len(backend.TagsOf(info))
	isWanted := n > 0 || len(r.Headers[s3client.HeaderCountTags]) > 0
	if isWanted && a.Allows("s3:GetObjectTagging", info) {
		w.SetHeader("X-Amz-Tagging-Count", strconv.Itoa(n))
	}
}

// getObjectTags handles the S3 GetObjectTagging operation.
func getObjectTags(w *response.Writer, r *request.Request, a *access.Authorization) error {
	info, err := a.Objects.Head(r.Context, a.Bucket.ID, r.Key, r.Version)
	if err == nil {
		err = a.RecheckIfTagsChanged(&a.Bucket, access.ActionForVersion(r.Op.Action, r.Version), &info, a.Tags)
	}
	if err != nil {
		return taggingError(err)
	}
	w.SetVersionHeader(&a.Bucket, info.VersionName)
	return w.SendXMLResult("Tagging", func(d *s3xml.Writer) { d.WriteTagging(backend.TagsOf(&info)) })
}

// putObjectTags handles PutObjectTagging. It authorizes the request after reading the body, because the
// policy may depend on the new tags.
func (h *Handlers) putObjectTags(w *response.Writer, r *request.Request, a *access.Authorization) error {
	tags, err := a.ReadTags(tagging.ObjectMax)
	if err != nil {
		return err
	}
	if err := a.Evaluate(&a.Bucket, access.ActionForVersion(r.Op.Action, r.Version), r.Key,
		headersWithTags(r, tags.String()),
		a.LazyTags(&a.Bucket, r.Key, r.Version)); err != nil {
		return err
	}
	return h.setTags(w, r, a, tags, http.StatusOK)
}

// deleteObjectTags handles the S3 DeleteObjectTagging operation.
func (h *Handlers) deleteObjectTags(w *response.Writer, r *request.Request, a *access.Authorization) error {
	return h.setTags(w, r, a, nil, http.StatusNoContent)
}

// setTags replaces the tags of the requested object or version, and responds with the given status.
func (h *Handlers) setTags(w *response.Writer, r *request.Request, a *access.Authorization, tags tagging.Set,
	status int) error {

	reservation := h.Ingester.NewReservation(r, a)
	defer reservation.Release()
	if err := reserveTagQuota(r, a, reservation, tags.String()); err != nil {
		return err
	}
	name, err := a.Objects.SetTags(r.Context, &a.Bucket, r.Key, r.Version, tags.String())
	if err != nil {
		return taggingError(err)
	}
	w.SetVersionHeader(&a.Bucket, name)
	return w.SendEmpty(status)
}

// taggingError returns the error of an object tagging operation. As in S3, these operations report a delete marker
// as MethodNotAllowed even if it is the current version.
func taggingError(err error) error {
	if _, ok := errors.AsType[*object.DeleteMarkerError](err); ok {
		return s3err.Wrap("MethodNotAllowed", "", err)
	}
	return err
}

// reserveTagQuota reserves quota for an object's new tags. Tags that are no longer than the current tags are always
// admitted.
func reserveTagQuota(r *request.Request, a *access.Authorization, reservation *ingest.Reservation, tags string) error {
	if tags == "" {
		return nil
	}
	charge := func(tags string) int64 {
		return quota.ObjectMetadataBytes(&a.Bucket, r.Key, object.WithTagging(nil, tags))
	}
	err := reservation.Reserve("", 0, charge(tags)-charge(""))
	if !errors.Is(err, quota.ErrExceeded) {
		return err
	}

	// Only at the quota's limit is it worth a round trip to credit the current tags.
	info, err := a.Objects.Head(r.Context, a.Bucket.ID, r.Key, r.Version)
	if err != nil {
		return err
	}
	return reservation.Reserve("", 0, max(0, charge(tags)-charge(object.TaggingOf(info.Headers))))
}

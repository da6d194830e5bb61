package objects

import (
	"net/http"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/store/object"
)

// putObject handles the S3 PutObject operation.
func (h *Handlers) putObject(w *response.Writer, r *request.Request, a *access.Authorization) error {
	headers, err := ingest.NewObjectHeaders(r, a)
	if err != nil {
		return err
	}
	lock, err := h.Ingester.ParseLockHeaders(r, a)
	if err != nil {
		return err
	}
	body, err := r.OpenBody(request.FullObject)
	if err != nil {
		return err
	}

	reservation := h.Ingester.NewReservation(r, a)
	defer reservation.Release()
	if err := reservation.ReserveObject(headers, body.Size); err != nil {
		return err
	}

	options := object.WriteOptions{
		Condition:   r.Condition,
		Lock:        lock,
		Deduplicate: a.MayDeduplicate(),
		Modified:    r.Modified,
	}
	info, err := a.Objects.Put(r.Context, &a.Bucket, r.Key, headers, body.Size, body, options)
	if err != nil {
		return body.PreferReadError(err)
	}
	w.SetHeader("Etag", response.QuoteETag(info.ETag))
	w.SetNewVersionHeader(info.VersionName)
	w.SetChecksumHeaders(info.Checksums)
	w.SetExpirationHeader(&a.Bucket, &info)
	return w.SendEmpty(http.StatusOK)
}

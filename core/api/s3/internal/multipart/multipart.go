package multipart

import (
	"net/http"
	"net/url"
	"slices"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/object"
)

// createUpload handles the S3 CreateMultipartUpload operation.
func (h *Handlers) createUpload(w *response.Writer, r *request.Request, a *access.Authorization) error {
	headers, err := ingest.NewObjectHeaders(r, a)
	if err != nil {
		return err
	}
	algo, err := auth.ParseAlgorithm(r.Headers.Get("X-Amz-Checksum-Algorithm"))
	if err != nil {
		return err
	}
	typ, err := auth.ParseChecksumType(r.Headers.Get("X-Amz-Checksum-Type"), algo)
	if err != nil {
		return err
	}
	lock, err := h.Ingester.ParseLockHeaders(r, a)
	if err != nil {
		return err
	}
	policyHeaders := encodeUploadRequest(r)

	// The upload's row counts against the quota, although it has no content yet.
	reservation := h.Ingester.NewReservation(r, a)
	defer reservation.Release()
	size := object.EstimateQuotaBytes(r.Key, headers) + int64(len(policyHeaders))
	if err := reservation.Reserve("", 0, size); err != nil {
		return err
	}

	id, err := a.Objects.Uploads().CreateUpload(r.Context, a.Bucket.ID, r.Key, headers, algo.String(), typ.String(),
		r.SSEC, object.UploadOptions{Lock: lock, Modified: r.Modified, Request: policyHeaders})
	if err != nil {
		return err
	}

	w.SetAbortHeaders(&a.Bucket, r.Env.Wall())
	if algo != auth.NoAlgorithm {
		w.SetHeader("X-Amz-Checksum-Algorithm", algo.String())
		w.SetHeader("X-Amz-Checksum-Type", typ.String())
	}
	return w.SendXMLResult("InitiateMultipartUploadResult", func(d *s3xml.Writer) {
		d.WriteText("Bucket", r.BucketName)
		d.WriteText("Key", string(r.Key))
		d.WriteText("UploadId", id.String())
	})
}

// parseUploadIDAndPartNumber parses the uploadId and partNumber query parameters.
func parseUploadIDAndPartNumber(r *request.Request) (object.UploadID, int, error) {
	n, err := request.ParsePartNumber(r.Params.Get("partNumber"))
	if err != nil {
		return object.UploadID{}, 0, err
	}
	id, err := r.UploadID()
	return id, n, err
}

// uploadPart handles the S3 UploadPart operation.
func (h *Handlers) uploadPart(w *response.Writer, r *request.Request, a *access.Authorization) error {
	id, n, err := parseUploadIDAndPartNumber(r)
	if err != nil {
		return err
	}
	body, err := r.OpenBody("")
	if err != nil {
		return err
	}

	reservation := h.Ingester.NewReservation(r, a)
	defer reservation.Release()
	if err := reservation.ReservePart(body.Size); err != nil {
		return err
	}

	part, err := a.Objects.Uploads().PutPart(r.Context, a.Bucket.ID, r.Key, id, n, body.Size, body,
		object.PartOptions{Deduplicate: a.MayDeduplicate()})
	if err != nil {
		return body.PreferReadError(err)
	}

	w.SetHeader("Etag", response.QuoteETag(part.ETag))
	sums := part.Checksums
	if sent := body.SentAlgorithm(); sent != auth.NoAlgorithm {
		sums = checksumsOf(sums, sent.String())
	}
	w.SetChecksumHeaders(sums)
	return w.SendEmpty(http.StatusOK)
}

// abortUpload handles the S3 AbortMultipartUpload operation.
func abortUpload(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	id, err := r.UploadID()
	if err != nil {
		return err
	}
	return a.Objects.Uploads().AbortUpload(r.Context, a.Bucket.ID, r.Key, id)
}

// checksumsOf returns the checksum with the given algorithm, if any. A part stores further checksums that its
// upload may need, which S3 does not report.
func checksumsOf(sums []object.Checksum, algo string) []object.Checksum {
	if i := slices.IndexFunc(sums, func(s object.Checksum) bool { return s.Algo == algo }); i >= 0 {
		return sums[i : i+1]
	}
	return nil
}

// encodeUploadRequest returns the headers of a CreateMultipartUpload request that a policy may test when it
// authorizes the upload's parts and completion. Clients cannot repeat them with those requests.
func encodeUploadRequest(r *request.Request) string {
	values := url.Values{}
	for _, name := range policy.UploadHeaderNames {
		if sent := r.Headers[name]; len(sent) > 0 {
			values[name] = sent
		}
	}
	return values.Encode()
}

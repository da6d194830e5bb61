package multipart

import (
	"context"
	"io"
	"strconv"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// uploadPartCopy handles the S3 UploadPartCopy operation.
func (h *Handlers) uploadPartCopy(w *response.Writer, r *request.Request, a *access.Authorization) error {
	id, n, err := parseUploadIDAndPartNumber(r)
	if err != nil {
		return err
	}
	src, use, err := h.Ingester.ResolveCopySource(w, r, a)
	if err != nil {
		return err
	}
	if err := applyCopyRange(r, &src); err != nil {
		return err
	}

	reservation := h.Ingester.NewReservation(r, a)
	defer reservation.Release()
	ingest.ReserveWhenSourceFound(&src, reservation.ReservePart)

	// Each part stores a checksum in the upload's algorithm, so the algorithm must be known before the source
	// is read.
	_, _, up, err := a.Objects.Uploads().ListParts(r.Context, a.Bucket.ID, r.Key, id, object.PartMax, 1)
	if err != nil {
		return err
	}
	algo, err := auth.ParseAlgorithm(up.Algo)
	if err != nil {
		return err
	}
	src.Body = func(content io.Reader) object.Body { return r.NewCopyBody(content, algo, "") }

	var part object.PartInfo
	err = ingest.RunCopy(w, a, use, func(ctx context.Context) (err error) {
		part, err = a.Objects.Uploads().CopyPart(ctx, a.Bucket.ID, r.Key, id, n, src,
			object.PartOptions{Deduplicate: a.MayDeduplicate()})
		return err
	})
	if err != nil {
		return ingest.CopySourceError(err, &src)
	}

	return w.SendXMLResult("CopyPartResult", func(d *s3xml.Writer) {
		d.WriteTime("LastModified", part.Modified)
		d.WriteETag(part.ETag)
		d.WritePartChecksums(checksumsOf(part.Checksums, up.Algo))
	})
}

// applyCopyRange applies the x-amz-copy-source-range header to src. The range must lie within the source
// object.
func applyCopyRange(r *request.Request, src *object.CopySource) error {
	value := r.Headers.Get("X-Amz-Copy-Source-Range")
	if value == "" {
		return nil
	}

	s := request.ParseRange(value)
	if !s.Ranged || s.First < 0 || s.Last < 0 || s.Last == request.MaxOffset {
		return s3err.InvalidArgument("x-amz-copy-source-range", s3err.Sanitize(value),
			"The value must have the form bytes=first-last.")
	}
	src.Start, src.End = s.First, s.Last+1
	if src.End-src.Start > object.PutMax {
		return s3err.New("EntityTooLarge", "").AddDetail("MaxSizeAllowed", strconv.FormatInt(object.PutMax, 10))
	}

	// The size of the source is known only when the copy has found it.
	check := src.Check
	src.Check = func(info object.Info) error {
		if err := check(info); err != nil {
			return err
		}
		size := " the end of the source object, which has " + strconv.FormatInt(info.Size, 10) + " bytes."
		switch {
		case s.First >= info.Size:
			return s3err.New("InvalidRequest", "The range begins after"+size)
		case s.Last >= info.Size:
			return s3err.InvalidArgument("x-amz-copy-source-range", s3err.Sanitize(value),
				"The range extends beyond"+size)
		}
		return nil
	}
	return nil
}

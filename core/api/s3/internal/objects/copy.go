package objects

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/acl"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/auth"
	"granary/core/s3/importstate"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// copyObject handles the S3 CopyObject operation.
func (h *Handlers) copyObject(w *response.Writer, r *request.Request, a *access.Authorization) error {
	src, use, err := h.Ingester.ResolveCopySource(w, r, a)
	if err != nil {
		return err
	}
	lock, err := h.Ingester.ParseLockHeaders(r, a)
	if err != nil {
		return err
	}
	if requestsMove(r) {
		return h.moveObject(w, r, a, src, use, lock)
	}

	replaced, err := replacedHeaders(r, a)
	if err != nil {
		return err
	}
	algo, err := auth.ParseAlgorithm(r.Headers.Get("X-Amz-Checksum-Algorithm"))
	if err != nil {
		return err
	}

	if src.Bucket == a.Bucket.ID && src.Key == r.Key && src.Version == "" && replaced == nil &&
		algo == auth.NoAlgorithm && r.Headers[object.HeaderClass] == nil && !usesSSEC(r) &&
		!r.ReplacesTags() && r.Headers[request.HeaderRedirect] == nil && r.Headers[response.HeaderSSE] == nil {
		return s3err.New("InvalidRequest", "Copying an object to itself must change something: replace its "+
			"metadata or tags, encrypt it, or specify a storage class, a redirect location or a checksum algorithm.")
	}
	headers := copiedHeaders(r, a, &src, &use.Bucket, replaced)

	reservation := h.Ingester.NewReservation(r, a)
	defer reservation.Release()
	ingest.ReserveWhenSourceFound(&src, func(size int64) error { return reservation.ReserveObject(*headers, size) })

	// A copy shares the blocks of its source, unless a new checksum or SSE-C requires reading the content.
	src.Sums = copiedChecksums
	if algo != auth.NoAlgorithm || usesSSEC(r) {
		forceStreamingCopy(r, algo, &src)
	}

	var info object.Info
	options := object.WriteOptions{Condition: r.Condition, Lock: lock}
	err = ingest.RunCopy(w, a, use, func(ctx context.Context) (err error) {
		info, err = a.Objects.Copier().Copy(ctx, &a.Bucket, r.Key, src, headers, options)
		if errors.Is(err, auth.ErrUnknownAlgorithm) { // the checksum can be computed only by reading the data
			forceStreamingCopy(r, algo, &src)
			info, err = a.Objects.Copier().Copy(ctx, &a.Bucket, r.Key, src, headers, options)
		}
		return err
	})
	if err != nil {
		return ingest.CopySourceError(err, &src)
	}
	return sendCopyResult(w, a, &info)
}

// sendCopyResult sends the response to a successful CopyObject request.
func sendCopyResult(w *response.Writer, a *access.Authorization, info *object.Info) error {
	w.SetExpirationHeader(&a.Bucket, info)
	w.SetVersionHeader(&a.Bucket, info.VersionName)
	return w.SendXMLResult("CopyObjectResult", func(d *s3xml.Writer) {
		d.WriteTime("LastModified", info.Modified())
		d.WriteETag(info.ETag)
		d.WriteChecksums(info.Checksums)
	})
}

// copiedChecksums returns the checksums of a copy. Full-object checksums of the source are kept. As in S3, a
// composite checksum is replaced by a checksum of the whole content.
//
// Errors: auth.ErrUnknownAlgorithm if that requires reading the content.
func copiedChecksums(source object.Info, parts []object.PartInfo) ([]object.Checksum, error) {
	sums := slices.Clone(source.Checksums)
	for i, sum := range sums {
		if sum.Type == request.FullObject {
			continue
		}
		algo, err := auth.ParseAlgorithm(sum.Algo)
		if err != nil {
			return nil, err
		}
		if sums[i].Value, err = ingest.CombineChecksums(algo, auth.FullObject, parts); err != nil {
			return nil, err
		}
		sums[i].Type = request.FullObject
	}
	return sums, nil
}

// usesSSEC reports whether the source or destination of a copy uses SSE-C, so that the data must be decrypted
// or encrypted.
func usesSSEC(r *request.Request) bool { return r.SSEC != nil || r.SourceSSEC != nil }

// forceStreamingCopy makes a copy stream its data through this node to recompute checksums. If algo is not set,
// the source's checksum algorithm is used.
func forceStreamingCopy(r *request.Request, algo auth.Algorithm, src *object.CopySource) {
	check := src.Check
	src.Check = func(info object.Info) error {
		if algo == auth.NoAlgorithm && len(info.Checksums) > 0 {
			algo, _ = auth.ParseAlgorithm(info.Checksums[0].Algo)
		}
		return check(info)
	}
	src.Body = func(content io.Reader) object.Body { return r.NewCopyBody(content, algo, request.FullObject) }
}

// replacedHeaders returns the headers that replace the source's headers in a copy, or nil to keep them.
func replacedHeaders(r *request.Request, a *access.Authorization) (*[]object.Header, error) {
	if value := r.Headers.Get("X-Amz-Tagging-Directive"); value != "" && value != "COPY" && !r.ReplacesTags() {
		return nil, s3err.InvalidArgument("x-amz-tagging-directive", s3err.Sanitize(value),
			"The value must be COPY or REPLACE.")
	}
	switch value := r.Headers.Get("X-Amz-Metadata-Directive"); value {
	case "", "COPY":
		return nil, request.CheckRedirectLocation(strings.Join(r.Headers[request.HeaderRedirect], ","))
	case "REPLACE":
		headers, err := ingest.StoredHeaders(r, a)
		return &headers, err
	default:
		return nil, s3err.InvalidArgument("x-amz-metadata-directive", s3err.Sanitize(value),
			"The value must be COPY or REPLACE.")
	}
}

// copiedHeaders returns a pointer to the headers of a copy, which is filled in once the source is found. They
// are the replacement headers, or the source's headers with the request's storage class, plus the tags and
// the ACL.
func copiedHeaders(r *request.Request, a *access.Authorization, src *object.CopySource, from *bucket.Bucket,
	replaced *[]object.Header) *[]object.Header {
	headers, check := new([]object.Header), src.Check
	src.Check = func(info object.Info) error {
		if err := check(info); err != nil {
			return err
		}
		if replaced != nil {
			*headers = *replaced
		} else {
			*headers = copySourceHeaders(r, a, &info)
		}
		tags, err := copiedTags(r, a, from, src.Version, &info)
		if err == nil {
			*headers, err = acl.ApplyToNewObject(r, a, object.WithTagging(*headers, tags))
		}
		return err
	}
	return headers
}

// copySourceHeaders returns the source's headers with the request's storage class and redirect location. As in
// S3, a copy never inherits these two. Nor is it an import's.
func copySourceHeaders(r *request.Request, a *access.Authorization, info *object.Info) []object.Header {
	headers := slices.DeleteFunc(slices.Clone(info.Headers), func(h object.Header) bool {
		return h.Name == object.HeaderClass || h.Name == request.HeaderRedirect || h.Name == importstate.HeaderMark
	})
	if class := r.Headers.Get(object.HeaderClass); class != "" && class != object.ClassStandard {
		headers = append(headers, object.Header{Name: object.HeaderClass, Value: class})
	}
	if location := strings.Join(r.Headers[request.HeaderRedirect], ","); location != "" {
		headers = append(headers, object.Header{Name: request.HeaderRedirect, Value: location})
	}
	return ingest.WithDefaultClass(a, headers)
}

// copiedTags returns the tags of a copy, taken from the request or the source according to
// x-amz-tagging-directive.
func copiedTags(r *request.Request, a *access.Authorization, from *bucket.Bucket, version string,
	source *object.Info) (string, error) {
	if r.ReplacesTags() {
		return ingest.RequestTags(r, a)
	}
	tags := object.TaggingOf(source.Headers)
	if tags == "" {
		return "", nil
	}
	if err := a.Evaluate(from, access.ActionForVersion("s3:GetObjectTagging", version), source.Key, r.Headers,
		access.LoadedTags(source)); err != nil {
		return "", err
	}
	return tags, a.RequireWithHeaders("s3:PutObjectTagging", headersWithTags(r, tags))
}

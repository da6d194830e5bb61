package objects

import (
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/store/object"
)

// checkConditions returns PreconditionFailed or NotModified if the object fails the preconditions of a read.
func checkConditions(w *response.Writer, r *request.Request, a *access.Authorization, info *object.Info) error {
	k := r.ParsePreconditions("")
	switch failed := k.FailedHeader(info, r.Env.Wall()); failed {
	case request.IfMatch, request.IfUnmodifiedSince:
		return s3err.New("PreconditionFailed", "").AddDetail("Condition", failed)
	case request.IfNoneMatch, request.IfModifiedSince:
		setValidatorHeaders(w, a, info)
		setFreshnessHeaders(w, r, info)
		return s3err.New("NotModified", "")
	}
	return nil
}

// ifRangeMatches reports whether the Range header applies, because If-Range is absent or matches the object.
func ifRangeMatches(r *request.Request, info *object.Info) bool {
	values := r.Headers["If-Range"]
	if len(values) == 0 {
		return true
	}
	value := strings.TrimSpace(values[0])
	if t, err := http.ParseTime(value); err == nil {
		return info.Modified().Truncate(time.Second).Equal(t)
	}
	return value == response.QuoteETag(info.ETag)
}

// getObject handles GetObject. It sends the response header only after the first block has been read.
func getObject(w *response.Writer, r *request.Request, a *access.Authorization) error {
	s, err := r.ParseReadRange()
	if err != nil {
		return err
	}
	if err := checkResponseOverrides(r); err != nil {
		return err
	}

	o, err := a.Objects.Get(r.Context, a.Bucket.ID, r.Key, objectGetOptions(r, s))
	if err != nil {
		return err
	}
	defer o.Close()
	info := o.Info()
	e, err := checkConditionsAndResolveRange(w, r, a, o, &info, s)
	if err != nil {
		return err
	}

	// Open returns once it has the first block, so that a failure can still be sent as an error document.
	var body io.ReadCloser = http.NoBody
	if e.Length > 0 {
		if body, err = o.Open(r.Context, e.Off, e.Length); err != nil {
			return err
		}
		defer body.Close()
	}

	sendObjectResponseHeader(w, r, a, &info, s, e)
	return w.StreamBody(body, e.Length)
}

// metadataOnlyOptions returns options for a Get that reads the object's metadata and part list but no data.
func metadataOnlyOptions(r *request.Request) object.GetOptions {
	return object.GetOptions{
		Offset:     object.ObjectMax,
		SSEC:       r.SSEC,
		Version:    r.Version,
		IsUnwanted: func(object.Info) bool { return true },
	}
}

// headObject handles HeadObject. It opens the object only to locate a part or to check an SSE-C key.
func headObject(w *response.Writer, r *request.Request, a *access.Authorization) error {
	s, err := r.ParseReadRange()
	if err != nil {
		return err
	}
	if err := checkResponseOverrides(r); err != nil {
		return err
	}

	var info object.Info
	var o backend.Object
	if s.Part > 0 || (s.Ranged && requestsChecksums(r)) || r.SSEC != nil {
		if o, err = a.Objects.Get(r.Context, a.Bucket.ID, r.Key, metadataOnlyOptions(r)); err != nil {
			return err
		}
		defer o.Close()
		info = o.Info()
	} else if info, err = a.Objects.Head(r.Context, a.Bucket.ID, r.Key, r.Version); err != nil {
		return err
	} else if info.Encrypted {
		return object.ErrEncrypted
	}

	e, err := checkConditionsAndResolveRange(w, r, a, o, &info, s)
	if err != nil {
		return err
	}
	sendObjectResponseHeader(w, r, a, &info, s, e)
	return nil
}

// checkConditionsAndResolveRange checks the preconditions of a read and returns the byte range to send. o may
// be nil unless s selects a part, or the request asks for the checksums of a range.
func checkConditionsAndResolveRange(w *response.Writer, r *request.Request, a *access.Authorization, o backend.Object,
	info *object.Info, s request.Range) (request.ByteRange, error) {
	if err := a.RecheckIfTagsChanged(&a.Bucket, access.ActionForVersion(r.Op.Action, r.Version), info,
		a.Tags); err != nil {
		return request.ByteRange{}, err
	}

	// A website must redirect whatever the conditions and the range are, so every response has the location.
	for _, h := range info.Headers {
		if h.Name == request.HeaderRedirect {
			w.SetHeader(h.Name, h.Value)
		}
	}
	if err := checkConditions(w, r, a, info); err != nil {
		return request.ByteRange{}, err
	}
	if s.Ranged && !ifRangeMatches(r, info) {
		s = request.Range{}
	}
	e, err := s.ResolveInObject(o, info.Size)
	if f, ok := err.(*s3err.Error); ok && f.Name == "InvalidRange" {
		f.AddDetail("RangeRequested", s3err.Sanitize(strings.Join(r.Headers["Range"], ",")))
		w.SetHeader("Content-Range", "bytes */"+strconv.FormatInt(info.Size, 10))
	}
	if err == nil && s.Ranged && info.Parts > 0 && requestsChecksums(r) {
		e.Sums = findPartChecksums(o.Parts(), e)
	}
	return e, err
}

// requestsChecksums reports whether a read asks for checksums in its response.
func requestsChecksums(r *request.Request) bool {
	return strings.EqualFold(r.Headers.Get("X-Amz-Checksum-Mode"), "ENABLED")
}

// findPartChecksums returns the checksums of the part that is exactly the range e, or nil if there is no such part.
//
// Source: "Checking object integrity for data uploads" in the S3 user guide.
func findPartChecksums(parts []object.PartInfo, e request.ByteRange) []object.Checksum {
	var off int64
	for _, p := range parts {
		if off == e.Off && p.Size == e.Length {
			sums := slices.Clone(p.Checksums)
			for i := range sums {
				// A client that did not ask for a part could take this type to mean the checksum of the object.
				if sums[i].Type == request.FullObject {
					sums[i].Type = ""
				}
			}
			return sums
		}
		off += p.Size
	}
	return nil
}

// sendObjectResponseHeader sends the status and headers of a GetObject or HeadObject response.
func sendObjectResponseHeader(w *response.Writer, r *request.Request, a *access.Authorization, info *object.Info,
	s request.Range, e request.ByteRange) {
	setObjectHeaders(w, r, a, info)
	if s.Part > 0 && info.Parts > 0 {
		w.SetHeader("X-Amz-Mp-Parts-Count", strconv.Itoa(info.Parts))
	}

	// A part has its own checksum. A range that covers the object has the object's, unless it is the only
	// part of an object whose checksum is composite.
	composite := len(info.Checksums) > 0 && info.Checksums[0].Type != request.FullObject
	isPart := s.Part > 0 || len(e.Sums) > 0
	if e.Length == info.Size && (!isPart || !composite) {
		e.Sums = info.Checksums
	}
	if requestsChecksums(r) {
		w.SetChecksumHeaders(e.Sums)
	}
	w.WriteHeader(setContentRange(w, e, info.Size), e.Length)
}

// objectGetOptions returns the options for Objects.Get, including the offset or part at which reading will
// start. The store takes the part for a number of the upload. It is only a hint, so reading from an upload with gaps
// costs another round trip.
func objectGetOptions(r *request.Request, s request.Range) object.GetOptions {
	o := object.GetOptions{Offset: s.First, Part: s.Part, SSEC: r.SSEC, Version: r.Version}
	if len(r.Headers[request.IfNoneMatch]) > 0 || len(r.Headers[request.IfModifiedSince]) > 0 {
		conditions := r.ParsePreconditions("")
		o.IsUnwanted = func(info object.Info) bool { return conditions.FailedHeader(&info, r.Env.Wall()) != "" }
	}
	if s.First == request.MaxOffset {
		o.Offset = 0
	}
	if hasEnd := s.Ranged && s.Last >= 0 && s.Last != request.MaxOffset; hasEnd {
		o.Length = s.Last - s.First + 1
	}
	return o
}

// setContentRange sets the Content-Range header if e covers only part of the object. It returns the HTTP
// status to send: 206 in that case, and 200 otherwise.
func setContentRange(w *response.Writer, e request.ByteRange, size int64) int {
	if !e.Partial {
		return http.StatusOK
	}
	first, last := strconv.FormatInt(e.Off, 10), strconv.FormatInt(e.Off+e.Length-1, 10)
	w.SetHeader("Content-Range", "bytes "+first+"-"+last+"/"+strconv.FormatInt(size, 10))
	return http.StatusPartialContent
}

package zipdownload

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/lib/mtime"
	"granary/core/lib/zipstream"
	"granary/core/store/object"
)

// withoutReadConditions returns a copy of the headers without those that make a read partial or conditional.
func withoutReadConditions(h http.Header) http.Header {
	h = maps.Clone(h)
	for _, name := range []string{"Range", request.IfMatch, request.IfNoneMatch, request.IfModifiedSince,
		request.IfUnmodifiedSince} {
		h.Del(name)
	}
	return h
}

// newSubrequest returns a request that has been authenticated but not authorized, and the writer for its response.
func (d *download) newSubrequest(ctx context.Context, op *operation.Operation, key object.Key,
	out *subresponse) (*response.Writer, *request.Request) {
	r := d.r.NewSubrequest(ctx, op, key, d.headers)
	return d.w.NewSubresponse(out, r), r
}

// serveSubrequest authorizes a subrequest, calls run, and reports the outcome.
func (d *download) serveSubrequest(w *response.Writer, r *request.Request, run access.Handler) error {
	return d.finishSubrequest(w, r, d.a.ServeSubrequest(w, r, run))
}

// finishSubrequest writes the audit log entry of a subrequest, and adds the object's key to its error.
func (d *download) finishSubrequest(w *response.Writer, r *request.Request, err error) error {
	w.Status = http.StatusOK
	if err != nil {
		f := s3err.From(err, false)
		w.Status, w.ErrorCode = f.Status, f.Name
		if key := s3err.Sanitize(string(r.Key)); key != "" {
			message := fmt.Sprintf("The file %q cannot be downloaded. %s", key, f.ClientMessage())
			err = s3err.Wrap(f.Name, message, f.Cause).AddDetail("Key", key)
		}
	}

	if d.Audit != nil {
		entry := w.AuditEntry()
		entry.Batch = true
		d.Audit(entry)
	}
	return err
}

// copyObject writes the content of entry i to out with a GetObject subrequest. The object must still have the size in
// the index.
//
// Listings lack the file's own date, so copyObject first updates the entry from the response's header, and then calls
// begin. After the content, it calls finish while the subrequest is still subject to revocation.
func (d *download) copyObject(ctx context.Context, i int, out io.Writer, begin func(),
	finish func(context.Context) error) error {
	received := &subresponse{header: http.Header{}, body: out, size: d.entries[i].Size}
	received.onHeader = func() {
		//lint:ignore SA1008 GetObject sets user metadata under lowercase names, as S3 does
		if modified, ok := mtime.Parse(strings.Join(received.header[mtime.Header], ",")); ok {
			d.entries[i].Modified = modified.Unix()
		}
		begin()
	}
	w, r := d.newSubrequest(ctx, operation.GetObject, d.keys[i], received)
	return d.serveSubrequest(w, r, func(w *response.Writer, r *request.Request, a *access.Authorization) error {
		err := access.CallHandler(w, r, a)
		if received.wrongSize {
			return s3err.New("PreconditionFailed", "It was replaced during the download.")
		}
		if err != nil {
			return err
		}
		return finish(r.Context)
	})
}

// discardBody returns the receiver of a response of which only the headers matter.
func discardBody() *subresponse { return &subresponse{header: http.Header{}, body: io.Discard} }

// subresponse receives the response to a subrequest.
type subresponse struct {
	header    http.Header
	body      io.Writer
	size      int64 // the expected length of the body
	wrongSize bool
	onHeader  func() // called when the header is complete and has the expected length; may be nil
}

// Header implements http.ResponseWriter.
func (s *subresponse) Header() http.Header { return s.header }

// WriteHeader implements http.ResponseWriter.
func (s *subresponse) WriteHeader(int) {
	s.wrongSize = s.header.Get("Content-Length") != strconv.FormatInt(s.size, 10)
	if !s.wrongSize && s.onHeader != nil {
		s.onHeader()
	}
}

// Write passes on a body of the expected length, and refuses any other.
func (s *subresponse) Write(p []byte) (int, error) {
	if s.wrongSize {
		return 0, zipstream.ErrSize
	}
	return s.body.Write(p)
}

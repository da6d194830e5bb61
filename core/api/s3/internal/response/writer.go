package response

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"

	"granary/core/api/internal/signer"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/store/object"
)

const (
	// bufferSize is the size in bytes of the buffers for streaming object data and building listings.
	bufferSize = 256 << 10
	// pooledBufferSizeMax is the capacity of the largest buffer that is kept for reuse.
	pooledBufferSizeMax = 1 << 20
)

// Config holds the state that the responses of an endpoint share.
type Config struct {
	Buffers      rt.Pool             // of *[]byte
	LifecycleDay lifecycle.DayLength // for the expiration dates in headers
}

// Writer sends the response to one request, and records its outcome for logs and metrics.
type Writer struct {
	// HTTP is the underlying writer. Handlers set its headers, but send the status and the body through the Writer.
	HTTP http.ResponseWriter
	// EncryptedAtRest makes a successful response report server-side encryption.
	EncryptedAtRest bool

	Status    int    // 0 until the header is sent
	ErrorCode string // the S3 error code of the response, if any
	Sent      int64  // bytes of the body

	// The following fields only appear in the audit log.
	StoredKey    object.Key // the key that was written, if it may differ from the request's
	StoredPolicy string     // the document that PutBucketPolicy has stored

	config           *Config
	request          *request.Request
	interrupter      signer.Interrupter
	keepAliveStarted bool // status 200 and the XML declaration were sent before the result was known
}

// NewWriter returns the Writer for the response to r.
func NewWriter(c *Config, out http.ResponseWriter, r *request.Request) *Writer {
	return &Writer{HTTP: out, config: c, request: r}
}

// NewSubresponse returns the Writer for the response to a subrequest of w's request.
func (w *Writer) NewSubresponse(out http.ResponseWriter, r *request.Request) *Writer {
	return NewWriter(w.config, out, r)
}

// AbortFunc returns a function that interrupts the transfers of the request; see signer.Interrupter.
func (w *Writer) AbortFunc(keepResponse bool) func() {
	return w.interrupter.AbortFunc(w.HTTP, w.request.HTTP, keepResponse)
}

// Interrupted reports whether a function from AbortFunc has been called.
func (w *Writer) Interrupted() bool { return w.interrupter.Interrupted() }

// HasBegun reports whether it is too late to send an error document.
func (w *Writer) HasBegun() bool { return w.Status != 0 && !w.keepAliveStarted }

// HeaderSSE requests server-side encryption at rest, and confirms it in responses.
const HeaderSSE = "X-Amz-Server-Side-Encryption"

// ErrAborted indicates that the response could not be completed after its header was sent.
var ErrAborted = errors.New("the response was truncated")

// SetHeader sets a response header. name must be in canonical form.
func (w *Writer) SetHeader(name, value string) { w.HTTP.Header()[name] = []string{value} }

// WriteHeader sends the response status and headers. length is the Content-Length, or -1 to omit it.
func (w *Writer) WriteHeader(status int, length int64) {
	if length >= 0 {
		w.SetHeader("Content-Length", strconv.FormatInt(length, 10))
	}
	if w.EncryptedAtRest && status < 300 {
		w.SetHeader(HeaderSSE, "AES256")
	}
	w.Status = status
	w.interrupter.BeginResponse(w.HTTP.Header())
	w.HTTP.WriteHeader(status)
}

// SendEmpty sends a response without a body.
func (w *Writer) SendEmpty(status int) error {
	length := int64(0)
	if status == http.StatusNoContent || status == http.StatusNotModified {
		length = -1
	}
	w.WriteHeader(status, length)
	return nil
}

// SendXML sends an XML document as the response, or only the remainder if keep-alive output has already
// begun.
func (w *Writer) SendXML(status int, d *s3xml.Writer) error {
	text := d.Buf
	if w.keepAliveStarted {
		w.Status, text = status, text[len(s3xml.Declaration):]
		if status != http.StatusOK {
			return w.abortWithError(text)
		}
	} else {
		w.SetHeader("Content-Type", "application/xml")
		w.WriteHeader(status, int64(len(text)))
	}
	if w.request.HTTP.Method == http.MethodHead {
		return nil
	}
	if _, err := w.Write(text); err != nil {
		return ErrAborted
	}
	return nil
}

// SendXMLResult sends a 200 response with an XML document. build writes the content of its root element.
func (w *Writer) SendXMLResult(root string, build func(*s3xml.Writer)) error {
	r := w.request
	buf := w.takeBuffer()
	defer w.releaseBuffer(buf)
	d := s3xml.Writer{Buf: (*buf)[:0]}
	d.OpenRoot(root)
	build(&d)
	d.Close(root)
	*buf = d.Buf // which may have grown

	// a completed write must not fail for lack of memory, and its response is no larger than its request
	// allows
	if !r.Op.Writes() {
		memory := r.Documents.NewResponseReservation(r.Context)
		defer memory.Release()
		if err := memory.Reserve(len(d.Buf)); err != nil {
			return err
		}
	}
	return w.SendXML(http.StatusOK, &d)
}

// Write sends a part of the body, after WriteHeader.
func (w *Writer) Write(p []byte) (int, error) {
	n, err := w.HTTP.Write(p)
	w.Sent += int64(n)
	return n, err
}

// StreamBody sends n bytes from r as the response body. If r yields fewer, the response is aborted.
func (w *Writer) StreamBody(r io.Reader, n int64) error {
	if n == 0 {
		return nil
	}

	// A reader that holds its data in memory writes it without a copy.
	if direct, ok := r.(io.WriterTo); ok {
		sent, err := direct.WriteTo(w.HTTP)
		return w.finishStream(sent, n, err)
	}

	buf := w.takeBuffer()
	defer w.releaseBuffer(buf)
	out := struct{ io.Writer }{w.HTTP} // hides ReadFrom, which would use a smaller buffer
	sent, err := io.CopyBuffer(out, io.LimitReader(r, n), (*buf)[:cap(*buf)])
	return w.finishStream(sent, n, err)
}

// takeBuffer returns a buffer with a capacity of at least bufferSize.
func (w *Writer) takeBuffer() *[]byte {
	buf := rt.Reuse[[]byte](w.config.Buffers)
	*buf = slices.Grow((*buf)[:0], bufferSize)
	return buf
}

// releaseBuffer keeps a buffer for reuse, unless it has grown too large.
func (w *Writer) releaseBuffer(buf *[]byte) {
	if cap(*buf) <= pooledBufferSizeMax {
		w.config.Buffers.Put(buf)
	}
}

// finishStream counts the bytes sent and returns an error if the body is incomplete.
func (w *Writer) finishStream(sent, want int64, err error) error {
	w.Sent += sent
	if sent == want {
		return nil
	}
	if err == nil || err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return s3err.Wrap("InternalError",
		"The response was truncated after "+strconv.FormatInt(sent, 10)+" of "+strconv.FormatInt(want, 10)+" bytes.",
		err)
}

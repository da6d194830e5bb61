package response

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"granary/core/api/s3/internal/s3xml"
	"granary/core/rt"
)

const (
	// keepAliveDelay is the time until a copy or CompleteMultipartUpload commits itself to status 200. Some clients
	// read only the status, so the delay exceeds the timeout of a metadata write, whose failure then gets an error
	// status. It cannot be much longer, because clients disconnect after 15 to 60 seconds of silence.
	keepAliveDelay = 12 * time.Second
	// keepAliveInterval is the time between the keep-alive bytes that follow.
	keepAliveInterval = 5 * time.Second
)

// RunWithKeepAlive runs work that grows with the size or number of objects, and returns its error. After
// keepAliveDelay it starts the response with status 200, and then sends a space every keepAliveInterval. The
// result or error document follows the spaces; see abortWithError.
//
// Source: CopyObject, UploadPartCopy and CompleteMultipartUpload in the S3 API reference.
func (w *Writer) RunWithKeepAlive(work func() error) error {
	r := w.request
	g, done := rt.NewGroup(r.Env, r.Context), r.Env.NewWaiter()
	g.Go("s3 long request", func(context.Context) error {
		defer done.Unpark()
		return work()
	})
	for wait := keepAliveDelay; errors.Is(done.ParkFor(rt.Forever, wait), rt.ErrTimeout); wait = keepAliveInterval {
		w.sendKeepAlive()
	}
	return g.Wait()
}

// SkipEmptyPages calls readNextPage until a page of a listing has an entry or is the last. The store truncates a page
// after a few seconds among deleted keys, and clients such as s3cmd and pyarrow take an empty page for the end. Each
// skipped page sends keep-alive output instead, so the response must have its headers already.
func (w *Writer) SkipEmptyPages(readNextPage func() (entries int, truncated bool, err error)) error {
	for {
		entries, truncated, err := readNextPage()
		if err != nil {
			return err
		}
		if entries > 0 || !truncated {
			return nil
		}
		w.sendKeepAlive()
	}
}

// sendKeepAlive sends the XML declaration on the first call and a space on later calls. Write errors are
// ignored, because a broken connection also cancels the request's context.
func (w *Writer) sendKeepAlive() {
	text := " "
	if !w.keepAliveStarted {
		w.SetHeader("Content-Type", "application/xml")
		w.WriteHeader(http.StatusOK, -1)
		w.keepAliveStarted, text = true, s3xml.Declaration
	}
	_, _ = io.WriteString(w, text)
	http.NewResponseController(w.HTTP).Flush()
}

// abortWithError sends an error document after keep-alive output, and aborts the response, because some clients would
// believe its status 200. For a listing, the document stays unclosed: rclone and boto3 take a well-formed one for a
// page without entries, and a proxy that speaks HTTP/1.0 to the node hides the abort.
func (w *Writer) abortWithError(document []byte) error {
	if !w.request.Op.Writes() {
		document = bytes.TrimSuffix(document, []byte("</Error>"))
	}
	_, _ = w.Write(document) // the response is aborted either way
	http.NewResponseController(w.HTTP).Flush()
	return ErrAborted
}

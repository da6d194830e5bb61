package response

import (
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
// result or error document follows the spaces.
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

// sendKeepAlive sends the XML declaration on the first call and a space on later calls. Write errors are
// ignored, because a broken connection also cancels the request's context.
func (w *Writer) sendKeepAlive() {
	text := " "
	if !w.keepAliveStarted {
		w.SetHeader("Content-Type", "application/xml")
		w.WriteHeader(http.StatusOK, -1)
		w.keepAliveStarted, text = true, s3xml.Declaration
	}
	n, _ := io.WriteString(w.HTTP, text)
	w.Sent += int64(n)
	http.NewResponseController(w.HTTP).Flush()
}

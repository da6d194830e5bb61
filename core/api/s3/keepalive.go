package s3

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"granary/core/rt"
)

// keepAliveInterval is the time between keep-alive bytes during a copy or CompleteMultipartUpload. Clients
// disconnect after 15 to 60 seconds of silence.
const keepAliveInterval = 5 * time.Second

// runWithKeepAlive runs work that takes time proportional to the object's size, and returns its error. After
// keepAliveInterval it starts the response with status 200, and then sends a space at every interval. The
// result or error document follows the spaces.
//
// Source: CopyObject, UploadPartCopy and CompleteMultipartUpload in the S3 API reference.
func (c *request) runWithKeepAlive(work func() error) error {
	g, done := rt.NewGroup(c.h.env, c.ctx), c.h.env.NewWaiter()
	g.Go("s3 long request", func(context.Context) error {
		defer done.Unpark()
		return work()
	})
	for errors.Is(done.ParkFor(rt.Forever, keepAliveInterval), rt.ErrTimeout) {
		c.sendKeepAlive()
	}
	return g.Wait()
}

// sendKeepAlive sends the XML declaration on the first call and a space on later calls. Write errors are
// ignored, because a broken connection also cancels the request's context.
func (c *request) sendKeepAlive() {
	text := " "
	if !c.keepAliveStarted {
		c.setHeader("Content-Type", "application/xml")
		c.writeHeader(http.StatusOK, -1)
		c.keepAliveStarted, text = true, xmlDeclaration
	}
	n, _ := io.WriteString(c.w, text)
	c.sent += int64(n)
	http.NewResponseController(c.w).Flush()
}

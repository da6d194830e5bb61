package wire

import (
	"io"
	"net/http"
	"strconv"
	"time"

	"granary/core/rt"
)

const (
	// drainMax is the number of unread body bytes that net/http discards before an early response.
	drainMax = 256 << 10
	// bufferMax is the number of response bytes that are buffered in order to determine Content-Length.
	bufferMax = 2048
	// headBytes is the assumed wire size of a status line and headers.
	headBytes = 512
)

// responseHead is the status and headers of a response.
type responseHead struct {
	status int
	header http.Header
	length int64 // Content-Length, or -1 if absent
	body   int64 // body bytes that follow; -1 means until the end of the stream
}

// runHandler serves the request with h, and then completes the response or, if h aborts, resets the
// connection. It must be called in a task of the server.
func (e *exchange) runHandler(h http.Handler) {
	ctx, cancel := e.server.WithCancel(e.server.Background())
	e.cancelRequest = cancel
	e.request = e.newServerRequest(ctx)
	e.w = &responseWriter{x: e, header: http.Header{}, length: -1}
	e.cancelIfDisconnected()
	finished := false
	defer func() {
		if e.server.Dead() {
			return
		}
		v := recover()
		if v != nil && v != http.ErrAbortHandler {
			panic(v)
		}
		if v == nil && !finished {
			return // the run is being stopped
		}
		e.onHandlerReturn(v != nil)
	}()
	h.ServeHTTP(e.w, e.request)
	e.w.finishResponse()
	finished = true
}

// onHandlerReturn closes the server's side after the handler has returned or aborted.
func (e *exchange) onHandlerReturn(aborted bool) {
	e.w.handlerDone, e.body.handlerDone = true, true
	e.cancelRequest()
	if aborted {
		e.down.closeWith(ErrReset)
	} else {
		e.down.closeWith(io.EOF) // the client detects a truncated body
	}
	e.c.Sched.After(e.c.Link.Delay, func() { // a client that still sends learns that the connection is closed
		if !e.requestSent {
			e.up.reset()
		}
	})
}

// cancelIfDisconnected cancels the request context if the client has disconnected and net/http would have
// detected it.
func (e *exchange) cancelIfDisconnected() {
	if e.clientGone && e.cancelRequest != nil && e.body.ended {
		e.cancelRequest()
	}
}

// requestBody is the server-side reader of the request body.
type requestBody struct {
	x            *exchange
	remaining    int64 // remaining bytes, -1: until the end
	ended        bool  // read to its end
	closed       bool  // by Close or by the start of the response
	continueSent bool  // 100 Continue has been sent
	handlerDone  bool  // ServeHTTP has returned
	busy         bool
}

// Read implements io.Reader.
func (b *requestBody) Read(p []byte) (int, error) {
	switch {
	case b.handlerDone:
		panic("wire: the body was read after ServeHTTP had returned")
	case b.busy:
		panic("wire: two tasks read one body")
	case b.closed:
		return 0, http.ErrBodyReadAfterClose
	}
	return b.read(p)
}

func (b *requestBody) read(p []byte) (int, error) {
	if b.ended {
		return 0, io.EOF
	}
	if b.x.req.Expect && !b.continueSent {
		b.continueSent = true
		b.x.down.pushSegment(segment{head: &responseHead{status: http.StatusContinue}}, headBytes)
	}
	if b.remaining > 0 {
		p = p[:min(int64(len(p)), b.remaining)]
	}
	b.busy = true
	n, err := b.x.up.read(rt.Forever, p)
	b.busy = false
	if b.remaining > 0 {
		b.remaining -= int64(n)
	}
	switch {
	case b.remaining == 0, err == io.EOF && b.remaining < 0:
		b.ended = true
		b.x.cancelIfDisconnected()
		if n == 0 {
			return 0, io.EOF
		}
		return n, nil
	case err == io.EOF || err == ErrReset:
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// Close makes further reads of the request body fail. It panics if the handler has already returned.
func (b *requestBody) Close() error {
	if b.handlerDone {
		panic("wire: the body was closed after ServeHTTP had returned")
	}
	b.closed = true
	return nil
}

// discardRest discards the unread part of the body before a response, unless it exceeds drainMax.
func (b *requestBody) discardRest() {
	if b.ended || b.closed || (b.x.req.Expect && !b.continueSent) || b.remaining > drainMax {
		b.closed = true
		return
	}
	b.closed = true
	buf := make([]byte, 8<<10)
	for dropped := 0; dropped <= drainMax; {
		n, err := b.read(buf)
		dropped += n
		if err != nil {
			return
		}
	}
}

// responseWriter is the http.ResponseWriter of a simulated connection. It panics on uses that would be bugs
// under net/http.
type responseWriter struct {
	x           *exchange
	header      http.Header
	status      int // 0 before WriteHeader
	length      int64
	written     int64
	sentHeader  http.Header // snapshot of header taken at WriteHeader
	buffered    []byte
	headSent    bool // the status and headers have been sent
	handlerDone bool // ServeHTTP has returned
	busy        bool
}

// Header returns the response headers. It panics if the handler has already returned.
func (w *responseWriter) Header() http.Header {
	w.panicIfMisused()
	return w.header
}

func (w *responseWriter) panicIfHandlerDone() {
	if w.handlerDone {
		panic("wire: the ResponseWriter was used after ServeHTTP had returned")
	}
}

func (w *responseWriter) panicIfMisused() {
	w.panicIfHandlerDone()
	if w.busy {
		panic("wire: two tasks use one ResponseWriter")
	}
}

// WriteHeader sets the status and snapshots the headers; a 1xx status is sent immediately. It panics on an
// invalid status, a second final status or a malformed Content-Length.
func (w *responseWriter) WriteHeader(status int) {
	w.panicIfMisused()
	if status < 100 || status > 999 {
		panic("wire: invalid status " + strconv.Itoa(status))
	}
	if w.status != 0 {
		panic("wire: second WriteHeader: " + strconv.Itoa(status) + " after " + strconv.Itoa(w.status))
	}
	if status < 200 {
		w.x.down.pushSegment(segment{head: &responseHead{status: status, header: w.header.Clone()}}, headBytes)
		return
	}
	w.status, w.sentHeader = status, w.header.Clone()
	if text := w.sentHeader.Get("Content-Length"); text != "" {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n < 0 {
			panic("wire: invalid Content-Length " + strconv.Quote(text))
		}
		w.length = n
	}
}

// bodyAllowed reports whether HTTP permits a response body with the status that was set.
func (w *responseWriter) bodyAllowed() bool {
	return w.status >= 200 && w.status != http.StatusNoContent && w.status != http.StatusNotModified
}

// Write sends p as part of the response body, blocking while the link's window is full. It rejects bytes
// beyond Content-Length, and buffers a short body of unknown length so that its length can be sent.
func (w *responseWriter) Write(p []byte) (int, error) {
	w.panicIfMisused()
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	if len(p) == 0 {
		return 0, nil
	}
	if !w.bodyAllowed() {
		return 0, http.ErrBodyNotAllowed
	}
	if w.length >= 0 && w.written+int64(len(p)) > w.length {
		return 0, http.ErrContentLength
	}
	w.written += int64(len(p))
	if w.x.req.Method == http.MethodHead {
		return len(p), nil
	}
	if !w.headSent && w.length < 0 && len(w.buffered)+len(p) <= bufferMax {
		w.buffered = append(w.buffered, p...)
		return len(p), nil
	}
	w.busy = true
	defer func() { w.busy = false }()
	w.sendHeaders(-1)
	n, err := w.x.down.write(rt.Forever, p)
	if err != nil {
		w.x.cancelRequest()
	}
	return n, err
}

// sendHeaders sends the headers and any buffered bytes. bodyLength is the length of the body, or -1 if unknown.
func (w *responseWriter) sendHeaders(bodyLength int64) {
	if w.headSent {
		return
	}
	w.headSent = true
	w.x.body.discardRest()
	hd := &responseHead{status: w.status, header: w.sentHeader, length: w.length, body: w.length}
	if w.length < 0 && w.bodyAllowed() && bodyLength >= 0 {
		hd.length, hd.body = bodyLength, bodyLength
		if hd.header.Get("Content-Length") == "" && w.x.req.Method != http.MethodHead {
			hd.header.Set("Content-Length", strconv.FormatInt(bodyLength, 10))
		}
	}
	if !w.bodyAllowed() || w.x.req.Method == http.MethodHead {
		hd.body = 0
	}
	if w.x.down.broken == nil {
		w.x.down.pushSegment(segment{head: hd}, headBytes)
	}
	if len(w.buffered) > 0 {
		w.x.down.write(rt.Forever, w.buffered)
		w.buffered = nil
	}
}

// Flush sends the status, the headers and any buffered body bytes to the client.
func (w *responseWriter) Flush() {
	w.panicIfMisused()
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	w.busy = true
	defer func() { w.busy = false }()
	w.sendHeaders(-1)
}

// SetReadDeadline makes reads of the request body time out at t, by the server's wall clock. It is called by
// http.ResponseController.
func (w *responseWriter) SetReadDeadline(t time.Time) error {
	w.panicIfHandlerDone()
	w.x.up.readDeadline = w.virtualDeadline(t)
	w.x.up.canRead.Unpark()
	return nil
}

// SetWriteDeadline makes blocked writes of the response time out at t, by the server's wall clock. It is
// called by http.ResponseController. As in net/http, another task may set either deadline during a Write.
func (w *responseWriter) SetWriteDeadline(t time.Time) error {
	w.panicIfHandlerDone()
	w.x.down.writeDeadline = w.virtualDeadline(t)
	w.x.down.canWrite.Unpark()
	return nil
}

func (w *responseWriter) virtualDeadline(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return max(w.x.c.Sched.Now()+t.Sub(w.x.server.Wall()), 1)
}

// finishResponse sends the rest of the response after the handler has returned.
func (w *responseWriter) finishResponse() {
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	w.sendHeaders(w.written)
}

var (
	_ http.ResponseWriter = (*responseWriter)(nil)
	_ http.Flusher        = (*responseWriter)(nil)
)

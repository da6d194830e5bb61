package wire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"granary/core/rt"
	"granary/sim/sched"
)

// Link models the network path between a client and a server.
type Link struct {
	Delay    time.Duration // one-way latency
	Up, Down int64         // bytes per second of a connection, 0 for no limit
	Window   int           // bytes in flight or not yet read, each way; 0 means 64 KiB
	// Silent suppresses the connection reset when the server is killed, as if its machine had lost power.
	Silent bool
}

// Client sends requests from the tasks of one Env.
type Client struct {
	Sched *sched.Sched
	Env   *sched.Env
	Link  Link
}

// Request is an HTTP request.
type Request struct {
	Method string
	Target string // path and query, escaped
	Host   string
	Header http.Header // must not be nil
	// Body is read by a separate task, up to io.EOF or Length bytes. Any other read error abandons the
	// request. A nil Body means no body.
	Body io.Reader
	// Length is the length of the body, -1 for a chunked one. Ignored without Body.
	Length int64
	// Expect sends "Expect: 100-continue" and holds the body back until the server asks for it.
	Expect bool
}

// Response is an HTTP response. The caller must call Close.
type Response struct {
	Status int
	Header http.Header
	Length int64 // length of the body; -1 if unknown
	Body   io.Reader

	x *exchange
}

// Error reports a missing or incomplete response.
type Error struct {
	// RequestSent reports whether the client had sent the entire request. If not, the server cannot have
	// acted on it.
	RequestSent bool
	Err         error
}

// Error describes the error.
func (e *Error) Error() string {
	return fmt.Sprintf("wire: no complete response (request fully sent: %v): %v", e.RequestSent, e.Err)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Do sends a request to a handler on a server node and waits for the response headers. The timeout also
// covers reading the response body.
//
// Errors: an *Error that wraps ErrReset, context.DeadlineExceeded or the error of req.Body.
func (c *Client) Do(server *sched.Env, h http.Handler, req Request, timeout time.Duration) (*Response, error) {
	x := c.newExchange(server, req, timeout)
	c.Sched.After(c.Link.Delay, func() {
		server.Go("http", func() { x.runHandler(h) })
	})
	if req.Body != nil {
		x.sender.Go("send", func(context.Context) error { return x.sendBody() })
	}
	for {
		g, err := x.down.peekSegment(x.ctx)
		if err == nil && g.head == nil {
			err = ErrReset
		}
		if err != nil {
			return nil, x.closeWithError(err)
		}
		hd := g.head
		x.down.popSegment()
		if hd.status == http.StatusContinue {
			x.proceed.Set(true, nil)
		}
		if hd.status < 200 {
			continue
		}
		x.proceed.Set(false, nil)
		r := &Response{Status: hd.status, Header: canonicalHeader(hd.header), Length: hd.length, x: x}
		r.Body = readerFunc(r.readBody)
		x.remaining = hd.body
		return r, nil
	}
}

// exchange is the state of one request and its response, shared by client and server.
type exchange struct {
	c      *Client
	server *sched.Env
	req    Request
	// the client's context; cancelled at its deadline and, unless Link.Silent, when the server dies
	ctx           context.Context
	cancel        context.CancelFunc
	up, down      *stream
	sender        *rt.Group
	proceed       *rt.Future[bool] // whether the body may be sent
	requestSent   bool             // the entire request has been sent
	sendErr       error            // error from reading req.Body
	remaining     int64            // unread bytes of the response body; -1 if unknown
	done          bool             // the response has been read to its end
	clientGone    bool             // the client's disconnect has reached the server
	disconnecting bool

	request       *http.Request // the server's view of the request
	w             *responseWriter
	body          *requestBody
	cancelRequest context.CancelFunc // cancels the server-side request context
}

func (c *Client) newExchange(server *sched.Env, req Request, timeout time.Duration) *exchange {
	c.Link.Window = cmp.Or(c.Link.Window, 64<<10)
	parent := server.Background()
	if c.Link.Silent {
		parent = c.Env.Background()
	}
	x := &exchange{c: c, server: server, req: req, requestSent: req.Body == nil || req.Length == 0}
	x.ctx, x.cancel = c.Env.WithTimeout(parent, timeout)
	x.up = newStream(c.Sched, c.Env, server, c.Link, c.Link.Up)
	x.down = newStream(c.Sched, server, c.Env, c.Link, c.Link.Down)
	x.sender = rt.NewGroup(c.Env, x.ctx)
	x.proceed = rt.NewFuture[bool](c.Env)
	if !req.Expect {
		x.proceed.Set(true, nil)
	}
	return x
}

// sendBody streams the request body to the server.
func (e *exchange) sendBody() error {
	if ok, err := e.proceed.Get(e.ctx); err != nil || !ok {
		return nil
	}
	src := e.req.Body
	if e.req.Length >= 0 {
		src = io.LimitReader(src, e.req.Length)
	}
	sent := int64(0)
	buf := make([]byte, segmentMax)
	for {
		n, err := src.Read(buf)
		if n > 0 {
			wrote, werr := e.up.write(e.ctx, buf[:n])
			sent += int64(wrote)
			if werr != nil {
				return nil // the response, or its absence, reports the failure
			}
		}
		switch {
		case err == io.EOF && (e.req.Length < 0 || sent == e.req.Length):
			e.requestSent = true
			e.up.closeWith(io.EOF)
			return nil
		case err == io.EOF:
			err = io.ErrUnexpectedEOF
			fallthrough
		case err != nil:
			e.sendErr = err
			e.disconnect()
			e.cancel()
			return nil
		}
	}
}

// closeWithError closes an exchange that got no response and returns the error for the caller.
func (e *exchange) closeWithError(err error) error {
	e.close()
	if errors.Is(err, context.Canceled) {
		err = ErrReset
	}
	if e.sendErr != nil {
		err = e.sendErr
	}
	return &Error{RequestSent: e.requestSent, Err: err}
}

// disconnect closes the connection early. The server notices after the link's delay.
func (e *exchange) disconnect() {
	if e.disconnecting {
		return
	}
	e.disconnecting = true
	e.c.Sched.After(e.c.Link.Delay, func() {
		if e.server.Dead() {
			return
		}
		e.clientGone = true
		e.up.reset()
		e.down.reset()
		e.cancelIfDisconnected()
	})
}

// close closes the client's side and waits for the task that sends the body.
func (e *exchange) close() {
	if !e.done || !e.requestSent {
		e.disconnect()
	}
	e.proceed.Set(false, nil)
	e.cancel()
	err := e.sender.Wait()
	if p, ok := errors.AsType[*rt.PanicError](err); ok {
		rt.Break("wire: %v\n%s", p, p.Stack)
	}
}

// readBody reads from the response body.
func (r *Response) readBody(p []byte) (int, error) {
	x := r.x
	if x.remaining == 0 {
		x.done = true
		return 0, io.EOF
	}
	if x.remaining > 0 {
		p = p[:min(int64(len(p)), x.remaining)]
	}
	n, err := x.down.read(x.ctx, p)
	if x.remaining > 0 {
		x.remaining -= int64(n)
	}
	switch {
	case err == io.EOF && x.remaining < 0:
		x.done = true
		return n, io.EOF
	case err == io.EOF:
		err = io.ErrUnexpectedEOF
	case errors.Is(err, context.Canceled):
		err = ErrReset
	}
	if err != nil {
		err = &Error{RequestSent: x.requestSent, Err: err}
	}
	return n, err
}

// Close ends the exchange. If the response has not been read to its end, the connection is reset.
func (r *Response) Close() {
	if r.x.remaining == 0 {
		r.x.done = true
	}
	r.x.close()
}

// RequestSent reports whether the client has sent the entire request.
func (r *Response) RequestSent() bool { return r.x.requestSent }

// newServerRequest builds the http.Request that the handler receives.
func (e *exchange) newServerRequest(ctx context.Context) *http.Request {
	u, err := url.ParseRequestURI(e.req.Target)
	if err != nil {
		rt.Break("wire: target %q: %v", e.req.Target, err)
	}
	r := &http.Request{
		Method:     e.req.Method,
		URL:        u,
		RequestURI: e.req.Target,
		Host:       e.req.Host,
		Proto:      "HTTP/1.1",
		ProtoMajor: 1,
		ProtoMinor: 1,
		Header:     e.req.Header.Clone(),
		RemoteAddr: "192.0.2.1:49152",
		Body:       http.NoBody,
	}
	e.body = &requestBody{x: e, remaining: 0, ended: true}
	if e.req.Body != nil && e.req.Length != 0 {
		e.body.remaining, e.body.ended = e.req.Length, false
		r.Body, r.ContentLength = e.body, e.req.Length
	}
	if e.req.Body != nil && e.req.Length < 0 {
		r.TransferEncoding = []string{"chunked"}
	} else if e.req.Body != nil {
		r.Header.Set("Content-Length", strconv.FormatInt(e.req.Length, 10))
	}
	if e.req.Expect {
		r.Header.Set("Expect", "100-continue")
	}
	return r.WithContext(ctx)
}

// canonicalHeader returns a copy of sent with canonical field names, as a real client would see it.
func canonicalHeader(sent http.Header) http.Header {
	h := make(http.Header, len(sent))
	for _, name := range slices.Sorted(maps.Keys(sent)) {
		canonical := http.CanonicalHeaderKey(name)
		h[canonical] = append(h[canonical], sent[name]...)
	}
	return h
}

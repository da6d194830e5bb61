package inbound

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

// HeaderFieldsMax is the maximum number of header fields in a request. net/http limits only their total size, and a
// short field occupies twenty times its size in memory.
const HeaderFieldsMax = 256

// errTooManyFields aborts reading a header that exceeds HeaderFieldsMax.
var errTooManyFields = errors.New("too many header fields")

// RunHTTPServer is like s.Serve for a Listener, or a TLS listener that wraps one. It reports idle connections to the
// ConnLimiter. It stops reading an HTTP/1 header after HeaderFieldsMax fields, although the handler may still see
// somewhat more. TLS handshakes time out after s.ReadHeaderTimeout. It extends s.ConnContext, to give HTTP/1
// requests an rt.Input.
func RunHTTPServer(env rt.Env, s *http.Server, l net.Listener) error {
	hook := s.ConnState
	s.ConnState = func(c net.Conn, state http.ConnState) {
		trackConnState(c, state)
		if hook != nil {
			hook(c, state)
		}
	}
	connContext := s.ConnContext
	s.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if connContext != nil {
			ctx = connContext(ctx, c)
		}
		return withInput(ctx, c)
	}
	h := &httpListener{
		Listener: l,
		timeout:  s.ReadHeaderTimeout,
		ready:    make(chan acceptResult),
		env:      env,
	}
	h.ctx, h.stop = context.WithCancel(context.Background())
	go h.run()
	return s.Serve(h)
}

// withInput adds an HTTP/1 connection to its context. HTTP/2 reads ahead for all of its requests, so its stalls say
// nothing about any one of them.
func withInput(ctx context.Context, c net.Conn) context.Context {
	_, isHTTP2 := c.(*tls.Conn) // see handshake
	if accepted := unwrapConn(c); accepted != nil && !isHTTP2 {
		return rt.WithInput(ctx, accepted)
	}
	return ctx
}

// AbortOnPanic must be deferred by an HTTP handler. It reports a panic with rt.ReportPanic and aborts the response.
// net/http would only log the panic, among the errors of ordinary broken connections.
func AbortOnPanic(env rt.Env) {
	if v := recover(); v != nil {
		if v != http.ErrAbortHandler {
			rt.ReportPanic(env, "http request", v)
		}
		panic(http.ErrAbortHandler)
	}
}

// trackConnState records whether a connection is waiting for a request header.
func trackConnState(c net.Conn, state http.ConnState) {
	if state != http.StateActive && state != http.StateIdle {
		return
	}
	SetIdle(c, state == http.StateIdle)
	if h, ok := c.(interface{ await(bool) }); ok {
		h.await(state == http.StateIdle)
	}
}

// httpListener wraps connections so that their header lines are counted. It performs TLS handshakes itself,
// because the HTTP version is known only after the handshake.
type httpListener struct {
	net.Listener
	timeout time.Duration
	env     rt.Env
	ready   chan acceptResult
	ctx     context.Context
	stop    context.CancelFunc
}

type acceptResult struct {
	conn net.Conn
	err  error
}

func (l *httpListener) run() {
	for l.ctx.Err() == nil {
		c, err := l.Listener.Accept()
		if secure, ok := c.(*tls.Conn); ok {
			go l.acceptTLS(secure)
		} else if err != nil {
			l.deliverConn(nil, err)
		} else {
			l.deliverConn(&headerLimitedConn{Conn: c}, nil)
		}
	}
}

// acceptTLS performs the TLS handshake and delivers the connection to Accept. As in net/http, a panic closes
// only that connection.
func (l *httpListener) acceptTLS(c *tls.Conn) {
	defer func() {
		if v := recover(); v != nil {
			rt.ReportPanic(l.env, "tls handshake", v)
			c.NetConn().Close()
		}
	}()
	l.deliverConn(l.handshake(c), nil)
}

// handshake performs the TLS handshake and returns the connection for net/http. For HTTP/2 and for a failed
// handshake it returns c unwrapped, because net/http needs the *tls.Conn in those cases.
func (l *httpListener) handshake(c *tls.Conn) net.Conn {
	c.SetDeadline(time.Now().Add(l.timeout))
	defer c.SetDeadline(time.Time{})
	if c.HandshakeContext(l.ctx) != nil {
		return c
	}
	if p := c.ConnectionState().NegotiatedProtocol; p != "" && p != "http/1.1" {
		return c
	}
	return &headerLimitedTLSConn{Conn: c}
}

// deliverConn passes a connection or an error to Accept.
func (l *httpListener) deliverConn(c net.Conn, err error) {
	select {
	case l.ready <- acceptResult{c, err}:
	case <-l.ctx.Done():
		if c != nil {
			c.Close()
		}
	}
}

// Accept implements net.Listener.
func (l *httpListener) Accept() (net.Conn, error) {
	select {
	case a := <-l.ready:
		return a.conn, a.err
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. It aborts handshakes in progress.
func (l *httpListener) Close() error {
	l.stop()
	return l.Listener.Close()
}

// headerLineCounter counts the lines read from a connection while it waits for a request header.
type headerLineCounter struct {
	lines atomic.Int32 // negative while a request is being served
}

func (h *headerLineCounter) await(waits bool) {
	if waits {
		h.lines.Store(0)
	} else {
		h.lines.Store(-1)
	}
}

// read reads from c and enforces HeaderFieldsMax. The limit is checked before reading: if the server needs more of
// the header, all lines counted so far are header lines.
func (h *headerLineCounter) read(c net.Conn, p []byte) (int, error) {
	lines := h.lines.Load()
	if lines > 1+HeaderFieldsMax { // one extra for the request line
		return 0, errTooManyFields
	}
	n, err := c.Read(p)
	if lines >= 0 {
		h.lines.Add(int32(bytes.Count(p[:n], []byte("\n"))))
	}
	return n, err
}

type headerLimitedConn struct {
	net.Conn
	headerLineCounter
}

// Read reads from the connection, and fails once a request header has more than HeaderFieldsMax fields.
func (c *headerLimitedConn) Read(p []byte) (int, error) { return c.read(c.Conn, p) }

// NetConn returns the wrapped connection, for unwrapConn.
func (c *headerLimitedConn) NetConn() net.Conn { return c.Conn }

type headerLimitedTLSConn struct {
	*tls.Conn
	headerLineCounter
}

// Read reads from the connection, and fails once a request header has more than HeaderFieldsMax fields.
func (c *headerLimitedTLSConn) Read(p []byte) (int, error) { return c.read(c.Conn, p) }

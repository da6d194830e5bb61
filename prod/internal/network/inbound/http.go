package inbound

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"time"

	"granary/core/rt"
)

// HeaderFieldsMax is the maximum number of header fields in a request. A short field occupies twenty times its size in
// memory.
const HeaderFieldsMax = 256

// RunHTTPServer is like s.Serve for a Listener, or a TLS listener that wraps one. It reports idle connections to the
// ConnLimiter, and applies HeaderFieldsMax. TLS handshakes time out after s.ReadHeaderTimeout. It extends
// s.ConnContext, to give HTTP/1 requests an rt.Input.
func RunHTTPServer(env rt.Env, s *http.Server, l net.Listener) error {
	s.MaxHeaderValueCount = HeaderFieldsMax
	hook := s.ConnState
	s.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateActive || state == http.StateIdle {
			SetIdle(c, state == http.StateIdle)
		}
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
	secure, isTLS := c.(*tls.Conn)
	isHTTP2 := isTLS && secure.ConnectionState().NegotiatedProtocol == "h2"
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

// httpListener performs TLS handshakes itself, because the HTTP version is known only after the handshake. Its Accept
// ends with Close even during a Pause, which http.Server.Shutdown relies on.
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
		} else {
			l.deliverConn(c, err)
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
	c.SetDeadline(time.Now().Add(l.timeout))
	_ = c.HandshakeContext(l.ctx) // c keeps the error for net/http
	c.SetDeadline(time.Time{})
	l.deliverConn(c, nil)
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

package inbound

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log"
	"net"
	"net/http"
	"runtime/debug"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

// FieldsMax bounds the header fields of a request. net/http bounds only their bytes, and a short field takes
// twenty times its size in memory.
const FieldsMax = 256

// errFields ends the reading of a header.
var errFields = errors.New("too many header fields")

// Serve runs an HTTP server at a Listener, or at a TLS listener over one, as s.Serve does. It tells the
// places which connections are idle. A header of HTTP/1 is not read on after FieldsMax fields; the handler
// may still get some more. A TLS handshake may take s.ReadHeaderTimeout.
func Serve(s *http.Server, l net.Listener) error {
	hook := s.ConnState
	s.ConnState = func(c net.Conn, state http.ConnState) {
		if track(c, state); hook != nil {
			hook(c, state)
		}
	}
	h := &httpListener{Listener: l, timeout: s.ReadHeaderTimeout, ready: make(chan accepted),
		log: cmp.Or(s.ErrorLog, log.Default())}
	h.ctx, h.stop = context.WithCancel(context.Background())
	go h.run()
	return s.Serve(h)
}

// track notes whether a connection waits for a header.
func track(c net.Conn, state http.ConnState) {
	if state != http.StateActive && state != http.StateIdle {
		return
	}
	SetIdle(c, state == http.StateIdle)
	if h, ok := c.(interface{ await(bool) }); ok {
		h.await(state == http.StateIdle)
	}
}

// httpListener returns connections whose headers are counted. It makes the TLS handshakes itself, since the
// protocol is known only afterwards.
type httpListener struct {
	net.Listener
	timeout time.Duration
	log     *log.Logger
	ready   chan accepted
	ctx     context.Context
	stop    context.CancelFunc
}

type accepted struct {
	conn net.Conn
	err  error
}

func (l *httpListener) run() {
	for l.ctx.Err() == nil {
		c, err := l.Listener.Accept()
		if secure, ok := c.(*tls.Conn); ok {
			go l.secure(secure)
		} else if err != nil {
			l.pass(nil, err)
		} else {
			l.pass(&plainConn{Conn: c}, nil)
		}
	}
}

// secure passes a connection on after its handshake. A panic ends only that connection, as in net/http.
func (l *httpListener) secure(c *tls.Conn) {
	defer func() {
		v := recover()
		if _, broken := v.(rt.Broken); broken {
			panic(v)
		} else if v != nil {
			l.log.Printf("panic in the handshake with %v: %v\n%s", c.RemoteAddr(), v, debug.Stack())
			c.NetConn().Close()
		}
	}()
	l.pass(l.handshake(c), nil)
}

// handshake returns the connection for net/http. That needs the *tls.Conn itself to speak HTTP/2, and to
// report a failed handshake.
func (l *httpListener) handshake(c *tls.Conn) net.Conn {
	c.SetDeadline(time.Now().Add(l.timeout))
	defer c.SetDeadline(time.Time{})
	if c.HandshakeContext(l.ctx) != nil {
		return c
	}
	if p := c.ConnectionState().NegotiatedProtocol; p != "" && p != "http/1.1" {
		return c
	}
	return &secureConn{Conn: c}
}

// pass hands a result to Accept.
func (l *httpListener) pass(c net.Conn, err error) {
	select {
	case l.ready <- accepted{c, err}:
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

// Close implements net.Listener. It ends the handshakes.
func (l *httpListener) Close() error {
	l.stop()
	return l.Listener.Close()
}

// header counts the lines that a connection has brought while it waits for a header.
type header struct {
	lines atomic.Int32 // negative: a request is served
}

func (h *header) await(waits bool) {
	if waits {
		h.lines.Store(0)
	} else {
		h.lines.Store(-1)
	}
}

// read reads from c. If the server asks for more of a header, all lines so far belong to it.
func (h *header) read(c net.Conn, p []byte) (int, error) {
	lines := h.lines.Load()
	if lines > 1+FieldsMax { // with the request line
		return 0, errFields
	}
	n, err := c.Read(p)
	if lines >= 0 {
		h.lines.Add(int32(bytes.Count(p[:n], []byte("\n"))))
	}
	return n, err
}

type plainConn struct {
	net.Conn
	header
}

// Read implements net.Conn.
func (c *plainConn) Read(p []byte) (int, error) { return c.read(c.Conn, p) }

// NetConn serves placeOf.
func (c *plainConn) NetConn() net.Conn { return c.Conn }

type secureConn struct {
	*tls.Conn
	header
}

// Read implements net.Conn.
func (c *secureConn) Read(p []byte) (int, error) { return c.read(c.Conn, p) }

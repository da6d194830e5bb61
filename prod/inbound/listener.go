package inbound

import (
	"errors"
	"net"
	"net/http"

	"github.com/pires/go-proxyproto"

	"granary/prod/socket"
)

// Listener accepts connections as long as there are places for them, and closes the others. Connections of
// trusted proxies may begin with a header of the PROXY protocol, version 1 or 2.
type Listener struct {
	net.Listener
	Places  *Places
	Proxies Proxies
}

// errNoPlace ends a connection whose client may not have one.
var errNoPlace = errors.New("too many connections of this address")

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		raw, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		place := l.Places.Take(raw)
		if place == nil {
			raw.Close()
			continue
		}
		limitUnsent(raw)
		c := &conn{Conn: socket.Wrap(raw), place: place}
		if !l.Proxies.trust(addrOf(raw.RemoteAddr())) {
			return c, nil
		}
		return proxyproto.NewConn(c, proxyproto.WithPolicy(proxyproto.USE),
			proxyproto.ValidateHeader(func(h *proxyproto.Header) error {
				if addrOf(h.SourceAddr).IsValid() && !place.Move(h.SourceAddr) {
					return errNoPlace
				}
				return nil
			})), nil
	}
}

// conn is a connection that has a place until it is closed.
type conn struct {
	net.Conn
	place *Place
}

// Close implements net.Conn.
func (c *conn) Close() error {
	defer c.place.Free()
	return c.Conn.Close()
}

// Track is the http.Server.ConnState of servers at a Listener. It finds out which connections are idle.
func Track(c net.Conn, state http.ConnState) {
	if state == http.StateActive || state == http.StateIdle {
		SetIdle(c, state == http.StateIdle)
	}
}

// SetIdle says whether a new connection may evict one of a Listener. c may wrap that, as a *tls.Conn does.
func SetIdle(c net.Conn, idle bool) {
	switch c := c.(type) {
	case *conn:
		c.place.SetIdle(idle)
	case *proxyproto.Conn:
		SetIdle(c.Raw(), idle)
	case interface{ NetConn() net.Conn }:
		SetIdle(c.NetConn(), idle)
	}
}

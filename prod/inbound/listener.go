package inbound

import (
	"errors"
	"net"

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

// SetIdle says whether a new connection may evict one of a Listener. c may wrap that, as a *tls.Conn does.
func SetIdle(c net.Conn, idle bool) {
	if p := placeOf(c); p != nil {
		p.SetIdle(idle)
	}
}

// Held returns how many places the address of a connection holds. c is as for SetIdle.
func Held(c net.Conn) int {
	p := placeOf(c)
	if p == nil {
		return 0
	}
	p.places.mu.Lock()
	defer p.places.mu.Unlock()
	if p.holder == nil {
		return 0
	}
	return p.holder.taken
}

// placeOf returns the place of a connection; nil if it is not from a Listener.
func placeOf(c net.Conn) *Place {
	switch c := c.(type) {
	case *conn:
		return c.place
	case *proxyproto.Conn:
		return placeOf(c.Raw())
	case interface{ NetConn() net.Conn }:
		return placeOf(c.NetConn())
	}
	return nil
}

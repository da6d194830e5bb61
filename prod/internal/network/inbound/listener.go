package inbound

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"

	"granary/prod/internal/network/socket"
)

// Listener accepts the connections that Limiter admits and closes the others. Connections from trusted
// proxies may start with a PROXY protocol header, version 1 or 2.
type Listener struct {
	net.Listener
	Limiter *ConnLimiter
	Proxies TrustedProxies

	pausing   sync.Mutex   // held from the start of Pause to the end of the pause
	accepting sync.RWMutex // read-locked by acceptWithSlot, and locked during a pause
	resumedAt time.Time    // the end of the latest pause; guarded by accepting
}

// errTooManyConns closes a proxied connection whose client is over its connection limit.
var errTooManyConns = errors.New("too many connections from this address")

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		raw, slot, err := l.acceptWithSlot()
		if errors.Is(err, os.ErrDeadlineExceeded) { // interrupted by Pause
			continue
		}
		if err != nil {
			return nil, err
		}
		if slot == nil {
			raw.Close()
			continue
		}

		limitUnsentBytes(raw)
		c := &slotConn{Conn: socket.WithRawSyscalls(raw), raw: raw, slot: slot, unread: newUnreadLimiter(raw)}
		if !l.Proxies.isTrusted(AddrOf(raw.RemoteAddr())) {
			return c, nil
		}

		return proxyproto.NewConn(c, proxyproto.WithPolicy(proxyproto.USE),
			proxyproto.ValidateHeader(func(h *proxyproto.Header) error {
				if AddrOf(h.SourceAddr).IsValid() && !slot.Reassign(h.SourceAddr) {
					return errTooManyConns
				}
				return nil
			})), nil
	}
}

// backlogTime is a generous bound on the time that it takes to accept the connections that were queued during a pause.
const backlogTime = 5 * time.Second

// acceptWithSlot accepts a connection outside of a pause. The slot is nil if the limiter does not admit it, or if
// its client has given up during a pause.
func (l *Listener) acceptWithSlot() (net.Conn, *ConnSlot, error) {
	l.accepting.RLock()
	defer l.accepting.RUnlock()
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, nil, err
	}

	// Such a client may have sent its write to another node, and newer ones since. The queued request would undo those.
	// At other times the check would only reject clients that close their sending side and await the response.
	mayHaveBeenQueued := time.Since(l.resumedAt) < backlogTime
	if mayHaveBeenQueued && hasPeerClosed(raw) {
		return raw, nil, nil
	}
	return raw, l.Limiter.Acquire(raw), nil
}

// slotConn is a connection that holds a ConnSlot until it is closed. It implements rt.Input.
type slotConn struct {
	net.Conn
	raw    net.Conn
	slot   *ConnSlot
	unread unreadLimiter

	bytesRead atomic.Int64
	onStall   atomic.Pointer[func()]
}

// BytesRead implements rt.Input.
func (c *slotConn) BytesRead() int64 { return c.bytesRead.Load() }

// OnStall implements rt.Input.
func (c *slotConn) OnStall(f func()) { c.onStall.Store(&f) }

// Read reads from the connection, and adapts its receive buffer. It must not be called concurrently.
func (c *slotConn) Read(p []byte) (int, error) {
	c.unread.beforeRead(time.Now)
	if f := c.onStall.Load(); f != nil && *f != nil && !hasUnreadBytes(c.raw) {
		(*f)()
	}
	n, err := c.Conn.Read(p)
	c.bytesRead.Add(int64(n))
	c.unread.afterRead(n, time.Now)
	return n, err
}

// Close closes the connection and frees its slot in the ConnLimiter.
func (c *slotConn) Close() error {
	defer c.slot.Release()
	return c.Conn.Close()
}

// SetIdle marks a connection from a Listener as idle, and therefore evictable, or as active. c may be a
// wrapper such as *tls.Conn.
func SetIdle(c net.Conn, idle bool) {
	if accepted := unwrapConn(c); accepted != nil {
		accepted.slot.SetIdle(idle)
	}
}

// CountConnsFromSameAddress returns the number of open connections from the same address as c. c may be a
// wrapper, as for
// SetIdle.
func CountConnsFromSameAddress(c net.Conn) int {
	accepted := unwrapConn(c)
	if accepted == nil {
		return 0
	}
	p := accepted.slot
	p.limiter.mu.Lock()
	defer p.limiter.mu.Unlock()
	if p.owner == nil {
		return 0
	}
	return p.owner.open
}

// unwrapConn returns the connection that a Listener has accepted below c, or nil if there is none.
func unwrapConn(c net.Conn) *slotConn {
	switch c := c.(type) {
	case *slotConn:
		return c
	case *proxyproto.Conn:
		return unwrapConn(c.Raw())
	case interface{ NetConn() net.Conn }:
		return unwrapConn(c.NetConn())
	}
	return nil
}

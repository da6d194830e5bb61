package tcp

import (
	"cmp"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/prod/internal/system/failpoint"
)

// peerConn is an authenticated TLS connection to another node. It implements rpc.Conn.
type peerConn struct {
	t     *Transport
	raw   *corkedConn
	tls   *tls.Conn
	peer  rt.NodeID
	class rpc.Class

	closed atomic.Bool
}

// Peer returns the ID of the node at the other end, as authenticated by the TLS handshake.
func (c *peerConn) Peer() rt.NodeID { return c.peer }

// Class returns whether the connection carries metadata or bulk traffic, as negotiated with ALPN.
func (c *peerConn) Class() rpc.Class { return c.class }

// Read implements rpc.Conn.
func (c *peerConn) Read(p []byte) (int, error) {
	n, err := c.tls.Read(p)
	if err := failpoint.Pass("tcp/read"); err != nil {
		return 0, err
	}
	return n, err
}

// Write implements rpc.Conn. It coalesces several TLS records into one system call.
func (c *peerConn) Write(p []byte) (int, error) {
	if err := failpoint.Pass("tcp/write"); err != nil {
		return 0, err
	}
	if c.closed.Load() {
		return 0, net.ErrClosed // the close alert may not have been sent yet
	}
	n, err := c.writeCorked(p)
	if err == nil {
		err = failpoint.Pass("tcp/write-after")
	}
	return n, err
}

func (c *peerConn) writeCorked(p []byte) (int, error) {
	if len(p) <= recordMax {
		return c.tls.Write(p)
	}
	c.raw.cork()
	n, err := c.tls.Write(p)
	return n, cmp.Or(err, c.raw.flush())
}

// closeTimeout limits the time spent sending the TLS close alert.
const closeTimeout = time.Second

// Close implements rpc.Conn. It returns immediately and interrupts a blocked Write.
func (c *peerConn) Close() error {
	if !c.t.untrackConn(c) {
		return nil
	}
	c.closed.Store(true)
	go func() {
		defer c.t.tasks.Done()
		late := time.AfterFunc(closeTimeout, func() { c.raw.Conn.Close() })
		defer late.Stop()
		c.tls.Close()
	}()
	return nil
}

// recordMax is the maximum payload of a TLS record, in bytes.
const recordMax = 16 << 10

// corkMax is the buffer size at which a corked connection sends anyway, in bytes.
const corkMax = 256 << 10

// corkedConn is a connection that buffers writes between cork and flush.
type corkedConn struct {
	net.Conn
	mu  sync.Mutex
	on  bool
	buf *[]byte // buffered data, from corkBuffers; nil if there is none
}

// corkBuffers is shared by all connections, so that idle connections hold no buffer.
var corkBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (c *corkedConn) cork() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.on = true
}

// Write sends p, or buffers it if the connection is corked.
func (c *corkedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.on {
		return c.Conn.Write(p)
	}
	if c.buf == nil {
		c.buf = corkBuffers.Get().(*[]byte)
	}
	*c.buf = append(*c.buf, p...)
	if len(*c.buf) < corkMax {
		return len(p), nil
	}
	return len(p), c.sendBuffer()
}

// flush sends the buffered data and uncorks.
func (c *corkedConn) flush() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.on = false
	return c.sendBuffer()
}

func (c *corkedConn) sendBuffer() error {
	if c.buf == nil {
		return nil
	}
	_, err := c.Conn.Write(*c.buf)
	*c.buf = (*c.buf)[:0]
	corkBuffers.Put(c.buf)
	c.buf = nil
	return err
}

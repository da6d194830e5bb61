package tcp

import (
	"net"
	"time"

	"granary/core/lib/rpc"
)

// DialOver implements rpc.Transport with a TLS session inside carrier.
func (t *Transport) DialOver(carrier rpc.Conn, to rpc.Target) (rpc.Conn, error) {
	c, err := t.handshakeAsClient(t.ctx, carrierConn{carrier}, to)
	return t.dialResult(t.ctx, c, err)
}

// AcceptOver implements rpc.Transport with a TLS session inside carrier.
func (t *Transport) AcceptOver(carrier rpc.Conn) (rpc.Conn, error) {
	c, err := t.handshakeAsServer(carrierConn{carrier})
	if err != nil {
		return nil, err
	}
	return c, nil
}

// carrierConn adapts an rpc.Conn to the net.Conn that crypto/tls requires. It has no addresses and ignores
// deadlines, so only Close interrupts it.
type carrierConn struct{ rpc.Conn }

func (carrierConn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (carrierConn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (carrierConn) SetDeadline(time.Time) error      { return nil }
func (carrierConn) SetReadDeadline(time.Time) error  { return nil }
func (carrierConn) SetWriteDeadline(time.Time) error { return nil }

package tcp

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/prod/internal/network/inbound"
	"granary/prod/internal/network/socket"
)

// Transport implements rpc.Transport with mutually authenticated TLS over TCP.
type Transport struct {
	cfg        Config
	self       rt.NodeID
	cert       tls.Certificate
	listener   net.Listener // nil if the transport only dials
	admit      atomic.Pointer[func(rt.NodeID) bool]
	handshakes *handshakeLimiter
	resolver   *hostResolver
	accepted   chan *peerConn
	ctx        context.Context // canceled by Close
	cancel     context.CancelFunc
	tasks      sync.WaitGroup

	mu     sync.Mutex
	closed bool
	conns  map[*peerConn]struct{}
}

var _ rpc.Transport = (*Transport)(nil)

// admissionByte is sent by the server once it has admitted the client's key.
const admissionByte = '+'

// Listen returns a transport that accepts connections at cfg.Listen. Incoming handshakes fail until Admit is
// called.
func Listen(cfg Config) (*Transport, error) {
	cfg = cfg.withDefaults()
	cert, err := newCertificate(cfg.Identity)
	if err != nil {
		return nil, err
	}

	t := &Transport{
		cfg:        cfg,
		self:       NodeIDOf(cfg.Identity),
		cert:       cert,
		handshakes: newHandshakeLimiter(cfg),
		accepted:   make(chan *peerConn, acceptQueueLen),
		conns:      map[*peerConn]struct{}{},
	}

	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.resolver = &hostResolver{ctx: t.ctx, lookupHost: net.DefaultResolver.LookupHost, hosts: map[string]*hostState{}}
	if cfg.Listen == "" {
		return t, nil
	}

	lc := net.ListenConfig{KeepAliveConfig: keepAlive}
	if t.listener, err = lc.Listen(t.ctx, "tcp", cfg.Listen); err != nil {
		t.cancel()
		return nil, fmt.Errorf("tcp: listen for peers at %s: %w", cfg.Listen, err)
	}

	t.tasks.Go(t.acceptLoop)
	return t, nil
}

var keepAlive = net.KeepAliveConfig{Enable: true, Idle: keepIdle, Interval: keepInterval, Count: keepCount}

// Self implements rpc.Transport.
func (t *Transport) Self() rt.NodeID { return t.self }

// Addr returns the address that other nodes dial: the advertised address, or else the listen address. It is
// empty if there is neither.
func (t *Transport) Addr() string {
	switch {
	case t.cfg.Advertise != "":
		return t.cfg.Advertise
	case t.listener != nil:
		return t.listener.Addr().String()
	}
	return ""
}

// Admit sets the function that decides, during each incoming handshake, whether a peer may connect.
func (t *Transport) Admit(f func(peer rt.NodeID) bool) { t.admit.Store(&f) }

func (t *Transport) isAdmitted(peer rt.NodeID) bool {
	f := t.admit.Load()
	return f != nil && *f != nil && (*f)(peer)
}

// acceptLoop starts a handshake for every incoming connection.
func (t *Transport) acceptLoop() {
	for {
		raw, err := t.listener.Accept()
		if err != nil {
			select {
			case <-time.After(acceptRetryDelay):
				continue
			case <-t.ctx.Done():
				return
			}
		}

		slot := t.handshakes.acquireSlot(raw)
		if slot == nil {
			raw.Close()
			continue
		}
		t.tasks.Go(func() { t.serveIncoming(raw, slot) })
	}
}

// serveIncoming performs the handshake of an incoming connection and queues it for Accept.
func (t *Transport) serveIncoming(raw net.Conn, slot *inbound.ConnSlot) {
	defer slot.Release()
	c, err := t.handshakeAsServer(raw)
	if err != nil {
		return
	}
	select {
	case t.accepted <- c:
	default:
		c.Close()
	}
}

// handshakeAsServer authenticates and admits the client on raw. It closes raw on failure.
func (t *Transport) handshakeAsServer(raw net.Conn) (*peerConn, error) {
	cfg := baseTLSConfig(t.cert, func(s tls.ConnectionState) error {
		peer, _, err := peerIdentity(s)
		if err == nil && !t.isAdmitted(peer) {
			err = fmt.Errorf("%w: %s is not admitted", rpc.ErrIdentity, peer.Short())
		}
		return err
	})
	cfg.NextProtos = protocols[:]
	c, err := t.handshake(t.ctx, raw, cfg, tls.Server)
	if err != nil {
		return nil, err
	}
	t.recordAuthenticated(raw)
	if _, err := c.tls.Write([]byte{admissionByte}); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// handshake performs the TLS handshake on raw and registers the connection. It closes raw on failure.
func (t *Transport) handshake(
	ctx context.Context, raw net.Conn, cfg *tls.Config, side func(net.Conn, *tls.Config) *tls.Conn,
) (*peerConn, error) {
	ctx, cancel := context.WithTimeout(ctx, t.cfg.HandshakeTimeout)
	defer cancel()
	c := &peerConn{t: t, raw: &corkedConn{Conn: socket.WithRawSyscalls(raw)}}
	c.tls = side(c.raw, cfg)
	err := c.tls.HandshakeContext(ctx)
	if err == nil {
		c.peer, c.class, err = peerIdentity(c.tls.ConnectionState())
	}
	if err == nil {
		err = t.trackConn(c)
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	return c, nil
}

// recordAuthenticated gives the address of an authenticated peer the handshake limit of members.
func (t *Transport) recordAuthenticated(raw net.Conn) {
	if _, carried := raw.(carrierConn); !carried {
		t.handshakes.recordMemberAddress(raw.RemoteAddr())
	}
}

// Accept returns the next incoming connection that has completed its handshake and been admitted.
func (t *Transport) Accept(ctx context.Context) (rpc.Conn, error) {
	select {
	case c := <-t.accepted:
		return c, nil
	case <-t.ctx.Done():
		return nil, rpc.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Dial connects to a peer, verifies its key, and waits until the peer has admitted this node. It returns
// rpc.ErrIdentity if either side rejects the other's key, and rpc.ErrUnreachable for network errors.
func (t *Transport) Dial(ctx context.Context, to rpc.Target) (rpc.Conn, error) {
	c, err := t.dial(ctx, to)
	return t.dialResult(ctx, c, err)
}

// dialResult converts the outcome of a dial to the results of rpc.Transport.Dial.
func (t *Transport) dialResult(ctx context.Context, c *peerConn, err error) (rpc.Conn, error) {
	switch {
	case err == nil:
		return c, nil
	case t.ctx.Err() != nil:
		return nil, rpc.ErrClosed
	case errors.Is(err, context.DeadlineExceeded), ctx.Err() != nil && errors.Is(err, ctx.Err()):
		return nil, err
	case ctx.Err() != nil:
		return nil, fmt.Errorf("%w: %w", ctx.Err(), err)
	case errors.Is(err, rpc.ErrIdentity):
		return nil, err
	case refusedByPeer(err):
		return nil, fmt.Errorf("%w: the other end rejected the TLS handshake: %w", rpc.ErrIdentity, err)
	}
	return nil, fmt.Errorf("%w: %w", rpc.ErrUnreachable, err)
}

func (t *Transport) dial(ctx context.Context, to rpc.Target) (*peerConn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)()
	dialer := net.Dialer{KeepAliveConfig: keepAlive}
	if to.Parallel {
		dialer.Control = disablePacing
	}
	addr := to.Addr
	if t.cfg.MapAddr != nil {
		addr = t.cfg.MapAddr(addr)
	}
	start := time.Now()
	connecting, cancelConnect := context.WithTimeout(ctx, to.ConnectTimeout())
	defer cancelConnect()
	raw, err := t.resolver.connect(connecting, &dialer, addr)
	if err != nil {
		return nil, err
	}
	ctx, cancelHandshake := context.WithTimeout(ctx, to.ReportConnected(time.Since(start)))
	defer cancelHandshake()

	// The handshake has the first packets of full size.
	c, err := t.handshakeAsClient(ctx, raw, to)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("the port is open, but the TLS handshake timed out, so the node may be frozen or the "+
			"network may drop large packets (MTU): %w", err)
	}
	return c, err
}

// handshakeAsClient authenticates the server on raw, and waits to be admitted. It closes raw on failure.
func (t *Transport) handshakeAsClient(ctx context.Context, raw net.Conn, to rpc.Target) (*peerConn, error) {
	cert := t.cert
	if to.As != nil {
		var err error
		if cert, err = newCertificate(*to.As); err != nil {
			raw.Close()
			return nil, err
		}
	}

	cfg := baseTLSConfig(cert, func(s tls.ConnectionState) error {
		peer, class, err := peerIdentity(s)
		isExpected := peer == to.Peer || to.AnyPeer
		if err == nil && (!isExpected || class != to.Class) {
			err = fmt.Errorf("%w: %s identified itself as %s", rpc.ErrIdentity, to.Addr, peer.Short())
		}
		return err
	})

	cfg.NextProtos = protocols[to.Class : to.Class+1]
	c, err := t.handshake(ctx, raw, cfg, tls.Client)
	if err != nil {
		return nil, err
	}
	if !to.AnyPeer {
		t.recordAuthenticated(raw)
	}
	if err := c.awaitAdmission(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// awaitAdmission waits for the server's admissionByte. The server has already proved its identity, whereas an
// alert during the handshake could come from any program.
func (c *peerConn) awaitAdmission(ctx context.Context) error {
	c.tls.SetReadDeadline(time.Now().Add(c.t.cfg.HandshakeTimeout))
	stop := context.AfterFunc(ctx, func() { c.tls.SetReadDeadline(time.Unix(1, 0)) })
	var verdict [1]byte
	_, err := io.ReadFull(c.tls, verdict[:])
	if !stop() {
		return ctx.Err()
	}
	if refusedByPeer(err) {
		err = fmt.Errorf("%w: %w: %w", rpc.ErrIdentity, rpc.ErrNotAdmitted, err)
	}
	if err == nil && verdict[0] != admissionByte {
		err = fmt.Errorf("%w: unexpected admission byte %q", rpc.ErrIdentity, verdict)
	}
	c.tls.SetReadDeadline(time.Time{})
	return err
}

// refusedByPeer reports whether err is a TLS alert from the peer, as opposed to a broken connection.
func refusedByPeer(err error) bool {
	op := (*net.OpError)(nil)
	return errors.As(err, &op) && op.Op == "remote error"
}

func (t *Transport) trackConn(c *peerConn) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return rpc.ErrClosed
	}
	t.conns[c] = struct{}{}
	return nil
}

func (t *Transport) untrackConn(c *peerConn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, open := t.conns[c]
	delete(t.conns, c)
	if open {
		t.tasks.Add(1)
	}
	return open
}

// Close implements rpc.Transport. It waits until every connection has sent its TLS close alert or failed to.
func (t *Transport) Close() error {
	t.mu.Lock()
	t.closed = true
	conns := slices.Collect(maps.Keys(t.conns))
	t.mu.Unlock()
	t.cancel()
	var err error
	if t.listener != nil {
		err = t.listener.Close()
	}
	for _, c := range conns {
		c.Close()
	}
	t.tasks.Wait()
	if errors.Is(err, net.ErrClosed) {
		err = nil
	}
	return err
}

package rpc

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

// Endpoint makes and serves a node's calls. Create it with New, install handlers and hooks, and then call
// Start. After Start it is safe for concurrent use.
type Endpoint struct {
	env      rt.Env
	self     rt.NodeID
	tr       Transport
	cfg      Config
	hooks    Hooks
	handlers map[string]*handler // read-only after Start
	started  bool
	ctx      context.Context // parent context of all tasks
	cancel   context.CancelFunc
	group    *rt.Group
	bufs     bufferPool
	counters endpointCounters
	uplink   *uplink

	lock         rt.Locker
	peers        map[rt.NodeID]*peer
	conns        []*conn // in order of creation
	requests     int     // inbound requests in progress
	inboundBytes int64   // memory reserved for inbound requests
	parallel     int     // parallel connections open or being dialled
	metaDials    uint64  // Meta connections established so far
	closed       bool
}

// New returns an endpoint on the transport tr. It panics if cfg is invalid.
func New(env rt.Env, tr Transport, cfg Config) *Endpoint {
	if err := cfg.Validate(); err != nil {
		rt.Break("%v", err)
	}
	ep := &Endpoint{
		env:      env,
		self:     tr.Self(),
		tr:       tr,
		cfg:      cfg,
		handlers: map[string]*handler{},
		lock:     env.NewLock(),
		peers:    map[rt.NodeID]*peer{},
		bufs:     bufferPool{env.NewPool()},
		uplink:   newUplink(env),
	}
	ep.ctx, ep.cancel = env.WithCancel(env.Background())
	ep.group = rt.NewGroup(env, ep.ctx)
	return ep
}

// Self returns the ID of this node.
func (ep *Endpoint) Self() rt.NodeID { return ep.self }

// Addr returns the default address at which other nodes can dial this node.
func (ep *Endpoint) Addr() string { return ep.tr.Addr() }

// SetHooks installs the callbacks of the upper layers. It must be called before Start.
func (ep *Endpoint) SetHooks(h Hooks) {
	ep.assertNotStarted("SetHooks")
	ep.hooks = h
}

func (ep *Endpoint) registerHandler(h *handler) {
	ep.assertNotStarted("Handle of " + h.info.name)
	if ep.handlers[h.info.name] != nil {
		rt.Break("method %s has two handlers", h.info.name)
	}
	ep.handlers[h.info.name] = h
}

func (ep *Endpoint) assertNotStarted(what string) {
	if ep.started {
		rt.Break("%s after Start", what)
	}
}

// Start starts accepting connections and sending keepalives.
func (ep *Endpoint) Start() {
	ep.assertNotStarted("Start")
	ep.started = true
	ep.group.Keep("rpc.accept", ep.acceptLoop)
	ep.group.Keep("rpc.keep", ep.keepaliveLoop)
	if ep.hooks.Zone != nil {
		ep.applyLimits()
		ep.group.Keep("rpc.probe", ep.probeLoop)
	}
}

// Close closes the transport and all connections, cancels all handlers and waits for them to return. Calls in
// flight and later calls fail.
func (ep *Endpoint) Close() error {
	ep.lock.Lock()
	ep.closed = true
	conns := slices.Clone(ep.conns)
	ep.lock.Unlock()
	err := ep.tr.Close()
	for _, c := range conns {
		c.closeWithError(ErrClosed)
	}
	ep.cancel()
	ep.group.Wait()
	return err
}

// handlerContext returns the context for a handler, given the caller's timeout; 0 means no timeout.
func (ep *Endpoint) handlerContext(timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout == 0 {
		return ep.env.WithCancel(ep.ctx)
	}
	return ep.env.WithTimeout(ep.ctx, timeout)
}

// currentEnvelope returns the envelope of an outgoing message.
func (ep *Endpoint) currentEnvelope() envelope {
	return envelope{stamp: ep.cfg.Clock.Last(), level: ep.levelInUse(), layout: ep.layoutVersion()}
}

func (ep *Endpoint) levelInUse() uint16 {
	if ep.hooks.Level == nil {
		return 0
	}
	return ep.hooks.Level()
}

func (ep *Endpoint) layoutVersion() uint64 {
	if ep.hooks.Layout == nil {
		return 0
	}
	return ep.hooks.Layout()
}

// mergeEnvelope merges a received message's timestamp into the clock, and reports a higher feature level or a
// differing layout version. It runs before the message is processed, which an error forbids.
func (ep *Endpoint) mergeEnvelope(from rt.NodeID, e envelope) error {
	if ep.hooks.OnLevel != nil && e.level > ep.levelInUse() {
		if err := ep.hooks.OnLevel(from, e.level); err != nil {
			return err
		}
	}
	ep.cfg.Clock.Merge(e.stamp)
	if ep.hooks.OnLayout != nil && e.layout != ep.layoutVersion() {
		ep.hooks.OnLayout(from, e.layout)
	}
	return nil
}

// admitRequest decides whether to accept an inbound request and, if so, reserves memory for it.
func (ep *Endpoint) admitRequest(p *peer, st *stream, method []byte) responseStatus {
	h := ep.handlers[string(method)]
	bytes := int64(st.size)
	if st.hasBody {
		bytes += st.recv.window
	}

	switch {
	case ep.hooks.Permit != nil && !ep.hooks.Permit(p.id, string(method), bytes):
		return statusRefused
	case h == nil:
		return statusUnknownMethod
	}

	ep.lock.Lock()
	defer ep.lock.Unlock()
	limit := ep.cfg.InboundMaxBytes
	overPeerLimit := p.serving >= ep.cfg.RequestsMax || (p.serving > 0 && p.inboundBytes+bytes > limit/4*3)
	if overPeerLimit || ep.inboundBytes+bytes > limit {
		ep.counters.overloaded.Add(1)
		return statusOverloaded
	}

	p.serving++
	ep.requests++
	ep.inboundBytes += bytes
	p.inboundBytes += bytes
	st.handler, st.reserved = h, bytes
	return statusOK
}

// releaseRequest releases the memory that admitRequest reserved for st. It is idempotent.
func (ep *Endpoint) releaseRequest(st *stream) {
	ep.lock.Lock()
	defer ep.lock.Unlock()
	if st.handler == nil || st.released {
		return
	}
	st.released = true
	ep.inboundBytes -= st.reserved
	st.c.peer.inboundBytes -= st.reserved
	ep.requests--
	st.c.peer.serving--
	if ep.inboundBytes < 0 || st.c.peer.serving < 0 {
		rt.Break("released more than was admitted: %d bytes, %d requests", ep.inboundBytes, st.c.peer.serving)
	}
	ep.prunePeer(st.c.peer)
}

// acceptBackoff is the delay after a failed Accept, which prevents a busy loop on a persistent error.
const acceptBackoff = 50 * time.Millisecond

func (ep *Endpoint) acceptLoop(ctx context.Context) error {
	for {
		raw, err := ep.tr.Accept(ctx)
		switch {
		case errors.Is(err, ErrClosed) || ctx.Err() != nil:
			return nil
		case err != nil:
			ep.env.Count("rpc_accept_errors_total", 1)
			if ep.env.Sleep(ctx, acceptBackoff) != nil {
				return nil
			}
			continue
		}
		ep.Serve(raw)
	}
}

// registerConn adds a new connection to the endpoint. If the endpoint is closed, it closes the connection and
// returns nil.
func (ep *Endpoint) registerConn(raw Conn, dialled, parallel bool) *conn {
	c := newConn(ep, raw, dialled)
	c.parallel.Store(parallel)
	ep.lock.Lock()
	if ep.closed {
		ep.lock.Unlock()
		raw.Close()
		return nil
	}

	p := ep.getOrCreatePeer(raw.Peer())
	c.peer = p
	ep.conns = append(ep.conns, c)
	p.conns++
	var accepted []*conn
	if !dialled {
		accepted = ep.connsWhere(func(o *conn) bool { return o.peer == p && o.class == c.class && !o.dialled })
	}
	ep.lock.Unlock()
	if len(accepted) > ep.cfg.AcceptedMax {
		accepted[0].closeWithError(ErrConnLost)
	}
	return c
}

// connsWhere returns the connections that match, oldest first. The caller must hold ep.lock.
func (ep *Endpoint) connsWhere(match func(*conn) bool) []*conn {
	return slices.DeleteFunc(slices.Clone(ep.conns), func(c *conn) bool { return !match(c) })
}

// unregisterConn removes a closed connection from the endpoint, and closes the connections that depend on it.
func (ep *Endpoint) unregisterConn(c *conn, cause error) {
	ep.lock.Lock()
	i := slices.Index(ep.conns, c)
	if i < 0 {
		ep.lock.Unlock()
		return
	}
	ep.conns = slices.Delete(ep.conns, i, i+1)
	c.peer.conns--
	if c == c.peer.meta.c {
		c.peer.metaErr = cause
		c.peer.disconnectedAt.Store(int64(ep.env.Now()))
	}
	lanes := c.peer.removeParallel(c)
	ep.prunePeer(c.peer)
	ep.lock.Unlock()
	for _, lane := range lanes {
		lane.closeWithError(cause)
	}
}

// keepaliveLoop periodically sends pings, closes connections to silent peers, and publishes metrics.
func (ep *Endpoint) keepaliveLoop(ctx context.Context) error {
	busyPause := ep.cfg.PingEvery / 2
	pause, sinceIdleCheck := busyPause, time.Duration(0)
	for last := ep.env.Now(); ep.env.Sleep(ctx, pause) == nil; last = ep.env.Now() {
		next := ep.chooseKeepalivePause()
		sinceIdleCheck += pause
		includeIdle := sinceIdleCheck+next > idleCheckRounds*busyPause
		if includeIdle {
			sinceIdleCheck = 0
		}
		_ = rt.Guard(ep.env, "rpc.keep", func() error {
			ep.checkConns(ep.env.Now()-last-pause, next, includeIdle)
			return nil
		})
		pause = min(next, rt.UntilTick(ep.env, ep.cfg.PingEvery)) // without the time that the round took
	}
	return nil
}

// checkConns runs one keepalive round, covering idle Bulk connections only if includeIdle is set. stall is
// how late the round is: time in which this node did not run, which must not count as its peers' silence. next
// is the time until the next round.
func (ep *Endpoint) checkConns(stall, next time.Duration, includeIdle bool) {
	now := ep.env.Now()
	var conns []*conn
	ep.lock.Lock()
	for _, c := range ep.conns {
		if stall > 0 {
			c.discountStall(now, stall)
		}
		if includeIdle || !c.isIdleBulk() {
			conns = append(conns, c)
		}
	}
	ep.lock.Unlock()

	for _, c := range conns {
		if err := c.checkLiveness(now, next); err != nil {
			ep.env.Warn("closing connection to unresponsive peer", "peer", c.peer.id.Short(), "class", c.class,
				"err", err)
			c.closeWithError(err)
		}
	}
	ep.maintainUplink(conns)
	ep.publishMetrics(ep.sampleBandwidth(now, conns))
}

// endpointCounters accumulates events that are too frequent to report individually. keepaliveLoop publishes
// the sums as metrics.
type endpointCounters struct {
	sentBytes, receivedBytes, overloaded atomic.Int64
}

func (ep *Endpoint) publishMetrics(queued int) {
	for _, m := range []struct {
		name string
		n    *atomic.Int64
	}{
		{"rpc_sent_bytes_total", &ep.counters.sentBytes},
		{"rpc_received_bytes_total", &ep.counters.receivedBytes},
		{"rpc_overloaded_total", &ep.counters.overloaded},
	} {
		if n := m.n.Swap(0); n != 0 {
			ep.env.Count(m.name, float64(n))
		}
	}
	ep.lock.Lock()
	conns := len(ep.conns)
	ep.lock.Unlock()
	ep.env.Gauge("rpc_connections", float64(conns))
	ep.env.Gauge("rpc_queued_bytes", float64(queued))
}

// recordCall records the latency and outcome of a finished call in the metrics. Latency is recorded by method
// and separately by peer, because one histogram with both labels would have thousands of series.
func (c *endpointCounters) recordCall(ep *Endpoint, info *methodInfo, to rt.NodeID, start time.Duration, err error) {
	seconds := (ep.env.Now() - start).Seconds()
	ep.env.Observe("rpc_call_seconds", seconds, info.labels...)
	if to != ep.self && !errors.Is(err, ErrUnsent) {
		class := [...]string{Meta: "meta", Bulk: "bulk"}[info.class]
		ep.env.Observe("rpc_peer_call_seconds", seconds, "peer", to.Short(), "class", class)
	}
	if err == nil {
		ep.recordResponse(to, info.class)
		return
	}
	kind := "other"
	if e := (*Error)(nil); errors.As(err, &e) {
		kind = failureLabel(e.Kind)
	}
	ep.env.Count("rpc_failed_calls_total", 1, "method", info.name, "kind", kind)
}

// callLocal runs a local handler in the caller's task, through invoke, and returns the body of its response.
func (ep *Endpoint) callLocal(
	ctx context.Context, info *methodInfo, invoke func(*handler) (Body, error),
) (io.ReadCloser, error) {
	h := ep.handlers[info.name]
	switch {
	case h == nil:
		return nil, &Error{Method: info.name, Peer: ep.self, Kind: ErrUnknownMethod}
	case ctx.Err() != nil:
		return nil, &Error{Method: info.name, Peer: ep.self, Kind: ErrUnsent, Cause: ctx.Err()}
	}

	var out Body
	err := rt.Guard(ep.env, h.task, func() (err error) {
		out, err = invoke(h)
		return err
	})
	if err != nil {
		out.close()
		f := toWireError(err)
		return nil, &Error{Method: info.name, Peer: ep.self, Kind: ErrRemote, Code: f.code, Cause: f.toError()}
	}
	return out.localReader(), nil
}

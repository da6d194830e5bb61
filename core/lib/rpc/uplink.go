package rpc

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"granary/core/lib/link"
	"granary/core/lib/pace"
	"granary/core/rt"
)

// Bulk traffic between zones passes through gates: one for each configured limit, and one whose rate follows
// the queueing delay on the uplink. A task waits at the gates before it queues a frame, so control frames and
// Meta calls are never delayed. See core/lib/pace/DESIGN.md.

// ungatedBytesMax is the size up to which the first frame of a message bypasses the gates.
const ungatedBytesMax = 2 << 10

// uplink is an endpoint's state for pacing and bandwidth limits.
type uplink struct {
	paced, upload, download *pace.Gate

	wake    rt.Waiter    // wakes probeLoop
	probing atomic.Bool  // probeLoop is running
	recent  atomic.Int64 // paced bytes since the last keepalive round
	// foreground is set when paced foreground data is sent, and cleared by probeLoop.
	foreground atomic.Bool
	// external is the total number of bytes that passed paceExternal, most recently at externalAt.
	external, externalAt atomic.Int64
	// backlogChecks counts the calls of sampleBandwidth.
	backlogChecks int

	lock       rt.Locker
	controller pace.Controller
	sample     pace.Sample // the latest
}

func newUplink(env rt.Env) *uplink {
	return &uplink{
		paced:    pace.NewGate(env),
		upload:   pace.NewGate(env),
		download: pace.NewGate(env),
		wake:     env.NewWaiter(),
		lock:     env.NewLock(),
	}
}

// sendLimit returns the lower of the uplink's capacity and the upload limit, or 0 if neither is known.
func (u *uplink) sendLimit(now time.Duration) int64 {
	u.lock.Lock()
	defer u.lock.Unlock()
	return link.LowerLimit(u.controller.Capacity(now), u.upload.Rate())
}

// peerTraffic counts the traffic with one peer. It needs no lock.
type peerTraffic struct {
	admitted atomic.Int64 // total bytes that have passed the gates
	waiting  atomic.Int64 // bytes waiting at the gates
	blocked  atomic.Int64 // tasks waiting for space in the queues of parallel connections
	sent     atomic.Int64 // total bytes written to the peer's connections
	received atomic.Int64 // total Bulk bytes from the peer
	probedAt atomic.Int64 // when the peer's latest probe arrived
}

// isLimited reports whether the bandwidth limits apply to a peer, which may be nil.
func (p *peer) isLimited() bool { return p != nil && p.estimator.Class() != link.Local }

// isPaced reports whether pacing applies to a peer, which may be nil.
func (p *peer) isPaced() bool { return p != nil && p.estimator.Class() == link.Remote }

// sendQuantum returns the maximum payload of the next data frame.
func (c *conn) sendQuantum() int {
	n := dataMax
	if c.class == Bulk && c.peer.isLimited() {
		n = c.ep.uplink.upload.Quantum(n)
		if c.peer.isPaced() {
			n = c.ep.uplink.paced.Quantum(n)
		}
	}
	return n
}

// awaitUplink blocks until n bytes may be sent on the connection.
func (c *conn) awaitUplink(ctx context.Context, n int) error {
	traffic, u := &c.peer.traffic, c.ep.uplink
	if c.class != Bulk || !c.peer.isLimited() {
		return nil
	}
	background := PriorityOf(ctx) == Background
	traffic.waiting.Add(int64(n))
	defer traffic.waiting.Add(-int64(n))
	if err := u.upload.Wait(ctx, n, background); err != nil || !c.peer.isPaced() {
		return err
	}
	traffic.admitted.Add(int64(n))
	return u.awaitPacing(ctx, n, background)
}

// awaitUplinkForHead is like awaitUplink, for the first frame of a message.
func (c *conn) awaitUplinkForHead(ctx context.Context, n int) error {
	if n <= ungatedBytesMax {
		return nil
	}
	return c.awaitUplink(ctx, n)
}

// awaitPacing waits at the paced gate, and starts the probes if enough data is being sent.
func (u *uplink) awaitPacing(ctx context.Context, n int, background bool) error {
	if !background {
		u.foreground.Store(true)
	}
	if u.recent.Add(int64(n)) >= probeBytesMin && !u.probing.Load() {
		u.wake.Unpark()
	}
	return u.paced.Wait(ctx, n, background)
}

// awaitDownlink blocks until the download limit allows n received bytes to be consumed. Flow control and the
// callers' bounded concurrency then slow the sender.
func (c *conn) awaitDownlink(ctx context.Context, n int) error {
	gate := c.ep.uplink.download
	if c.class != Bulk || gate.Rate() == 0 || !c.peer.isLimited() {
		return nil
	}
	return gate.Wait(ctx, n, PriorityOf(ctx) == Background)
}

// awaitDownlinkForMessage is like awaitDownlink, for a whole message.
func (c *conn) awaitDownlinkForMessage(ctx context.Context, n int) error {
	if n <= ungatedBytesMax {
		return nil
	}
	return c.awaitDownlink(ctx, n)
}

// ThrottleRelayed blocks until pacing and the bandwidth limits allow this node to forward n bytes from one
// peer to another. Small amounts, which may be pings, count against the limits but overtake other traffic. If
// ctx is done first, it returns the context's error.
func (ep *Endpoint) ThrottleRelayed(ctx context.Context, from, to rt.NodeID, n int) error {
	throttle := func(gate *pace.Gate, peer rt.NodeID) error {
		if gate.Rate() == 0 || !ep.findPeer(peer).isLimited() || (n <= ungatedBytesMax && gate.Overdraw(n)) {
			return nil
		}
		return gate.Wait(ctx, n, false)
	}
	if err := throttle(ep.uplink.download, from); err != nil {
		return err
	}
	if err := throttle(ep.uplink.upload, to); err != nil || n <= ungatedBytesMax {
		return err
	}
	if ep.findPeer(to).isPaced() {
		return ep.paceExternal(ctx, n)
	}
	return nil
}

// findPeer returns the state of a peer, or nil if there is none.
func (ep *Endpoint) findPeer(id rt.NodeID) *peer {
	ep.lock.Lock()
	defer ep.lock.Unlock()
	return ep.peers[id]
}

// PaceReader returns a reader of r for data that is sent to a server outside the cluster. It paces the data
// together with the traffic to other zones, with the priority of ctx. The bandwidth limits do not apply.
func (ep *Endpoint) PaceReader(ctx context.Context, r io.Reader) io.Reader {
	return &pacedReader{ctx: ctx, ep: ep, r: r}
}

type pacedReader struct {
	ctx context.Context
	ep  *Endpoint
	r   io.Reader
}

// Read implements io.Reader.
func (p *pacedReader) Read(b []byte) (int, error) {
	n, err := p.r.Read(b[:p.ep.uplink.paced.Quantum(len(b))])
	if n > 0 {
		if err := p.ep.paceExternal(p.ctx, n); err != nil {
			return 0, err
		}
	}
	return n, err
}

// paceExternal waits at the paced gate for n bytes whose arrival no peer reports. They count as delivered
// once they have passed.
func (ep *Endpoint) paceExternal(ctx context.Context, n int) error {
	u := ep.uplink
	u.externalAt.Store(int64(ep.env.Now()))
	if err := u.awaitPacing(ctx, n, PriorityOf(ctx) == Background); err != nil {
		return err
	}
	u.external.Add(int64(n))
	return nil
}

// applyLimits sets the gates to the limits that the timetables specify for the current time.
func (ep *Endpoint) applyLimits() {
	wall := ep.env.Wall()
	ep.uplink.upload.SetRate(ep.cfg.UploadLimit.At(wall))
	ep.uplink.download.SetRate(ep.cfg.DownloadLimit.At(wall))
}

// maintainUplink is the uplink's part of a keepalive round.
func (ep *Endpoint) maintainUplink(conns []*conn) {
	if ep.hooks.Zone == nil {
		return
	}
	ep.applyLimits()
	ep.uplink.recent.Store(0)
	for _, c := range conns {
		if c.class != Meta {
			continue
		}
		ep.classifyLink(c.peer)
		if c.peer.isPaced() {
			status, name := ep.Link(c.peer.id), c.peer.id.Short()
			ep.env.Gauge("rpc_link_rate_bytes_per_second", float64(status.Rate), "peer", name)
			ep.env.Gauge("rpc_link_queue_delay_seconds", status.QueueDelay.Seconds(), "peer", name)
		} else if c.peer.traffic.waiting.Load() > 0 && c == ep.metaConn(c.peer.id) {
			c.sendProbe(ep.uplink.upload.Rate()) // the peer needs the rate for ExtendTimeout
		}
	}

	s := ep.Uplink()
	ep.env.Gauge("rpc_uplink_capacity_bytes_per_second", float64(s.Capacity))
	ep.env.Gauge("rpc_uplink_queue_delay_seconds", s.QueueDelay.Seconds())
	ep.env.Gauge("rpc_bandwidth_limit_bytes_per_second", float64(s.UploadLimit), "direction", "upload")
	ep.env.Gauge("rpc_bandwidth_limit_bytes_per_second", float64(s.DownloadLimit), "direction", "download")
}

// UplinkStatus describes the link that carries this node's traffic to all other zones. Rates are in bytes per
// second.
type UplinkStatus struct {
	// Rate is the lower of Capacity and UploadLimit. It is 0 unless Bottleneck is set.
	Rate int64
	// Bottleneck is true if there is an upload limit, or the uplink was saturated in the last ten minutes.
	Bottleneck bool
	// Capacity is the rate that this node achieved on the saturated uplink, or 0 if it was not saturated.
	Capacity int64
	// Competing is true while the node sends without pacing, to obtain its share beside another sender.
	Competing bool
	// ShortQueue is true if the last transfer has filled a queue that is too short for pacing.
	ShortQueue bool
	// QueueDelay is the current delay in the uplink's queue. It is measured only during transfers.
	QueueDelay time.Duration
	// UploadLimit and DownloadLimit are the limits now in force, or 0.
	UploadLimit, DownloadLimit int64
	// UploadTimetable and DownloadTimetable are the configured limits if they vary with the time, or empty.
	UploadTimetable, DownloadTimetable string
}

// Uplink returns the state of this node's uplink. It does not block.
func (ep *Endpoint) Uplink() UplinkStatus {
	u, now := ep.uplink, ep.env.Now()
	s := UplinkStatus{UploadLimit: u.upload.Rate(), DownloadLimit: u.download.Rate()}
	u.lock.Lock()
	s.Capacity, s.ShortQueue = u.controller.Capacity(now), u.controller.HasShortQueue()
	if now-u.sample.Now < time.Second {
		s.QueueDelay, s.Competing = u.sample.Delay, u.controller.InTrial()
	}
	u.lock.Unlock()
	s.Rate = link.LowerLimit(s.Capacity, s.UploadLimit)
	s.Bottleneck = s.Rate != 0
	if ep.cfg.UploadLimit.Varies() {
		s.UploadTimetable = ep.cfg.UploadLimit.String()
	}
	if ep.cfg.DownloadLimit.Varies() {
		s.DownloadTimetable = ep.cfg.DownloadLimit.String()
	}
	return s
}

// LinkStatus describes the current Bulk traffic from this node to a peer. It is zero between transfers, and
// for peers on the local network.
type LinkStatus struct {
	Rate       int64         // bytes per second that the peer is receiving
	QueueDelay time.Duration // one-way delay in excess of the idle path's
}

// Link returns the state of the link to a peer.
func (ep *Endpoint) Link(id rt.NodeID) LinkStatus {
	c, now := ep.metaConn(id), ep.env.Now()
	if c == nil || !c.peer.isPaced() {
		return LinkStatus{}
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	if now-c.measured.reportedAt > time.Second {
		return LinkStatus{}
	}
	return LinkStatus{Rate: c.measured.delivered.Rate(), QueueDelay: c.measured.queueDelay()}
}

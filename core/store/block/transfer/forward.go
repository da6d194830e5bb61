package transfer

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// forwardMax is the maximum number of copies in a node's forwarding backlog. The node also accepts no more
	// while the oldest queued copy has waited for forwardWaitMax.
	forwardMax     = 256
	forwardWaitMax = 5 * time.Minute
	// forwardTimeout is the time after which a copy that has not been forwarded is left to resync.
	forwardTimeout = 15 * time.Minute
	// forwardTasks is the number of copies that a node forwards concurrently.
	forwardTasks = 4
	// handoverGrace is how long a coordinator still reports a copy as in transit after a replica has undertaken
	// to forward it. A survey may have reached that replica before the block did.
	handoverGrace = 5 * time.Second
	// forwardRateHalfLife is the sending time after which earlier copies count half in the forwarding rate.
	forwardRateHalfLife = time.Minute
)

// ForwardBacklog describes the copies that a node has undertaken to forward to other replicas. Their blocks are
// durable on a write quorum, or belong to uploads that are still in progress.
type ForwardBacklog struct {
	Blocks int64 `cbor:"1,keyasint,omitempty"`
	Bytes  int64 `cbor:"2,keyasint,omitempty"`
	// TimeLeft is the time to send the backlog at the recent rate, or 0 if that is unknown.
	TimeLeft time.Duration `cbor:"3,keyasint,omitempty"`
}

// forwardedCopy is a copy in the forwarding backlog.
type forwardedCopy struct {
	to       rt.NodeID
	req      putRequest
	size     int64
	queuedAt time.Duration
}

// Forwarder sends the blocks that this node has received to the replicas that their coordinator left out. Its
// queue is kept in memory only: a copy that is dropped stops being in transit, and resync fetches it.
type Forwarder struct {
	s       *Sender
	buffers *local.BufferPool
	lock    rt.Locker

	queue   []forwardedCopy
	tasks   int
	backlog ForwardBacklog // includes the copies being sent; TimeLeft is not maintained
	// sent bytes were forwarded within the sending time busy, which was last updated at busyAt.
	sent         int64
	busy, busyAt time.Duration
}

// Backlog returns this node's backlog of copies to forward. It does not block.
func (f *Forwarder) Backlog() ForwardBacklog {
	f.lock.Lock()
	defer f.lock.Unlock()
	return f.currentBacklog()
}

// currentBacklog returns the backlog with its time left. The caller must hold f.lock.
func (f *Forwarder) currentBacklog() ForwardBacklog {
	b := f.backlog
	if f.sent > 0 {
		b.TimeLeft = time.Duration(b.Bytes*f.busy.Milliseconds()/f.sent) * time.Millisecond
	}
	return b
}

// addToBacklog adds or, with a sign of -1, removes one copy, and updates the gauges. The caller must hold f.lock.
func (f *Forwarder) addToBacklog(sign, size int64) {
	f.backlog.Blocks, f.backlog.Bytes = f.backlog.Blocks+sign, f.backlog.Bytes+sign*size
	b := f.currentBacklog()
	f.s.Env.Gauge("block_forward_backlog_bytes", float64(b.Bytes))
	f.s.Env.Gauge("block_forward_backlog_seconds", b.TimeLeft.Seconds())
}

// canForward reports whether it is useful for this node to forward a block of a coordinator to another node.
// It is not if the block would pass through a relay in the coordinator's zone, and so over the same uplink.
func (s *Sender) canForward(h local.Hash, coordinator, to rt.NodeID) bool {
	view, err := s.Topology.View(layout.PrefixOf(h[:]))
	if err != nil || to == s.Env.Self() || !slices.Contains(view.Targets(), to) {
		return false
	}
	path, connected := s.Endpoint.PathTo(to)
	return connected && (path.Kind != rpc.Relayed || s.Topology.Zone(path.Relay) != s.Topology.Zone(coordinator))
}

// accept queues the copies that a request asks this node to forward, once it has stored the block. It reports
// whether it did; otherwise the coordinator sends them itself.
func (f *Forwarder) accept(coordinator rt.NodeID, req *putRequest, size int) bool {
	s, now := f.s, f.s.Env.Now()
	unsuitable := func(to rt.NodeID) bool { return !s.canForward(req.Hash, coordinator, to) }
	if len(req.Forward) == 0 || slices.ContainsFunc(req.Forward, unsuitable) {
		return false
	}

	// Accept all copies or none, since the response cannot name a subset. Declining moves the load back to the
	// coordinator's uplink, which slows the upload down.
	f.lock.Lock()
	if f.backlog.Blocks+int64(len(req.Forward)) > forwardMax ||
		(len(f.queue) > 0 && now-f.queue[0].queuedAt > forwardWaitMax) {
		f.lock.Unlock()
		s.Env.Sometimes("the forwarding backlog was full", true)
		return false
	}

	if f.backlog.Blocks == 0 {
		f.busyAt = now
	}
	for _, to := range req.Forward {
		s.transit.beginSend(blockCopy{req.Hash, to}, forwardTimeout)
		f.queue = append(f.queue, forwardedCopy{
			to:       to,
			size:     int64(size),
			queuedAt: now,
			req:      putRequest{Hash: req.Hash, Ref: req.Ref, Plan: req.Plan},
		})
		f.addToBacklog(1, int64(size))
	}

	start := min(len(req.Forward), forwardTasks-f.tasks)
	f.tasks += start
	f.lock.Unlock()
	for range start {
		s.Group.Go("forward blocks", f.run)
	}
	return true
}

// run forwards copies until the queue is empty.
func (f *Forwarder) run(ctx context.Context) error {
	for {
		f.lock.Lock()
		if len(f.queue) == 0 {
			f.tasks--
			f.lock.Unlock()
			return nil
		}
		c := f.queue[0]
		f.queue = slices.Delete(f.queue, 0, 1)
		f.lock.Unlock()
		f.finish(c, rt.Guard(f.s.Env, "forward a block", func() error { return f.send(ctx, c) }))
	}
}

// send reads a block from the local disk and sends it to a replica, which verifies it.
func (f *Forwarder) send(ctx context.Context, c forwardedCopy) error {
	s, h := f.s, c.req.Hash
	left := c.queuedAt + forwardTimeout - s.Env.Now()
	if left <= 0 {
		return context.DeadlineExceeded
	}

	ctx, cancel := s.Env.WithTimeout(ctx, left)
	defer cancel()
	if len(c.req.Ref.Sort) == len(local.Owner{}) { // skip the blocks of uploads that were aborted in the meantime
		if _, err := s.Local.Index.IsDurable(h, local.Owner(c.req.Ref.Sort), c.req.Plan); err != nil {
			return err
		}
	}

	buf, err := f.buffers.Acquire(ctx)
	if err != nil {
		return err
	}
	defer buf.Release()

	stored, err := s.Local.ReadFile(ctx, h, buf.Data[:0])
	if err == nil && !local.HoldingOf(stored).IsCopy() {
		return local.ErrFragment // the copy was trimmed, so the receiver has had the block
	}
	if err == nil {
		_, err = s.sendBlock(ctx, c.to, &c.req, stored, nil)
	}
	s.Local.ReportUnreadable(h, err)
	return err
}

// finish removes a copy from the backlog after it was sent, or failed with err.
func (f *Forwarder) finish(c forwardedCopy, err error) {
	s, now := f.s, f.s.Env.Now()
	s.transit.endSend(blockCopy{c.req.Hash, c.to})
	if err == nil {
		s.Env.Count("block_forwarded_total", 1)
	} else if !errors.Is(err, local.ErrReferenceDeleted) {
		s.Env.Debug("failed to forward a block; resync will fetch it", "block", c.req.Hash,
			"node", s.Topology.Describe(c.to), "err", err)
		s.Env.Count("block_forwards_dropped_total", 1)
	}

	f.lock.Lock()
	defer f.lock.Unlock()
	if f.busy > forwardRateHalfLife {
		f.sent, f.busy = f.sent/2, f.busy/2
	}

	f.busy, f.busyAt = f.busy+max(0, now-f.busyAt), now
	if err == nil {
		f.sent += c.size
	}
	f.addToBacklog(-1, c.size)
}

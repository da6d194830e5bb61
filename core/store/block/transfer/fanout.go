package transfer

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/link"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/table/replica"
)

const (
	// putTimeout is the timeout for sending one block to one replica over a fast link.
	putTimeout = 60 * time.Second
	// hedgeCheckInterval is how often a write that has left out replicas checks whether it needs them.
	hedgeCheckInterval = 500 * time.Millisecond
	// fallbackDelay is how long a write with a fallback waits for further replies after a replica has failed.
	fallbackDelay = 2 * time.Second
)

// Payload is the content of a write to the replicas of a block: a reference, alone or with a copy or fragments.
type Payload struct {
	Hash  local.Hash
	Ref   replica.Row // the encoded reference
	Coded bool        // the reference is coded
	// Stored is the block's stored form, backed by Buffer, which each call to a replica retains. Both are nil if
	// only the reference is sent.
	Stored []byte
	Buffer *local.Buffer
	// Fragments, if not nil, replaces Stored: each replica is sent the fragment of its position.
	Fragments [][]byte
	// HasFallback is set if the caller sends copies when this write fails, so that it pays to give up early.
	HasFallback bool
	// Slot is the block's share of the uplink's window, or nil.
	Slot *Slot
	// Cork, if not nil, lets the block wait for the next ones of its upload.
	Cork *Cork
}

// size returns the number of bytes sent to each replica.
func (p *Payload) size() int64 {
	switch {
	case p.Buffer == nil:
		return int64(len(p.Ref.Value))
	case p.Fragments != nil:
		return int64(len(p.Fragments[0]))
	}
	return int64(len(p.Stored))
}

// NoForwarder is Route.Forwarder if all replicas are called directly.
const NoForwarder = -1

// Route describes how a payload reaches the replicas.
type Route struct {
	// Targets holds all replicas, in the order in which they are called.
	Targets []rt.NodeID
	// Direct is the number of targets that are called immediately.
	Direct int
	// Forwarder is the index of the direct target that is asked to forward the block to Targets[Direct:].
	Forwarder int
	// Urgent is the number of targets that are expected to form the quorum. They get a head start on the uplink.
	Urgent int
}

// ErrNoMoreReplies means that a Fanout expects no further reply that is worth waiting for.
var ErrNoMoreReplies = errors.New("no further replica is expected to reply")

// Fanout sends one payload to the replicas of a block. It decides how long to wait for them and when to call further
// ones, and learns about the links from their replies. Whether the replies make the write durable is up to the
// caller, which ends the fanout with Finish or Cancel, and then with Release. A Fanout is used by a single task.
type Fanout struct {
	s       *Sender
	payload *Payload
	route   Route
	view    migration.View
	replies *quorum.Tally // the caller's count of the replies that the Fanout has returned
	round   *quorum.Round[PutResponse]
	ended   []atomic.Bool // whether the call to each target has released the buffer

	called    int       // number of targets called so far
	last      rt.NodeID // the sender of the latest reply
	failed    bool      // some call has failed
	forwarded bool      // the forwarder has accepted the remaining copies

	started   time.Duration
	hedgedAt  time.Duration // when a replica was last called as a hedge, or the start
	overdueAt time.Duration // when a write of fragments gives up; 0 until a write quorum has responded
}

// Send starts to send a payload to the direct targets of a route, under the layout plan of view.
func (s *Sender) Send(p *Payload, view migration.View, route Route, replies *quorum.Tally) *Fanout {
	f := &Fanout{
		s:       s,
		payload: p,
		route:   route,
		view:    view,
		replies: replies,
		called:  route.Direct,
		ended:   make([]atomic.Bool, len(route.Targets)),
	}
	f.started = s.Env.Now()
	f.hedgedAt = f.started

	// All copies are in transit from now on, including those to be forwarded. Otherwise a replica that learns of
	// the reference through anti-entropy would fetch the block a second time.
	timeout := s.links.transferTimeout(route.Targets, putTimeout, p.size())
	if p.Buffer != nil {
		for _, to := range route.Targets {
			p.Buffer.Retain()
			s.transit.beginSend(blockCopy{p.Hash, to}, timeout)
		}
	}

	f.round = quorum.StartRound(s.Quorum, route.Targets, route.Direct, timeout, f.callReplica)
	return f
}

// callReplica sends the payload to one replica. It runs concurrently with the other methods.
func (f *Fanout) callReplica(ctx context.Context, to rt.NodeID) (PutResponse, error) {
	s := f.s
	p := f.payload
	i := slices.Index(f.route.Targets, to)
	req := &putRequest{Hash: p.Hash, Ref: p.Ref, Plan: f.view.Plan()}
	if p.Buffer == nil {
		req.Coded = p.Coded
		return s.addReferenceOnReplica(ctx, to, req)
	}

	defer s.transit.endSend(blockCopy{p.Hash, to})
	stored := p.Stored
	if p.Fragments != nil {
		assigned, _ := local.AssignedHolding(f.view, to)
		stored = p.Fragments[assigned.Position]
	}
	if to == s.Env.Self() {
		return s.storeOwnCopy(ctx, &outgoingBlock{
			req:           req,
			stored:        stored,
			mayShareCall:  true,
			cork:          p.Cork,
			buffer:        p.Buffer,
			releaseBuffer: func() { f.releaseBuffer(i) },
		})
	}

	defer f.releaseBuffer(i)
	if i == f.route.Forwarder {
		req.Forward = f.route.Targets[f.route.Direct:]
	} else if i >= f.route.Urgent && s.Endpoint.Estimate(to).IsFar() {
		// Copies that leave simultaneously over a shared uplink would all finish as late as the last one.
		if err := s.Env.Sleep(ctx, blockTime); err != nil {
			return PutResponse{}, err
		}
	}
	return s.sendBlock(ctx, to, req, stored, p.Cork)
}

func (f *Fanout) releaseBuffer(target int) {
	f.ended[target].Store(true)
	f.payload.Buffer.Release()
}

// Called returns the replicas that this node has called so far. The caller must not modify the result.
func (f *Fanout) Called() []rt.NodeID { return f.route.Targets[:f.called] }

// CallNext calls the next replica that was left out, and reports whether there was one.
func (f *Fanout) CallNext() bool {
	if !f.round.CallNext() {
		return false
	}
	f.called++
	return true
}

// NextReply waits for the next reply. Meanwhile it calls a replica that was left out whenever another one is
// unresponsive or overdue.
//
// Errors: ErrNoMoreReplies; rt.ErrTimeout if the caller should use its fallback; the context's error.
func (f *Fanout) NextReply(ctx context.Context) (quorum.Reply[PutResponse], error) {
	s := f.s
	for f.round.Outstanding() > 0 || f.CallNext() {
		// Wake up early only if there is an alternative to waiting. Otherwise the timeout of the calls applies.
		var wait time.Duration
		if f.called < len(f.route.Targets) {
			wait = hedgeCheckInterval
		} else if f.failed && f.payload.HasFallback {
			wait = fallbackDelay
		}
		reply, err := f.awaitReply(ctx, wait)
		if !errors.Is(err, rt.ErrTimeout) || f.payload.HasFallback {
			return reply, err
		}

		if f.needsHedge() {
			s.Env.Sometimes("block write hedged", true)
			s.Env.Count("block_write_hedges_total", 1)
			f.hedgedAt = s.Env.Now()
			f.CallNext()
		}
	}
	return quorum.Reply[PutResponse]{}, ErrNoMoreReplies
}

// awaitReply returns the next reply. If none arrives within wait, it probes the outstanding replicas, so that a
// later check can tell the slow ones from the unresponsive ones.
func (f *Fanout) awaitReply(ctx context.Context, wait time.Duration) (quorum.Reply[PutResponse], error) {
	reply, err := f.round.Next(ctx, wait)
	if err == nil {
		f.last, f.failed = reply.Node, f.failed || reply.Err != nil
		f.forwarded = f.forwarded || (reply.Err == nil && reply.Value.Held.IsCopy() && reply.Value.Forwarding)
	} else if errors.Is(err, rt.ErrTimeout) {
		for _, id := range f.outstandingReplicas() {
			f.s.Endpoint.ProbeLiveness(id)
		}
	}
	return reply, err
}

func (f *Fanout) outstandingReplicas() []rt.NodeID {
	return slices.DeleteFunc(slices.Clone(f.Called()), f.replies.Answered)
}

// needsHedge reports whether the write is overdue, or is waiting for an unresponsive replica.
func (f *Fanout) needsHedge() bool {
	links, waited := f.s.links, f.s.Env.Now()-f.hedgedAt
	if waited > links.uplink.hedgeDelay() {
		return true
	}

	// A slightly late probe proves little, because it may have been lost in the uplink's queue. The unresponsive
	// replica stays outstanding after a hedge, so its replacement gets two checks before another one is called.
	return waited >= 2*hedgeCheckInterval && slices.ContainsFunc(f.outstandingReplicas(),
		func(id rt.NodeID) bool { return links.isUnresponsive(id, hedgeCheckInterval) })
}

// Finish lets the remaining replicas receive the payload in the background. The caller must call it as soon as a
// reply has made the write durable.
func (f *Fanout) Finish() {
	s := f.s
	f.updateUplinkEstimates()

	// Unless the forwarder has undertaken to send the remaining copies, they are still this node's duty.
	for !f.forwarded && f.CallNext() {
		s.Env.Sometimes("a coordinator sent a copy that was not forwarded", true)
	}

	// The outstanding calls keep the buffer only while no other request needs it (invariant 3).
	f.round.FinishInBackground(f.payload.size())
	if buf := f.payload.Buffer; buf != nil {
		buf.MarkStraggler(f.round.Close, func() bool { return s.links.allUnresponsive(f.route.Targets, f.ended) })
	}
}

// updateUplinkEstimates learns from a write that has just become durable.
func (f *Fanout) updateUplinkEstimates() {
	if f.payload.Slot == nil {
		return
	}

	// The duration of a write measures the uplink only if it was not hedged, and a remote replica ended it.
	if last := f.s.Endpoint.Estimate(f.last); f.called == f.route.Direct && last.Class == link.Remote {
		if sample := f.s.links.uplink.recordQuorum(f.payload.Slot, last.RTT); sample != 0 {
			f.s.links.recordWriteRate(f.last, sample)
		}
	}

	if f.route.Forwarder == NoForwarder {
		return
	}
	first := f.route.Targets[f.route.Forwarder]
	if !f.replies.Answered(first) ||
		slices.ContainsFunc(f.replies.Failures(), func(r quorum.ReplicaFailure) bool { return r.Node == first }) {
		f.s.links.avoidAsForwarder(first)
	}
}

// Cancel aborts the outstanding calls of a write that has failed.
func (f *Fanout) Cancel() { f.round.Close() }

// Release ends this node's responsibility for the replicas that it did not call.
func (f *Fanout) Release() {
	s := f.s
	for i := f.called; i < len(f.route.Targets); i++ {
		f.releaseBuffer(i)
		s.Group.Go("hand over a copy", func(ctx context.Context) error {
			_ = s.Env.Sleep(ctx, handoverGrace)
			s.transit.endSend(blockCopy{f.payload.Hash, f.route.Targets[i]})
			return nil
		})
	}
}

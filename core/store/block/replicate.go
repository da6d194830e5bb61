package block

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// putTimeout is the timeout for sending one block to one replica over a fast link.
	putTimeout = 60 * time.Second
	// hedgeCheckInterval is how often a write that has left out replicas checks whether it needs them.
	hedgeCheckInterval = 500 * time.Millisecond
	// fallbackDelay is how long a write with a fallback waits for further replies after a replica has failed.
	fallbackDelay = 2 * time.Second
	// resendMax is how often a block is sent again after its connection was reset. A change of address breaks
	// all four shared connections to a node, and an idle one fails only when it is used.
	resendMax = 4
)

// replicatedWrite is the write of a reference, with or without its block, to every replica of the block in
// all live replica sets.
type replicatedWrite struct {
	hash  Hash
	owner Owner
	row   replica.Row // the encoded reference
	coded bool        // the reference is coded
	// raw is the block's stored form, backed by buf. Each call to a replica retains buf. Both are nil if only
	// the reference is sent.
	raw []byte
	buf *Buffer
	// fragments, if not nil, replaces raw: each replica is sent the fragment of its position.
	fragments [][]byte
	// pending is the callback described at Store.Put, or nil.
	pending func(PendingBlock)
	// hasFallback is set if the caller sends copies when this write does not reach a quorum.
	hasFallback bool
	// slot is the block's share of the uplink's window, or nil.
	slot *windowSlot
	// upload chooses the replicas that receive the block directly. If nil, all of them do.
	upload *Upload
}

// payloadSize returns the number of bytes sent to each replica.
func (c *replicatedWrite) payloadSize() int64 {
	if c.buf == nil {
		return int64(len(c.row.Value))
	}
	if c.fragments != nil {
		return int64(len(c.fragments[0]))
	}
	return int64(len(c.raw))
}

// writeToReplicas sends the write to all replicas and returns once every live replica set has a write quorum.
func (s *Store) writeToReplicas(ctx context.Context, c *replicatedWrite) error {
	view := func() (migration.View, error) { return s.topology.View(layout.PrefixOf(c.hash[:])) }
	return quorum.RetryOnOldLayout(ctx, s.env, s.topology, view, func(v migration.View) ([]quorum.ReplicaFailure,
		error) {
		failures, err := s.writeToReplicasOnce(ctx, c, v)
		if err != nil && ctx.Err() == nil && c.buf != nil && len(s.reconnectedAmong(failures)) > 0 {
			s.env.Sometimes("a block was sent again to a replica that had restarted", true)
			return s.writeToReplicasOnce(ctx, c, v)
		}
		return failures, err
	})
}

// reconnectedAmong returns the nodes that failed because they were down, and are connected now. The transfer of a block
// can take so long that one replica returns and another one stops in the meantime, as in a rolling restart.
func (s *Store) reconnectedAmong(failures []quorum.ReplicaFailure) (nodes []rt.NodeID) {
	for _, f := range failures {
		wasDown := errors.Is(f.Err, rpc.ErrUnreachable) || errors.Is(f.Err, rpc.ErrBackoff)
		if wasDown && s.endpoint.Connected(f.Node) {
			nodes = append(nodes, f.Node)
		}
	}
	return nodes
}

// writeAttempt is one attempt of a replicatedWrite under one layout view.
type writeAttempt struct {
	*replicatedWrite
	s     *Store
	view  migration.View
	tally *quorum.Tally
	round *quorum.Round[putResponse]
	// targets holds the replicas in the order in which they are called. The first direct of them are called
	// immediately, and the replica at index forwarder, unless that is -1, is asked to forward to the rest.
	targets           []rt.NodeID
	direct, forwarder int
	ended             []atomic.Bool // whether the call to each target has released the buffer

	called    int  // number of targets called so far
	forwarded bool // the forwarder has accepted the remaining copies

	started     time.Duration
	held        map[rt.NodeID]Holding // what the replicas that stored a coded reference hold
	sawFragment bool                  // one of them holds a fragment
}

func (s *Store) writeToReplicasOnce(ctx context.Context, c *replicatedWrite,
	view migration.View) ([]quorum.ReplicaFailure, error) {
	a := &writeAttempt{replicatedWrite: c, s: s, view: view, tally: quorum.NewTally(view, false),
		targets: s.topology.Nearest(view.Targets()), forwarder: -1}
	if c.coded {
		a.started, a.held = s.env.Now(), map[rt.NodeID]Holding{}
	}
	if a.direct = len(a.targets); c.upload != nil {
		a.targets, a.direct, a.forwarder = c.upload.route(view, a.targets)
	}
	timeout := s.transferTimeout(a.targets, putTimeout, c.payloadSize())
	if c.buf != nil {
		for _, to := range a.targets {
			c.buf.Retain()
			s.transit.beginSend(blockCopy{c.hash, to}, timeout)
		}
	}
	a.ended, a.called = make([]atomic.Bool, len(a.targets)), a.direct
	a.round = quorum.StartRound(s.quorum, a.targets, a.direct, timeout, a.callReplica)
	defer a.releaseUncalled()
	err := a.gather(ctx)
	if !a.isAcked() {
		a.round.Close()
		if c.hasFallback {
			return a.tally.Failures(), a.tally.QuorumError(c.hash.String(), s.topology.Describe, false)
		}
		err = s.quorumError(c.hash, a.tally, err)
		// The error lists the causes of only one replica set, but the caller must learn of any that needs the content.
		needsBody := func(f quorum.ReplicaFailure) bool { return errors.Is(f.Err, ErrNeedBody) }
		if !errors.Is(err, ErrNeedBody) && slices.ContainsFunc(a.tally.Failures(), needsBody) {
			err = errors.Join(err, ErrNeedBody)
		}
		return a.tally.Failures(), err
	}
	for !a.forwarded && a.callNext() {
		s.env.Sometimes("a coordinator sent a copy that was not forwarded", true)
	}
	a.round.FinishInBackground(c.payloadSize())
	if c.buf != nil {
		c.buf.markStraggler(a.round.Close, func() bool { return s.allUnresponsive(a.targets, a.ended) })
	}
	return nil, nil
}

// callReplica sends the write to one replica. It runs concurrently with the other methods.
func (a *writeAttempt) callReplica(ctx context.Context, to rt.NodeID) (putResponse, error) {
	s, i := a.s, slices.Index(a.targets, to)
	req := &putRequest{Hash: a.hash, Ref: a.row, Plan: a.view.Plan()}
	if a.buf == nil {
		req.Coded = a.coded
		return s.addReferenceOnReplica(ctx, to, req)
	}
	defer s.transit.endSend(blockCopy{a.hash, to})
	raw := a.raw
	if a.fragments != nil {
		assigned, _ := assignedHolding(a.view, to)
		raw = a.fragments[assigned.Position]
	}
	if to == s.env.Self() {
		held, err := s.storeLocal(ctx, a.hash, raw, func() { a.releaseBuffer(i) }, a.row, req.Plan)
		return putResponse{Held: held}, err
	}
	defer a.releaseBuffer(i)
	if i == a.forwarder {
		req.Forward = a.targets[a.direct:]
	} else if a.fragments == nil {
		if err := s.delayExtraCopy(ctx, a.view, a.targets, to); err != nil {
			return putResponse{}, err
		}
	}
	return s.sendBlock(ctx, to, req, raw)
}

func (a *writeAttempt) releaseBuffer(target int) {
	a.ended[target].Store(true)
	a.buf.Release()
}

// callNext calls the next replica that was left out, and reports whether there was one.
func (a *writeAttempt) callNext() bool {
	if !a.round.CallNext() {
		return false
	}
	a.called++
	return true
}

// releaseUncalled ends the coordinator's responsibility for the replicas that it did not call.
func (a *writeAttempt) releaseUncalled() {
	s := a.s
	for i := a.called; i < len(a.targets); i++ {
		a.releaseBuffer(i)
		s.group.Go("hand over a copy", func(ctx context.Context) error {
			_ = s.env.Sleep(ctx, handoverGrace)
			s.transit.endSend(blockCopy{a.hash, a.targets[i]})
			return nil
		})
	}
}

// gather counts replies until the tally has a verdict. It calls a replica that was left out whenever another
// one fails, is unresponsive or is overdue. It returns an error if it stopped waiting before a verdict.
func (a *writeAttempt) gather(ctx context.Context) error {
	hedgedAt, wasSilent, failed := a.s.env.Now(), false, false
	for !a.countsFragments() && a.tally.Verdict(false) == quorum.Waiting {
		if a.round.Outstanding() == 0 && !a.callNext() {
			return nil
		}
		var wait time.Duration
		if a.called < len(a.targets) {
			wait = hedgeCheckInterval
		} else if failed && a.hasFallback {
			wait = fallbackDelay
		}
		reply, err := a.round.Next(ctx, wait)
		switch {
		case errors.Is(err, rt.ErrTimeout) && !a.hasFallback:
			// A single late probe proves little, because it may have been lost in the uplink's queue.
			silent, now := a.isAnyUnresponsive(), a.s.env.Now()
			if silent && wasSilent || now-hedgedAt > a.s.uplink.hedgeDelay() {
				a.s.env.Sometimes("block write hedged", true)
				a.s.env.Count("block_write_hedges_total", 1)
				hedgedAt, silent = now, false
				a.callNext()
			}
			wasSilent = silent
		case err != nil:
			return err
		default:
			failed = failed || reply.Err != nil
			a.addReply(reply)
		}
	}
	if a.countsFragments() {
		return a.gatherFragments(ctx)
	}
	return nil
}

// addReply counts the reply of a replica, and updates the uplink's measurements if it completes the quorum.
func (a *writeAttempt) addReply(reply quorum.Reply[putResponse]) {
	if reply.Err == nil && a.coded {
		a.held[reply.Node] = reply.Value.Held
	}
	if held := reply.Value.Held; reply.Err == nil && !held.IsCopy() {
		a.sawFragment, reply.Err = true, fmt.Errorf("only %v: %w", held, ErrNeedBody) // the tally counts copies
	}
	a.tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))
	a.forwarded = a.forwarded || reply.Err == nil && reply.Value.Forwarding
	if reply.Err != nil && a.tally.Verdict(false) == quorum.Waiting {
		a.callNext()
	}
	a.notifyPending()
	if a.slot == nil || !a.isAcked() {
		return
	}
	if a.called == a.direct && a.s.isRemote(reply.Node) {
		a.s.uplink.recordQuorum(a.slot, reply.Node)
	}
	if a.forwarder < 0 {
		return
	}
	first := a.targets[a.forwarder]
	if !a.tally.Answered(first) ||
		slices.ContainsFunc(a.tally.Failures(), func(f quorum.ReplicaFailure) bool { return f.Node == first }) {
		a.s.uplink.recordFailure(first)
	}
}

// isAnyUnresponsive reports whether an outstanding call is to an unresponsive node.
func (a *writeAttempt) isAnyUnresponsive() bool {
	return slices.ContainsFunc(a.targets[:a.called],
		func(id rt.NodeID) bool { return !a.tally.Answered(id) && a.s.isUnresponsive(id) })
}

// allUnresponsive reports whether some calls are outstanding and all of them are to unresponsive nodes.
func (s *Store) allUnresponsive(targets []rt.NodeID, ended []atomic.Bool) bool {
	open, silent := 0, 0
	for i, to := range targets {
		if !ended[i].Load() {
			if open++; s.isUnresponsive(to) {
				silent++
			}
		}
	}
	return open > 0 && silent == open
}

// sendBlock sends a block's stored form to another node. It uses a striped transfer if the node is distant,
// enough parallel connections are free and little other data is in flight to it, and otherwise a single call.
func (s *Store) sendBlock(ctx context.Context, to rt.NodeID, req *putRequest, raw []byte) (resp putResponse,
	err error) {
	target, size := s.sendTargetFor(to), int64(len(raw))
	if s.isFar(to) {
		target.window.Overdraw(size)
	} else if err := target.window.Acquire(ctx, size); err != nil {
		return resp, err
	}
	defer func() {
		if target.window.Release(size); err == nil {
			s.markResponsive(target)
		}
	}()
	if target.window.InUse() <= outboundMax && s.useStripes(to, stripeCount(len(raw)), s.endpoint.OutboundRate) {
		resp, err := s.sendStripes(ctx, to, req, raw)
		if err == nil || ctx.Err() != nil || errors.Is(err, rpc.ErrRemote) {
			return resp, err
		}
		s.env.Sometimes("a block's lanes failed it", true)
	}
	return s.sendWhole(ctx, to, req, raw)
}

// sendWhole sends a block in a single call. The call is idempotent, so it is repeated if its connection is reset.
// It is not repeated after silence or a failed dial, which suggest that the node is down.
func (s *Store) sendWhole(ctx context.Context, to rt.NodeID, req *putRequest, raw []byte) (putResponse, error) {
	for resent := 0; ; resent++ {
		reply, body, err := methodPut.CallBody(ctx, s.endpoint, to, req, rpc.BytesBody(raw))
		if err == nil {
			body.Close()
			return *reply, nil
		}
		reset := errors.Is(err, rpc.ErrConnLost) && !errors.Is(err, rpc.ErrSilent) && !errors.Is(err, rpc.ErrBackoff)
		if !reset || resent == resendMax || ctx.Err() != nil {
			return putResponse{}, err
		}
	}
}

// addReferenceOnReplica stores only the reference on one replica, which must already have the block.
func (s *Store) addReferenceOnReplica(ctx context.Context, to rt.NodeID, req *putRequest) (putResponse, error) {
	if to == s.env.Self() {
		held, err := s.addReferenceLocal(ctx, req)
		return putResponse{Held: held}, err
	}
	resp, err := methodRefer.Call(ctx, s.endpoint, to, req)
	if err != nil {
		return putResponse{}, err
	}
	return *resp, nil
}

// notifyPending calls the pending callback if the block is now one copy short of its quorum and all outstanding
// replicas are distant. Only the replicas that this node has called count, never those that receive a forwarded
// copy. Fragments are never pending, because no zone can see by itself that all of them are durable.
func (a *writeAttempt) notifyPending() {
	if a.pending == nil || a.countsFragments() {
		return
	}
	if p, ok := a.s.asPendingBlock(a.hash, a.owner, a.view, a.targets[:a.called], a.tally); ok {
		a.pending(p)
	}
}

// delayExtraCopy delays by blockTime the copy for a distant replica that the write quorum does not need.
// Copies sent simultaneously over a shared uplink would all finish as late as the last one.
func (s *Store) delayExtraCopy(ctx context.Context, view migration.View, targets []rt.NodeID, to rt.NodeID) error {
	if len(view.Live) > 1 || slices.Index(targets, to) < view.Live[0].Write || !s.isFar(to) {
		return nil
	}
	return s.env.Sleep(ctx, blockTime)
}

// quorumError builds the error for a missed write quorum. localErr, if not nil, is why this node stopped
// waiting. The outcome is never reported as unknown, because no object uses an unacknowledged block and a
// release can be repeated.
func (s *Store) quorumError(h Hash, tally *quorum.Tally, localErr error) error {
	s.quorum.CountFailure("write")
	e := tally.QuorumError(fmt.Sprintf("block %v", h), s.topology.Describe, false)
	e.Unknown = false
	if localErr != nil {
		e.Causes = append(e.Causes, quorum.ReplicaCause{Node: "this node", Err: localErr})
	}
	return e
}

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

// putTimeout is the timeout for sending one block to one replica.
const putTimeout = 60 * time.Second

// replicatedWrite is the write of a reference, with or without its block, to every replica of the block in
// all live replica sets.
type replicatedWrite struct {
	hash  Hash
	owner Owner
	row   replica.Row // the encoded reference
	// raw is the block's stored form, backed by buf. Each call to a replica retains buf. Both are nil if only
	// the reference is sent.
	raw []byte
	buf *Buffer
	// pending is the callback described at Store.Put, or nil.
	pending func(PendingBlock)
}

// payloadSize returns the number of bytes sent to each replica.
func (c *replicatedWrite) payloadSize() int64 {
	if c.buf == nil {
		return int64(len(c.row.Value))
	}
	return int64(len(c.raw))
}

// writeToReplicas sends the write to all replicas and returns once every live replica set has a write quorum.
func (s *Store) writeToReplicas(ctx context.Context, c *replicatedWrite) error {
	view := func() (migration.View, error) { return s.topology.View(layout.PrefixOf(c.hash[:])) }
	return quorum.RetryOnOldLayout(ctx, s.env, s.topology, view, func(v migration.View) ([]quorum.ReplicaFailure,
		error) {
		return s.writeToReplicasOnce(ctx, c, v)
	})
}

func (s *Store) writeToReplicasOnce(ctx context.Context, c *replicatedWrite,
	view migration.View) ([]quorum.ReplicaFailure, error) {
	targets := s.topology.Nearest(view.Targets())
	if c.buf != nil {
		for _, to := range targets {
			c.buf.Retain()
			s.transit.beginSend(blockCopy{c.hash, to}, putTimeout)
		}
	}
	ended := make([]atomic.Bool, len(targets))
	round := quorum.StartRound(s.quorum, targets, 0, putTimeout,
		func(ctx context.Context, to rt.NodeID) (struct{}, error) {
			if c.buf == nil {
				return struct{}{}, s.addReferenceOnReplica(ctx, c, to, view.Plan())
			}
			defer s.transit.endSend(blockCopy{c.hash, to})
			release := func() {
				ended[slices.Index(targets, to)].Store(true)
				c.buf.Release()
			}
			if err := s.delayExtraCopy(ctx, view, targets, to); err != nil {
				release()
				return struct{}{}, err
			}
			return struct{}{}, s.storeOnReplica(ctx, c, to, view.Plan(), release)
		})
	tally := quorum.NewTally(view, false)
	for reply := range round.Gather(ctx, 0, tally) {
		tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))
		s.notifyPending(c, view, tally)
	}
	if tally.Verdict(false) == quorum.Acked {
		round.FinishInBackground(c.payloadSize())
		if c.buf != nil {
			c.buf.markStraggler(round.Close, func() bool { return s.allUnresponsive(targets, ended) })
		}
		return nil, nil
	}
	round.Close()
	return tally.Failures(), s.quorumError(c.hash, tally, round.Err())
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

// storeOnReplica stores the block and its reference on one replica. It calls release as soon as c.raw is no longer
// needed.
func (s *Store) storeOnReplica(ctx context.Context, c *replicatedWrite, to rt.NodeID, p migration.Plan,
	release func()) error {
	if to == s.env.Self() {
		return s.storeLocal(ctx, c.hash, c.raw, release, c.row, p)
	}
	defer release()
	return s.sendBlock(ctx, to, c.hash, c.raw, c.row, p)
}

// sendBlock sends a block's stored form to another node. It uses a striped transfer if the node is distant,
// enough parallel connections are free and little other data is in flight to it, and otherwise a single call.
func (s *Store) sendBlock(ctx context.Context, to rt.NodeID, h Hash, raw []byte, ref replica.Row,
	p migration.Plan) (err error) {
	target, size := s.sendTargetFor(to), int64(len(raw))
	if s.isFar(to) {
		target.window.Overdraw(size)
	} else if err := target.window.Acquire(ctx, size); err != nil {
		return err
	}
	defer func() {
		if target.window.Release(size); err == nil {
			s.markResponsive(target)
		}
	}()
	if target.window.InUse() <= outboundMax && s.useStripes(to, stripeCount(len(raw)), s.endpoint.OutboundRate) {
		err := s.sendStripes(ctx, to, h, raw, ref, p)
		if err == nil || ctx.Err() != nil || errors.Is(err, rpc.ErrRemote) {
			return err
		}
		s.env.Sometimes("a block's lanes failed it", true)
	}
	_, body, err := methodPut.CallBody(ctx, s.endpoint, to, &putRequest{Hash: h, Ref: ref, Plan: p},
		rpc.BytesBody(raw))
	if err == nil {
		body.Close()
	}
	return err
}

// addReferenceOnReplica stores only the reference on one replica, which must already have the block.
func (s *Store) addReferenceOnReplica(ctx context.Context, c *replicatedWrite, to rt.NodeID, p migration.Plan) error {
	if to == s.env.Self() {
		return s.addReferenceLocal(ctx, c.hash, c.row, p)
	}
	_, err := methodRefer.Call(ctx, s.endpoint, to, &putRequest{Hash: c.hash, Ref: c.row, Plan: p})
	return err
}

// notifyPending calls c.pending if the block is now one copy short of its quorum and all outstanding replicas
// are distant.
func (s *Store) notifyPending(c *replicatedWrite, view migration.View, tally *quorum.Tally) {
	if c.pending == nil {
		return
	}
	if p, ok := s.asPendingBlock(c.hash, c.owner, view, tally); ok {
		c.pending(p)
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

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

// putTimeout bounds the sending of one block to one replica.
const putTimeout = 60 * time.Second

// replication writes a reference, with or without its block, to every replica of the block in all live sets.
type replication struct {
	hash  Hash
	owner Owner
	row   replica.Row // the reference
	// raw is the stored form of the block, in the memory of held. Each call retains held. Both are nil if the
	// reference is sent alone.
	raw  []byte
	held *Buffer
	// pending: see Put.
	pending func(Pending)
}

// bytes is the size of each call.
func (c *replication) bytes() int64 {
	if c.held == nil {
		return int64(len(c.row.Value))
	}
	return int64(len(c.raw))
}

// replicate calls all replicas and returns when each set has its write quorum.
func (s *Store) replicate(ctx context.Context, c *replication) error {
	view := func() (migration.View, error) { return s.topology.View(layout.PrefixOf(c.hash[:])) }
	return quorum.Planned(ctx, s.env, s.topology, view, func(v migration.View) ([]quorum.Failure, error) {
		return s.replicateTo(ctx, c, v)
	})
}

func (s *Store) replicateTo(ctx context.Context, c *replication, view migration.View) ([]quorum.Failure,
	error) {
	targets := s.topology.Nearest(view.Targets())
	if c.held != nil {
		for range targets {
			c.held.Retain()
		}
	}
	ended := make([]atomic.Bool, len(targets))
	round := quorum.Start(s.quorum, targets, 0, putTimeout,
		func(ctx context.Context, to rt.NodeID) (struct{}, error) {
			if c.held == nil {
				return struct{}{}, s.referAt(ctx, c, to, view.Plan())
			}
			release := func() {
				ended[slices.Index(targets, to)].Store(true)
				c.held.Release()
			}
			if err := s.delayExtraCopy(ctx, view, targets, to); err != nil {
				release()
				return struct{}{}, err
			}
			return struct{}{}, s.keepAt(ctx, c, to, view.Plan(), release)
		})
	tally := quorum.NewTally(view, false)
	for reply := range round.Gather(ctx, 0, tally) {
		tally.Add(reply.Node, reply.Answer(quorum.Stored))
		s.notifyPending(c, view, tally)
	}
	if tally.Verdict(false) == quorum.Acked {
		round.Detach(c.bytes())
		if c.held != nil {
			c.held.lag(round.Close, func() bool { return s.stuck(targets, ended) })
		}
		return nil, nil
	}
	round.Close()
	return tally.Failures(), s.quorumError(c.hash, tally, round.Err())
}

// stuck reports whether all calls that have not ended go to silent nodes.
func (s *Store) stuck(targets []rt.NodeID, ended []atomic.Bool) bool {
	open, silent := 0, 0
	for i, to := range targets {
		if !ended[i].Load() {
			if open++; s.silent(to) {
				silent++
			}
		}
	}
	return open > 0 && silent == open
}

// keepAt stores block and reference at one replica. It calls release when it no longer needs c.raw.
func (s *Store) keepAt(ctx context.Context, c *replication, to rt.NodeID, p migration.Plan,
	release func()) error {
	if to == s.env.Self() {
		return s.keep(ctx, c.hash, c.raw, release, c.row, p)
	}
	defer release()
	return s.send(ctx, to, c.hash, c.raw, c.row, p)
}

// send sends a block's stored form to another node: in stripes if the node is far, enough parallel
// connections are free, and little else is on its way there; else whole.
func (s *Store) send(ctx context.Context, to rt.NodeID, h Hash, raw []byte, ref replica.Row,
	p migration.Plan) (err error) {
	target, size := s.target(to), int64(len(raw))
	if s.far(to) {
		target.window.Overdraw(size)
	} else if err := target.window.Acquire(ctx, size); err != nil {
		return err
	}
	defer func() {
		if target.window.Release(size); err == nil {
			s.answered(target)
		}
	}()
	if target.window.InUse() <= outboundMax && s.useStripes(to, stripes(len(raw))) {
		err := s.sendStripes(ctx, to, h, raw, ref, p)
		if err == nil || ctx.Err() != nil || errors.Is(err, rpc.ErrRemote) {
			return err
		}
		s.env.Sometimes("a block's lanes failed it", true)
	}
	_, body, err := methodPut.CallBody(ctx, s.endpoint, to, &putRequest{Hash: h, Ref: ref, Plan: p},
		rpc.Bytes(raw))
	if err == nil {
		body.Close()
	}
	return err
}

// referAt stores the reference at one replica that has the block.
func (s *Store) referAt(ctx context.Context, c *replication, to rt.NodeID, p migration.Plan) error {
	if to == s.env.Self() {
		return s.refer(ctx, c.hash, c.row, p)
	}
	_, err := methodRefer.Call(ctx, s.endpoint, to, &putRequest{Hash: c.hash, Ref: c.row, Plan: p})
	return err
}

// notifyPending calls c.pending if the block has become pending.
func (s *Store) notifyPending(c *replication, view migration.View, tally *quorum.Tally) {
	if c.pending == nil {
		return
	}
	if p, ok := s.pendingOf(c.hash, c.owner, view, tally); ok {
		c.pending(p)
	}
}

// delayExtraCopy delays a copy to a far replica beyond the write quorum by blockTime. Copies that share a
// line and leave together all arrive when the last one does.
func (s *Store) delayExtraCopy(ctx context.Context, view migration.View, targets []rt.NodeID,
	to rt.NodeID) error {
	if len(view.Live) > 1 || slices.Index(targets, to) < view.Live[0].Write || !s.far(to) {
		return nil
	}
	return s.env.Sleep(ctx, blockTime)
}

// quorumError explains a write quorum that was not reached. own is why this node stopped waiting, if it did.
// The outcome is never unknown: nothing refers yet to a block that was not acknowledged, and a release can be
// repeated.
func (s *Store) quorumError(h Hash, tally *quorum.Tally, own error) error {
	s.quorum.Missed("write")
	e := tally.Missed(fmt.Sprintf("block %v", h), s.topology.Describe, false)
	e.Unknown = false
	if own != nil {
		e.Causes = append(e.Causes, quorum.Cause{Node: "this node", Err: own})
	}
	return e
}

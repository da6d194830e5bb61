package block

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
)

// replicatedWrite is the write of a reference, with or without its block, to every replica of the block in
// all live replica sets.
type replicatedWrite struct {
	transfer.Payload
	owner Owner
	// pending is the callback described at Store.Put, or nil.
	pending func(PendingBlock)
	// affinity chooses the replica that forwards the block. If nil, all replicas receive it directly.
	affinity *transfer.ZoneAffinity
}

// writeToReplicas sends a copy or a bare reference to all replicas, and returns once it is durable in every live set.
func (s *Store) writeToReplicas(ctx context.Context, c *replicatedWrite) error {
	view := func() (migration.View, error) { return s.Topology.View(layout.PrefixOf(c.Hash[:])) }
	attempt := func(v migration.View) ([]quorum.ReplicaFailure, error) {
		failures, err := s.writeToReplicasOnce(ctx, c, v, s.planCopies(v, c.affinity))

		// In a rolling restart, a long transfer can find two replicas down that were never down together.
		if err != nil && ctx.Err() == nil && c.Buffer != nil && len(s.Links.ReconnectedAmong(failures)) > 0 {
			s.Env.Sometimes("a block was sent again to a replica that had restarted", true)
			return s.writeToReplicasOnce(ctx, c, v, s.planCopies(v, c.affinity))
		}
		return failures, err
	}
	return quorum.RetryOnOldLayout(ctx, s.Env, s.Topology, view, attempt)
}

// planCopies plans a write without fragments from the current state of the links. affinity may be nil.
func (s *Store) planCopies(view migration.View, affinity *transfer.ZoneAffinity) writePlan {
	links := writeLinks{replicas: s.Topology.Nearest(view.Targets())}
	if affinity != nil {
		links.classes = s.Links.Classify(links.replicas)
		if candidates := forwarderCandidates(view, links); candidates != nil {
			links.preferred = affinity.ChooseForwarder(candidates)
		}
	}
	return planWrite(view, links)
}

// writeAttempt counts the replies to one attempt of a replicatedWrite, under one layout view.
type writeAttempt struct {
	*replicatedWrite
	s       *Store
	view    migration.View
	targets []rt.NodeID
	fanout  *transfer.Fanout

	tally       *quorum.Tally               // counts only copies
	held        map[rt.NodeID]local.Holding // what the replicas that stored a coded reference hold
	sawFragment bool                        // one of them holds a fragment
}

// writeToReplicasOnce carries out a plan. If the write does not become durable, it also returns the failures of the
// replicas.
func (s *Store) writeToReplicasOnce(ctx context.Context, c *replicatedWrite, view migration.View,
	plan writePlan) ([]quorum.ReplicaFailure, error) {
	a := &writeAttempt{replicatedWrite: c, s: s, view: view, targets: plan.Targets, tally: quorum.NewTally(view, false)}
	if c.Coded {
		a.held = map[rt.NodeID]local.Holding{}
	}
	a.fanout = s.Sender.Send(&c.Payload, view, plan.Route, a.tally)
	defer a.fanout.Release()

	// Only the replies decide the outcome. An error from gather merely explains why there are no more of them.
	err := a.gather(ctx)
	if a.isAcked() {
		a.fanout.Finish()
		if !a.countsFragments() && !a.tally.AssertReadable(s.Env) {
			return nil, rt.ErrAssertion
		}
		return nil, nil
	}

	a.fanout.Cancel()
	if c.HasFallback {
		// The caller will send copies, so this does not count as a failed quorum in the metrics.
		return a.tally.Failures(), a.tally.QuorumError(c.Hash.String(), s.Topology.Describe, false)
	}

	// The error lists the causes of only one replica set, but the caller must learn of any that needs the content.
	err = s.quorumError(c.Hash, a.tally, err)
	needsBody := func(f quorum.ReplicaFailure) bool { return errors.Is(f.Err, ErrNeedBody) }
	if !errors.Is(err, ErrNeedBody) && slices.ContainsFunc(a.tally.Failures(), needsBody) {
		err = errors.Join(err, ErrNeedBody)
	}
	return a.tally.Failures(), err
}

// gather counts replies until the write is durable or no longer expected to become so. It returns an error if it
// stopped waiting earlier.
func (a *writeAttempt) gather(ctx context.Context) (err error) {
	for !a.isAcked() {
		var reply quorum.Reply[transfer.PutResponse]
		switch {
		case a.countsFragments():
			// The tally's verdict is not final here, since it counts each fragment as a failure. A bare coded
			// reference gets here as soon as one replica reports a fragment.
			reply, err = a.fanout.NextFragmentReply(ctx, a.hasWriteQuorumOfAnything(), a.isDurableWith)
		case a.tally.Verdict(false) == quorum.Waiting:
			reply, err = a.fanout.NextReply(ctx)
		default:
			return nil // too many replicas have failed
		}

		if errors.Is(err, transfer.ErrNoMoreReplies) {
			return nil
		} else if err != nil {
			return err
		}
		a.addReply(reply)
	}
	return nil
}

// addReply counts the reply of a replica.
func (a *writeAttempt) addReply(reply quorum.Reply[transfer.PutResponse]) {
	// Count what the replica holds rather than what it was sent, because a fragment never replaces an intact file
	// (rule E2). A fragment must not count toward a quorum of copies (rule E1).
	if reply.Err == nil && a.Coded {
		a.held[reply.Node] = reply.Value.Held
	}
	if held := reply.Value.Held; reply.Err == nil && !held.IsCopy() {
		a.sawFragment, reply.Err = true, fmt.Errorf("only %v: %w", held, ErrNeedBody)
	}
	a.tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))

	// The direct targets may be a bare quorum, so replace a failed one. This comes before the notification, which
	// names the outstanding replicas.
	if reply.Err != nil && a.tally.Verdict(false) == quorum.Waiting {
		a.fanout.CallNext()
	}
	a.notifyPending()
}

// countsFragments reports whether the outcome of the attempt may depend on replicas that hold only a fragment.
// The tally counts only copies.
func (a *writeAttempt) countsFragments() bool {
	return a.Coded && (a.Fragments != nil || a.sawFragment)
}

// isAcked reports whether the write is durable in every live set.
func (a *writeAttempt) isAcked() bool {
	if !a.countsFragments() {
		return a.tally.Verdict(false) == quorum.Acked
	}
	return a.isDurableWith(func(rt.NodeID) bool { return false })
}

// isDurableWith reports whether every live set has a write quorum of copies or a fragment quorum, assuming that the
// outstanding replicas that satisfy expected will store their fragments.
func (a *writeAttempt) isDurableWith(expected func(rt.NodeID) bool) bool {
	for _, set := range a.view.Live {
		hasCopy := func(id rt.NodeID) bool {
			held, ok := a.held[id]
			return ok && held.IsCopy()
		}

		// A fragment counts only at the position that this set assigns to the node. Any other may duplicate the
		// fragment of another replica, or belong to a different code.
		hasFragment := func(id rt.NodeID) bool {
			if held, ok := a.held[id]; ok {
				return held.Covers(local.HoldingInSet(set, id))
			}
			return slices.Contains(a.targets, id) && !a.tally.Answered(id) && expected(id)
		}

		// A write quorum of fragments is not enough: k of them must survive any failure domain (rule E1).
		// A write of fragments does not end early for the copies of another upload, since that would reveal
		// them.
		hasCopyQuorum := a.Fragments == nil && set.HasWriteQuorum(hasCopy)
		if !hasCopyQuorum && !set.HasFragmentQuorum(hasFragment) {
			return false
		}
	}
	return true
}

// hasWriteQuorumOfAnything reports whether a write quorum of every live set has stored a copy or some fragment.
func (a *writeAttempt) hasWriteQuorumOfAnything() bool {
	return a.view.HasWriteQuorums(func(id rt.NodeID) bool { _, ok := a.held[id]; return ok })
}

// notifyPending calls the pending callback if the block is now one copy short of its quorum and all outstanding
// replicas are distant. Only the replicas that this node has called count, never those that receive a forwarded
// copy. Fragments are never pending, because no zone can see by itself that all of them are durable.
func (a *writeAttempt) notifyPending() {
	if a.pending == nil || a.countsFragments() {
		return
	}
	if p, ok := a.s.asPendingBlock(a.Hash, a.owner, a.view, a.fanout.Called(), a.tally); ok {
		a.pending(p)
	}
}

// quorumError builds the error for a missed write quorum. localErr, if not nil, is why this node stopped
// waiting. The outcome is never reported as unknown, because no object uses an unacknowledged block and a
// release can be repeated.
func (s *Store) quorumError(h Hash, tally *quorum.Tally, localErr error) error {
	s.Quorum.CountFailure("write")
	e := tally.QuorumError(fmt.Sprintf("block %v", h), s.Topology.Describe, false)
	e.Unknown = false
	if localErr != nil {
		e.Causes = append(e.Causes, quorum.ReplicaCause{Node: "this node", Err: localErr})
	}
	return e
}

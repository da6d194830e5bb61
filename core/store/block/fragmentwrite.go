package block

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
)

const (
	// fragmentPatienceMin is the shortest time that a write waits for its fragment quorum once a write quorum has
	// responded, and the time for which a replica must be unresponsive before the write gives up on it.
	fragmentPatienceMin = 2 * time.Second
	// avoidTime is how long uploads send copies after a replica has made a write of fragments fail.
	avoidTime = 30 * time.Second
)

// fragmentCode returns the code with which the replicas of a view can be sent fragments: k, and the number of
// positions. ok is false if the live sets do not share a k, or if the replicas that are connected and have not
// failed recently are no fragment quorum.
func (s *Store) fragmentCode(view migration.View) (k, n int, ok bool) {
	k = view.Live[0].Code.Data
	for _, set := range view.Live {
		usable := func(id rt.NodeID) bool {
			sent, isReplica := assignedHolding(view, id)
			return isReplica && sent == holdingInSet(set, id) && s.acceptsFragments(id)
		}
		if set.Code.Data != k || !set.HasFragmentQuorum(usable) {
			return 0, 0, false
		}
		n = max(n, len(set.Code.Holders))
	}
	return k, n, true
}

func (s *Store) acceptsFragments(id rt.NodeID) bool {
	if id != s.env.Self() && !s.endpoint.Connected(id) {
		return false
	}
	t, now := s.sendTargetFor(id), s.env.Now()
	s.lock.Lock()
	defer s.lock.Unlock()
	return now >= t.avoidUntil
}

// avoidForFragments stops fragment quorums from relying on a node for a while.
func (s *Store) avoidForFragments(id rt.NodeID) {
	t, until := s.sendTargetFor(id), s.env.Now()+avoidTime
	s.lock.Lock()
	defer s.lock.Unlock()
	t.avoidUntil = until
}

// putFragments tries to store a block of a coded upload by sending each replica its fragment. done is false if
// copies must be sent instead; stored is then the block's stored form if that has already been computed.
func (b *AdmittedBlock) putFragments(ctx context.Context, c replicatedWrite) (stored []byte, done bool, err error) {
	s := b.upload.s
	view, err := s.topology.View(layout.PrefixOf(b.hash[:]))
	if err != nil {
		return nil, true, err
	}
	k, n, ok := s.fragmentCode(view)
	if !ok {
		return nil, false, nil
	}
	stored, err = s.codecs.encodeIfAtMost(ctx, b.buf, s.uncodedMax(len(b.buf.Data), k))
	if stored != nil || err != nil {
		return stored, err != nil, err
	}
	if c.buf, err = s.cutting.acquire(ctx); err != nil {
		return nil, true, err
	}
	defer c.buf.Release()
	if c.fragments, err = s.cutFragments(b.hash, b.buf.Data, k, n, c.buf); err != nil {
		return nil, true, err
	}
	if c.hasFallback, c.slot = true, b.slot; b.slot != nil {
		s.uplink.resize(b.slot, c.payloadSize()*int64(max(1, layout.CountNodes(view.Targets(), s.isRemote))))
	}
	if _, err = s.writeToReplicasOnce(ctx, &c, view); err == nil {
		s.env.Sometimes("a block was stored as fragments", true)
		s.env.Count("block_coded_writes_total", 1)
	}
	if done = err == nil || ctx.Err() != nil || errors.Is(err, ErrReferenceDeleted); !done {
		s.env.Sometimes("a write of fragments fell back to copies", true)
		s.env.Count("block_coded_fallbacks_total", 1)
		s.env.Debug("failed to store fragments; sending copies", "block", b.hash, "err", err)
	}
	return nil, done, err
}

// countsFragments reports whether the outcome of the attempt may depend on replicas that hold only a fragment.
// The tally counts only copies.
func (a *writeAttempt) countsFragments() bool {
	return a.coded && (a.fragments != nil || a.sawFragment)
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
		hasFragment := func(id rt.NodeID) bool {
			if held, ok := a.held[id]; ok {
				return held.Covers(holdingInSet(set, id))
			}
			return slices.Contains(a.targets, id) && !a.tally.Answered(id) && expected(id)
		}
		if !set.HasWriteQuorum(hasCopy) && !set.HasFragmentQuorum(hasFragment) {
			return false
		}
	}
	return true
}

// gatherFragments counts replies until the write is durable. It gives up, so that the caller sends copies, if a
// replica that is needed fails, is unresponsive, or is much slower than the others.
func (a *writeAttempt) gatherFragments(ctx context.Context) error {
	s := a.s
	silentSince := map[rt.NodeID]time.Duration{}
	responsive := func(id rt.NodeID) bool {
		since, silent := silentSince[id]
		return !silent || s.env.Now()-since < fragmentPatienceMin
	}
	var overdueAt time.Duration
	for !a.isAcked() {
		if overdueAt == 0 && a.hasWriteQuorumOfAnything() {
			overdueAt = s.env.Now() + a.patience()
		}
		if overdue := overdueAt != 0 && s.env.Now() >= overdueAt; overdue || !a.isDurableWith(responsive) {
			a.avoidUnhelpful(func(id rt.NodeID) bool { return overdue || !responsive(id) })
			return nil
		}
		reply, err := a.round.Next(ctx, hedgeCheckInterval)
		switch {
		case errors.Is(err, rt.ErrTimeout):
			a.probeOutstanding(silentSince)
		case err != nil:
			return err
		default:
			a.addReply(reply)
		}
	}
	return nil
}

// probeOutstanding updates the times since which the outstanding replicas have been unresponsive.
func (a *writeAttempt) probeOutstanding(silentSince map[rt.NodeID]time.Duration) {
	for _, id := range a.targets {
		if a.tally.Answered(id) || !a.s.isUnresponsive(id) {
			delete(silentSince, id)
		} else if _, known := silentSince[id]; !known {
			silentSince[id] = a.s.env.Now()
		}
	}
}

// hasWriteQuorumOfAnything reports whether a write quorum of every live set has stored a copy or some fragment.
func (a *writeAttempt) hasWriteQuorumOfAnything() bool {
	return !slices.ContainsFunc(a.view.Live, func(set layout.QuorumSet) bool {
		return !set.HasWriteQuorum(func(id rt.NodeID) bool { _, ok := a.held[id]; return ok })
	})
}

// patience returns how long the remaining replicas may take now that a write quorum has responded.
//
// A full uplink must not count against a replica, since copies would only fill it further. The uplink is at least
// as fast as the first remote fragment was, so the other replicas get twice the time that everything in flight
// would take at that rate.
func (a *writeAttempt) patience() time.Duration {
	s := a.s
	patience := max(fragmentPatienceMin, s.env.Now()-a.started)
	if a.slot == nil {
		return patience
	}
	if !slices.ContainsFunc(a.targets, func(id rt.NodeID) bool { return a.tally.Answered(id) && s.isRemote(id) }) {
		return max(patience, s.uplink.hedgeDelay())
	}
	fragmentsInFlight := s.uplink.bytesInFlight() / a.payloadSize()
	return max(patience, 2*(s.env.Now()-a.started)*time.Duration(fragmentsInFlight))
}

// avoidUnhelpful keeps the following writes of fragments from relying on the replicas that failed, and on the
// outstanding ones that satisfy late.
func (a *writeAttempt) avoidUnhelpful(late func(rt.NodeID) bool) {
	for _, id := range a.targets {
		if !a.tally.Answered(id) && late(id) {
			a.s.env.Sometimes("a replica was too slow for a fragment quorum", true)
			a.s.avoidForFragments(id)
		}
	}
	for _, f := range a.tally.Failures() {
		if !errors.Is(f.Err, ErrNeedBody) && !errors.Is(f.Err, ErrReferenceDeleted) &&
			!errors.Is(f.Err, migration.ErrOldLayout) {
			a.s.avoidForFragments(f.Node)
		}
	}
}

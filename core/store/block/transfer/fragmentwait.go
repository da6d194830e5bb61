package transfer

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// fragmentPatienceMin is the shortest time that a write waits for its fragment quorum once a write quorum has
	// responded, and the time for which a replica must be unresponsive before the write gives up on it.
	fragmentPatienceMin = 2 * time.Second
	// avoidTime is how long uploads send copies after a replica has made a write of fragments fail.
	avoidTime = 30 * time.Second
)

// NextFragmentReply is NextReply for a write that depends on fragments. No replica can replace another in such a
// write, so instead of hedging it gives up if a necessary replica fails, is unresponsive, or is much slower than the
// others. The caller then sends copies.
//
// mostStored is set once a write quorum has stored anything. canSucceed reports whether the write would be durable
// if the outstanding replicas that satisfy expected stored their fragments.
//
// Errors: ErrNoMoreReplies; the context's error.
func (f *Fanout) NextFragmentReply(ctx context.Context, mostStored bool,
	canSucceed func(expected func(rt.NodeID) bool) bool) (quorum.Reply[PutResponse], error) {
	env := f.s.Env
	responsive := func(id rt.NodeID) bool { return !f.s.links.isUnresponsive(id, fragmentPatienceMin) }

	// Until most replicas have responded, a slow replica cannot be told from a slow uplink, so there is no deadline.
	if f.overdueAt == 0 && mostStored {
		f.overdueAt = env.Now() + f.patience()
	}

	for {
		if overdue := f.overdueAt != 0 && env.Now() >= f.overdueAt; overdue || !canSucceed(responsive) {
			f.avoidUnhelpful(func(id rt.NodeID) bool { return overdue || !responsive(id) })
			return quorum.Reply[PutResponse]{}, ErrNoMoreReplies
		}
		if reply, err := f.awaitReply(ctx, hedgeCheckInterval); !errors.Is(err, rt.ErrTimeout) {
			return reply, err
		}
	}
}

// patience returns how long the remaining replicas may take now that a write quorum has responded.
//
// A full uplink must not count against a replica, since copies would only fill it further. The uplink is at least
// as fast as the first remote fragment was, so the other replicas get twice the time that everything in flight
// would take at that rate.
func (f *Fanout) patience() time.Duration {
	s := f.s
	patience := max(fragmentPatienceMin, s.Env.Now()-f.started)
	if f.payload.Slot == nil {
		return patience
	}
	if !slices.ContainsFunc(f.route.Targets,
		func(id rt.NodeID) bool { return f.replies.Answered(id) && s.links.isRemote(id) }) {
		return max(patience, s.links.uplink.hedgeDelay())
	}
	fragmentsInFlight := s.links.uplink.bytesInFlight() / f.payload.size()
	return max(patience, 2*(s.Env.Now()-f.started)*time.Duration(fragmentsInFlight))
}

// avoidUnhelpful keeps the following writes of fragments from relying on the replicas that failed, and on the
// outstanding ones that satisfy late.
func (f *Fanout) avoidUnhelpful(late func(rt.NodeID) bool) {
	for _, id := range f.route.Targets {
		if !f.replies.Answered(id) && late(id) {
			f.s.Env.Sometimes("a replica was too slow for a fragment quorum", true)
			f.s.links.avoidForFragments(id)
		}
	}
	for _, r := range f.replies.Failures() {
		if !errors.Is(r.Err, local.ErrNeedBody) && !errors.Is(r.Err, local.ErrReferenceDeleted) &&
			!errors.Is(r.Err, migration.ErrOldLayout) {
			f.s.links.avoidForFragments(r.Node)
		}
	}
}

package table

import (
	"slices"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
)

const (
	// voteOverdue is how long a replica may owe a vote before it counts as silent.
	voteOverdue = time.Second
	// missMemory is how long a replica counts as silent after it has failed to vote. Without it, each deletion that a
	// full replica accepts would hide that it refuses all other writes.
	missMemory = 5 * time.Second
)

// voterTracker guesses which replicas will not vote on a write, because they are offline, hung, full or not in sync.
// It is safe for concurrent use.
type voterTracker struct {
	env         rt.Env
	isConnected func(rt.NodeID) bool

	lock   rt.Locker
	voters map[rt.NodeID]voterState
}

// voterState holds times on the Env.Now clock. Zero means never.
type voterState struct {
	overdueFrom time.Duration // set by the first call after the replica's last vote
	missedUntil time.Duration
}

func newVoterTracker(env rt.Env, isConnected func(rt.NodeID) bool) *voterTracker {
	return &voterTracker{env: env, isConnected: isConnected, lock: env.NewLock(), voters: map[rt.NodeID]voterState{}}
}

// noteCall records that a replica has been asked for a vote.
func (v *voterTracker) noteCall(to rt.NodeID) {
	v.lock.Lock()
	defer v.lock.Unlock()
	if s := v.voters[to]; s.overdueFrom == 0 {
		s.overdueFrom = v.env.Now() + voteOverdue
		v.voters[to] = s
	}
}

// noteReply records the outcome of a call, and reports whether the replica has voted. To refuse an item is a vote too.
func (v *voterTracker) noteReply(from rt.NodeID, resp *writeResponse, err error) (hasVoted bool) {
	abstains := func(a wireAnswer) bool { return a.Vote.toVote() == quorum.Stored }
	hasVoted = err == nil && !slices.ContainsFunc(resp.Answers, abstains)

	v.lock.Lock()
	defer v.lock.Unlock()
	s := v.voters[from]
	if hasVoted {
		s.overdueFrom = 0
	} else {
		s.missedUntil = v.env.Now() + missMemory
	}
	v.voters[from] = s
	return hasVoted
}

func (v *voterTracker) isSilent(id rt.NodeID) bool {
	if id != v.env.Self() && !v.isConnected(id) {
		return true
	}
	v.lock.Lock()
	defer v.lock.Unlock()
	s, now := v.voters[id], v.env.Now()
	return (s.overdueFrom != 0 && now > s.overdueFrom) || now < s.missedUntil
}

func (v *voterTracker) countSilent(nodes []rt.NodeID) int {
	return layout.CountNodes(nodes, v.isSilent)
}

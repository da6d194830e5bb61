package paxos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
)

// pollTimeout is how long PollVoters waits for a voter.
const pollTimeout = 5 * time.Second

// polledVote is one voter's answer to PollVoters.
type polledVote struct {
	value            []byte
	mayHaveForgotten bool
}

// PollVoters returns a value that another voter of set has accepted for a register, or nil. Unlike Read, it changes
// nothing and needs only a read quorum, so a voter that has lost its store can use it. A nil value proves that set had
// decided nothing if isCertain is true. Otherwise all other voters have answered, but too few remember their votes.
//
// Errors: those of the voters, if neither a read quorum nor all of them have answered.
func (r *Registers) PollVoters(ctx context.Context, key string, set layout.QuorumSet, plan migration.Plan) (
	value []byte, isCertain bool, failures error) {
	others := slices.DeleteFunc(slices.Clone(set.Nodes), func(id rt.NodeID) bool { return id == r.Env.Self() })
	round := quorum.StartRound(r.Quorum, others, 0, r.Endpoint.StretchTimeout(pollTimeout, others...),
		func(ctx context.Context, to rt.NodeID) (polledVote, error) { return r.pollVoter(ctx, to, key, plan) })
	defer round.Close()

	remembers := map[rt.NodeID]bool{}
	for range others {
		reply, err := round.Next(ctx, 0)
		if err != nil {
			return nil, false, err
		}
		if reply.Err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s: %w", r.Topology.Describe(reply.Node), reply.Err))
			continue
		}
		remembers[reply.Node] = !reply.Value.mayHaveForgotten
		if reply.Value.value != nil || set.HasReadQuorum(func(id rt.NodeID) bool { return remembers[id] }) {
			return reply.Value.value, true, nil
		}
	}
	return nil, false, failures
}

// pollVoter reads one voter's accepted value. The emergency flag distinguishes a replacement store, which then answers,
// from one that has merely restarted and is worth waiting for.
func (r *Registers) pollVoter(ctx context.Context, to rt.NodeID, key string, plan migration.Plan) (polledVote, error) {
	resp, err := methodPrepare.Call(ctx, r.Endpoint, to, &prepareRequest{Key: key, Plan: plan})
	if errors.Is(err, migration.ErrSyncing) {
		plan.Emergency = true
		resp, err = methodPrepare.Call(ctx, r.Endpoint, to, &prepareRequest{Key: key, Plan: plan})
	}
	if err != nil {
		return polledVote{}, err
	}
	return polledVote{value: resp.State.Value, mayHaveForgotten: plan.Emergency}, nil
}

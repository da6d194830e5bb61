package table

import (
	"context"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// WriteToAll writes rows of global tables to a write quorum of the voters, and also to a write quorum of
// every live replica set of every partition. It is meant for rows that must be visible to the replicas of any
// partition before they accept further writes. It waits for almost all nodes, so it should be used sparingly.
//
// Errors: *quorum.Error for the first partition that misses its quorum. Any node may then have stored the
// rows.
func (t *Tables) WriteToAll(ctx context.Context, subject string, rows []replica.Row) error {
	return t.withLayoutRetry(ctx, t.topology.GlobalView, func(global migration.View) ([]quorum.ReplicaFailure, error) {
		return t.writeToAllOnce(ctx, global, subject, rows)
	})
}

// writeToAllOnce makes one attempt of WriteToAll with the current layout. It returns the replicas that failed.
func (t *Tables) writeToAllOnce(ctx context.Context, global migration.View, subject string, rows []replica.Row) (
	[]quorum.ReplicaFailure, error) {
	tallies := []*quorum.Tally{quorum.NewTally(global, false)}
	names := []string{subject}
	t.topology.EachView(func(first, last layout.Prefix, v migration.View) {
		tallies = append(tallies, quorum.NewTally(v, false))
		names = append(names, fmt.Sprintf("%s in partition %04x to %04x", subject, first, last))
	})

	req := &writeRequest{PK: replica.GlobalPK(), Items: [][]replica.Row{rows}, Plan: global.Plan()}
	round := quorum.StartRound(t.quorum, t.topology.Nearest(global.Targets()), 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*writeResponse, error) {
			return methodWrite.Call(ctx, t.endpoint, to, req)
		})

	ctx, cancel := t.env.WithTimeout(ctx, replica.WriteTimeout)
	defer cancel()
	for reply := range round.Gather(ctx, 0, tallies...) {
		for _, tally := range tallies {
			tally.Add(reply.Node, writeVoteOf(reply, 0))
		}
	}

	round.FinishInBackground(req.size())
	for i, tally := range tallies {
		if tally.Verdict(false) != quorum.Acked {
			t.quorum.CountFailure("write")
			return tally.Failures(), tally.QuorumError(names[i], t.topology.Describe, false)
		}
	}
	return nil, nil
}

package table

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// barrierRetryInterval is the pause before AwaitAll sends the rows again to a node that has failed to store them.
const barrierRetryInterval = 500 * time.Millisecond

// Barrier orders reads after a WriteToAll. That write has reached only a quorum, so an ordinary read may count a
// replica that still acts without the rows. A read behind the barrier asks a replica only once it has stored them.
//
// A nil Barrier imposes no order. A Barrier is safe for concurrent use.
type Barrier struct {
	tables  *Tables
	rows    []replica.Row
	ackedAt time.Duration // when the write reached its quorums

	lock   rt.Locker
	stored map[rt.NodeID]bool
}

// Await returns once a node has stored the barrier's rows, and sends them again unless it has confirmed that.
//
// Cost: no round trip for a write quorum of every replica set, and otherwise one.
func (b *Barrier) Await(ctx context.Context, node rt.NodeID) error {
	if b == nil || b.isStoredOn(node) {
		return nil
	}
	global, err := b.tables.topology.GlobalView()
	if err != nil {
		return err
	}
	resp, err := methodWrite.Call(ctx, b.tables.endpoint, node, b.newRequest(global))
	answer := b.recordReply(quorum.Reply[*writeResponse]{Node: node, Value: resp, Err: err})
	if answer.Vote < quorum.Stored {
		return cmp.Or(answer.Err, quorum.ErrSilent)
	}
	return nil
}

// AwaitAll returns once no node can admit a request without the barrier's rows: either every member has stored them,
// or all leases that predate them have expired.
//
// Errors: those of the context and of Topology.GlobalView.
// Cost: at most one round trip if all members respond. Otherwise it ends LeaseDuration after the write.
func (b *Barrier) AwaitAll(ctx context.Context) error {
	env := b.tables.env
	global, err := b.tables.topology.GlobalView()
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(slices.Clone(global.Targets()), b.isStoredOn)
	expiry := b.ackedAt + LeaseDuration

	calls, cancel := env.WithTimeout(ctx, max(expiry-env.Now(), 0))
	defer cancel()
	err = rt.Each(calls, env, "await a barrier", len(missing), len(missing), func(ctx context.Context, i int) error {
		err := b.Await(ctx, missing[i])
		for err != nil && env.Sleep(ctx, barrierRetryInterval) == nil {
			err = b.Await(ctx, missing[i])
		}
		return err
	})
	if env.Now() >= expiry {
		return nil
	}
	return cmp.Or(ctx.Err(), err)
}

func (b *Barrier) newRequest(global migration.View) *writeRequest {
	return &writeRequest{PK: replica.GlobalPK(), Items: [][]replica.Row{b.rows}, Plan: global.Plan()}
}

func (b *Barrier) isStoredOn(node rt.NodeID) bool {
	b.lock.Lock()
	defer b.lock.Unlock()
	return b.stored[node]
}

// recordReply notes whether a node has stored the rows, and returns its vote.
func (b *Barrier) recordReply(reply quorum.Reply[*writeResponse]) quorum.WriteAnswer {
	answer := writeVoteOf(reply, 0)
	if answer.Vote >= quorum.Stored {
		b.lock.Lock()
		defer b.lock.Unlock()
		b.stored[reply.Node] = true
	}
	return answer
}

// WriteToAll writes rows of global tables to a write quorum of the voters, and also to a write quorum of
// every live replica set of every partition. It is meant for rows that must be visible to the replicas of any
// partition before they accept further writes. It waits for almost all nodes, so it should be used sparingly.
//
// Errors: *quorum.Error for the first partition that misses its quorum. Any node may then have stored the
// rows.
func (t *Tables) WriteToAll(ctx context.Context, subject string, rows []replica.Row) (*Barrier, error) {
	b := &Barrier{tables: t, rows: rows, lock: t.env.NewLock(), stored: map[rt.NodeID]bool{}}
	err := t.withLayoutRetry(ctx, t.topology.GlobalView, func(global migration.View) ([]quorum.ReplicaFailure, error) {
		return t.writeToAllOnce(ctx, global, subject, b)
	})
	b.ackedAt = t.env.Now()
	return b, err
}

// writeToAllOnce makes one attempt of WriteToAll with the current layout. It returns the replicas that failed.
func (t *Tables) writeToAllOnce(ctx context.Context, global migration.View, subject string, b *Barrier) (
	[]quorum.ReplicaFailure, error) {
	tallies := []*quorum.Tally{quorum.NewTally(global, false)}
	names := []string{subject}
	t.topology.EachView(func(first, last layout.Prefix, v migration.View) {
		tallies = append(tallies, quorum.NewTally(v, false))
		names = append(names, fmt.Sprintf("%s in partition %04x to %04x", subject, first, last))
	})

	req := b.newRequest(global)
	round := quorum.StartRound(t.quorum, t.topology.Nearest(global.Targets()), 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*writeResponse, error) {
			return methodWrite.Call(ctx, t.endpoint, to, req)
		})

	ctx, cancel := t.env.WithTimeout(ctx, replica.WriteTimeout)
	defer cancel()
	for reply := range round.Gather(ctx, 0, tallies...) {
		answer := b.recordReply(reply)
		for _, tally := range tallies {
			tally.Add(reply.Node, answer)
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

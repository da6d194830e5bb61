package table

import (
	"context"
	"errors"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// A proposal is a regular one on one replica, a fast one on another, and missing on the third. It is not decided, so a
// read of the first two may store it only after a recovery.
func playProposalOfTwoKinds(c *paxosCluster) error {
	c.set(lost, c.a, "c", allPhases...)
	c.set(lost, c.a, "b", replica.Accept)
	c.set(held, c.a, "abc", replica.Prepare)
	c.take(c.a, 1, 0)

	c.require(c.Model.Cut(c.b.Name, c.c.Name))
	c.set(lost, c.b, "bc", replica.Learn)
	c.tryRead(c.b)
	first := c.read(c.a, Eventual).Holder

	c.set(delivered, c.b, "bc", replica.Learn)
	c.require(errors.Join(c.Model.Heal(c.b.Name, c.c.Name), c.Model.Cut(c.b.Name, c.a.Name)))
	second := c.read(c.b, ReadAfterWrite).Holder
	return brokenIf(first == 1 && second != 1, "reads returned holder %d, and then %d", first, second)
}

// During a migration, a monotonic read finds a plain write that only the old replica has.
func playMonotonicReadDuringMigration(c *paxosCluster) error {
	c.changeLayout("bc")
	c.mergeLock(c.a, 1)
	first := c.read(c.a, Monotonic).Holder

	c.retireLayout()
	second := c.read(c.b, Monotonic).Holder
	return brokenIf(second != first, "monotonic reads returned holder %d, and then %d", first, second)
}

// performs sends a Paxos request for the lock to one replica, and reports whether that has performed the phase.
func (c *paxosCluster) performs(n *testNode, req replica.PaxosRequest) (ok bool) {
	req.Row, req.Plan = lockRow, c.View.Plan()
	c.do(n, func(ctx context.Context) {
		resp, err := n.tables.handlePaxos(ctx, n.ID, &req)
		c.require(err)
		ok = err == nil && resp.OK
	})
	return ok
}

// A replica learns of a decision whose rows it has never seen.
func playLearnWithoutRows(c *paxosCluster) error {
	stamp := c.stamp()
	c.performs(c.c, replica.PaxosRequest{
		Phase:    replica.Learn,
		Ballot:   replica.Ballot{Stamp: stamp},
		Proposal: &replica.Proposal{Head: replica.Head{Stamp: stamp}},
	})
	return brokenIf(c.read(c.c, Eventual).Decided.Stamp != 0, "a row without the decision has its ballot")
}

// A delayed plain write arrives between a promise and a lower ballot.
func playMergeAfterPromise(c *paxosCluster) error {
	lower := replica.PaxosRequest{Phase: replica.Prepare, Ballot: replica.Ballot{Stamp: c.stamp()}}
	c.promise(c.b)
	c.mergeLock(c.b, 1)
	return brokenIf(c.performs(c.b, lower), "a replica has admitted a ballot below its promise")
}

// A ballot arrives so late that its row may have been deleted and purged since.
func playBallotFromBeforePurge(c *paxosCluster) error {
	c.raisePurgeMark(c.stamp().Add(-time.Hour), c.c)
	late := replica.PaxosRequest{Phase: replica.Prepare, Ballot: replica.Ballot{Stamp: c.stamp().Add(-2 * time.Hour)}}
	return brokenIf(c.performs(c.c, late), "a replica has admitted a ballot below its purge mark")
}

// prepareOnly starts a write of the free lock that misses the fast path, and whose Prepare message does not reach one
// replica. Its Accept messages are held.
func (c *paxosCluster) prepareOnly(n *testNode, holder byte, missed string) *writeOutcome {
	c.set(lost, n, "abc", replica.FastAccept)
	c.set(lost, n, missed, replica.Prepare)
	c.set(held, n, "abc", replica.Accept)

	// take would wait so long that the backoff of a preempted write outlasts its deadline.
	o := &writeOutcome{err: errRunning}
	w := n.lockWrite(holder, 0, uint16(holder))
	n.Env.Go("write", func() { _, o.err = n.tables.DecideIf(n.Env.Background(), w) })
	c.Run(3 * roundTrip)
	return o
}

// checkOneWinner reports a broken promise unless exactly one of two writes of the free lock has succeeded.
func checkOneWinner(first, second *writeOutcome) error {
	return brokenIf((first.err == nil) == (second.err == nil), "two writes of the free lock returned %v and %v",
		first.err, second.err)
}

// A replica promises two ballots and loses its store. Its replacement then receives both proposals, the lower first.
func playPromiseOfLostStore(c *paxosCluster) error {
	first := c.prepareOnly(c.a, 1, "b")
	second := c.prepareOnly(c.b, 2, "a")
	c.set(delivered, c.a, "b", replica.Prepare)
	c.set(delivered, c.b, "a", replica.Prepare)
	c.replaceStore(c.c)
	c.resync(c.c)

	c.set(delivered, c.a, "ac", replica.Accept)
	c.Run(time.Second)
	c.heal()
	return checkOneWinner(first, second)
}

// A replica accepts a proposal whose Prepare message it has missed, and then receives one with a lower ballot.
func playAcceptWithoutPrepare(c *paxosCluster) error {
	first := c.prepareOnly(c.a, 1, "")
	second := c.prepareOnly(c.b, 2, "c")
	c.set(lost, c.b, "a", replica.Accept)
	c.set(lost, c.b, "abc", replica.Learn)
	c.set(delivered, c.b, "bc", replica.Accept)
	c.Run(time.Second)
	c.require(second.err)

	c.set(lost, c.a, "b", replica.Prepare)
	c.set(delivered, c.a, "abc", replica.Accept)
	c.Run(replica.WriteTimeout)
	return checkOneWinner(first, second)
}

// A fast proposal is delayed until the layout has changed, and the new replicas have copied the old one.
func playFastProposalAfterCopy(c *paxosCluster) error {
	c.View.Live = []layout.QuorumSet{layout.MajorityQuorumSet(1, c.View.Live[0].Nodes[:1])}
	c.set(held, c.b, "a", replica.FastAccept)
	write := c.take(c.b, 1, 0)

	c.changeLayout("bc")
	for _, n := range []*testNode{c.b, c.c} {
		c.do(n, func(ctx context.Context) {
			_, err := n.tables.TakeOver(ctx, c.a.ID, []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
				migration.SourceRequirement{Fenced: 2, Synced: 1}, func(context.Context, int) error { return nil })
			c.require(err)
		})
	}
	c.set(lost, c.b, "bc", replica.Learn)
	c.set(delivered, c.b, "a", replica.FastAccept)
	c.Run(replica.WriteTimeout)

	c.retireLayout()
	return brokenIf(write.err == nil && c.read(c.c, Monotonic).Holder != 1, "a read misses the decided write")
}

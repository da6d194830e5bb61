package table

import (
	"context"
	"errors"
	"time"

	"granary/core/store/table/replica"
)

// A proposal is a regular one on one replica, a fast one on another, and missing on the third. It is not decided, so a
// read of the first two may return it only after a recovery.
func playProposalOfTwoKinds(c *paxosCluster) error {
	c.set(lost, c.a, "c", allPhases...)
	c.set(lost, c.a, "b", replica.Accept)
	c.set(held, c.a, "abc", replica.Prepare)
	c.take(c.a, 1, 0)

	c.require(c.Model.Cut(c.b.Name, c.c.Name))
	first := c.read(c.b, ReadAfterWrite).Holder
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
	c.performs(c.c, replica.PaxosRequest{Phase: replica.Learn, Ballot: replica.Ballot{Stamp: stamp},
		Proposal: &replica.Proposal{Head: replica.Head{Stamp: stamp}}})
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

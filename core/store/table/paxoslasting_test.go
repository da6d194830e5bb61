package table

import (
	"context"
	"errors"
	"time"

	"granary/core/store/table/replica"
)

// This file has the scenarios of TestConditionalRules that concern lasting proposals.

// takeLasting starts a lasting write that gives the free lock to holder 1, and adds a row to another table. Like
// versions 0.1 and 0.2, it does not wait until the replicas have stored that row.
func (c *paxosCluster) takeLasting(n *testNode) *writeOutcome {
	w := n.lockWrite(1, 0, 1)
	w.Lasting = true
	w.Build = func(h replica.Head) ([]replica.Row, error) {
		additional, err1 := n.lists.EncodeRow([]byte("additional"), mark{Stamp: 1})
		row, err2 := n.locks.EncodeRow(lockRow.Sort, lock{Head: h, Holder: 1, Lasted: h.Position()})
		return []replica.Row{additional, row}, errors.Join(err1, err2)
	}
	return c.start(n, w)
}

// additionalRowCopies returns the number of replicas that store the additional row of takeLasting.
func (c *paxosCluster) additionalRowCopies() (copies int) {
	for _, n := range c.nodes {
		copies += len(c.localRows(n, n.lists, markPK))
	}
	return copies
}

// decideLasting has all replicas accept a lasting write, and only the named ones learn it.
func (c *paxosCluster) decideLasting(learners string) {
	c.set(lost, c.a, "abc", replica.Learn)
	c.set(delivered, c.a, learners, replica.Learn)
	c.require(c.takeLasting(c.a).err)
	c.heal()
}

// A monotonic read finds a decided lasting proposal, and a newer plain write on one replica, which then fails.
func playReadOfOvertakenLasting(c *paxosCluster) error {
	c.decideLasting("")
	c.mergeLock(c.a, 2)
	first := c.read(c.a, Monotonic).Holder

	c.cut(c.a.Name)
	second := c.read(c.b, Monotonic).Holder
	return brokenIf(second != first, "monotonic reads returned holder %d, and then %d", first, second)
}

// Repair delivers the voted row of a lasting proposal without its additional row.
func playRepairOfLasting(c *paxosCluster) error {
	c.decideLasting("a")
	row := c.read(c.a, Eventual)
	for _, n := range []*testNode{c.b, c.c} {
		c.transact(n, func(tx *replica.Tx) error { return mergeUnchecked(tx, n.locks, "k", row) })
	}
	return c.checkAdditionalRow()
}

// The replicas agree on a plain write, but two of them have not learned the lasting proposal before it. The next
// proposal takes its place in their acceptors.
func playSuccessorOfLasting(c *paxosCluster) error {
	c.decideLasting("a")
	c.do(c.b, func(ctx context.Context) { c.require(c.b.forceLock(ctx, ReadAfterWrite, 2, 2)) })

	c.set(lost, c.b, "c", replica.Prepare)
	c.require(c.take(c.b, 3, 2).err)
	return c.checkAdditionalRow()
}

func (c *paxosCluster) checkAdditionalRow() error {
	copies := c.additionalRowCopies()
	return brokenIf(copies < 2, "the additional row of an acknowledged write has %d copies", copies)
}

// A lasting proposal reaches one replica, and loses to a proposal that is not lasting. A plain write erases the winner
// before any replica has learned of it.
func playMixedProposals(c *paxosCluster) error {
	c.set(lost, c.b, "abc", replica.FastAccept)
	c.set(held, c.b, "ac", replica.Accept)
	lasting := c.takeLasting(c.b)

	c.set(lost, c.c, "b", allPhases...)
	c.set(lost, c.c, "ac", replica.Learn)
	c.require(c.take(c.c, 2, 0).err)
	c.do(c.c, func(ctx context.Context) { c.require(c.c.forceLock(ctx, ReadAfterWrite, 3, 3)) })

	c.heal()
	return brokenIf(lasting.err == nil, "two writes took the free lock")
}

// Two replicas accept a lasting proposal in the fast path. One of them then helps to decide a competitor, which it does
// not record, because a plain write has arrived first. The next Prepare reaches only these two replicas.
func playUnrecordedCompetitor(c *paxosCluster) error {
	c.set(lost, c.b, "c", allPhases...)
	c.set(replyLost, c.b, "ab", replica.FastAccept)
	c.set(lost, c.b, "ab", replica.Prepare)
	c.takeLasting(c.b)

	c.set(lost, c.c, "b", allPhases...)
	c.set(lost, c.c, "ac", replica.Learn)
	c.set(held, c.c, "a", replica.Accept)
	competitor := c.take(c.c, 2, 0)
	c.mergeLock(c.a, 3)
	c.set(delivered, c.c, "a", replica.Accept)
	c.Run(time.Second)
	c.require(competitor.err)

	c.set(lost, c.a, "c", allPhases...)
	c.require(c.resolve(c.a))
	return brokenIf(c.additionalRowCopies() > 0, "two writes took the free lock")
}

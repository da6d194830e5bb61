package table

import (
	"errors"
	"time"

	"granary/core/cluster/migration"
	"granary/core/store/table/replica"
)

// This file has scenarios of TestConditionalRules that replay counterexamples of sim/spec/conditional.pml.

// The nearest replica has missed a plain write, so the coordinator makes a fast proposal on the state before it.
func playFastProposalOnStaleState(c *paxosCluster) error {
	c.mergeLock(c.b, 1)
	c.mergeLock(c.c, 1)
	return brokenIf(c.take(c.a, 2, 0).err == nil, "a write took a lock that was not free")
}

// A second fast proposal arrives before any replica has learned that the first was decided.
func playTwoFastProposals(c *paxosCluster) error {
	c.set(lost, c.a, "abc", replica.Learn)
	first := c.take(c.a, 1, 0)
	return checkOneWinner(first, c.take(c.b, 2, 0))
}

// Two replicas reject a fast proposal, so its coordinator abandons it. Prepare then finds it on the third.
func playAbandonedFastProposal(c *paxosCluster) error {
	c.set(preempted, c.a, "bc", replica.FastAccept)
	write := c.take(c.a, 1, 0)
	c.heal()
	return brokenIf(write.failed() && c.read(c.a, Monotonic).Holder == 1, "the write returned %v, but took effect",
		write.err)
}

// A fast proposal is decided just after a migration. The next coordinator has not learned that the old set is retired,
// and so also asks the former replica, which is in sync with the new layout and has never seen the proposal.
func playPrepareOnFormerReplica(c *paxosCluster) error {
	c.changeLayout("bc")
	bothSets := c.View
	bothSets.Read = 1
	c.retireLayout()
	c.set(lost, c.b, "bc", replica.Learn)
	first := c.take(c.b, 1, 0)

	c.View = bothSets
	return checkOneWinner(first, c.take(c.c, 2, 0))
}

// readWithOldLayout reads the lock during a migration as a node that does not know of it, and then ends the migration.
func (c *paxosCluster) readWithOldLayout(level Consistency) lock {
	bothSets, retire := c.View, c.learn
	c.View = migration.View{Layout: 1, Live: bothSets.Live[:1]}
	c.learn = func() { c.View = bothSets }
	seen := c.read(c.b, level)

	c.learn = retire
	c.retireLayout()
	return seen
}

// Such a read finds a proposal on two replicas that know a newer layout, whose own replicas may not have accepted it.
// The third has no write fence yet, and would merge the rows.
func playReadWithOldLayout(c *paxosCluster) error {
	c.accept(1, c.a, c.b)
	c.setGuard(c.a, migration.Guard{Newest: 2, Synced: 1})
	c.setGuard(c.b, migration.Guard{Newest: 2, Synced: 1})
	c.tryRead(c.c)
	return brokenIf(c.read(c.c, Eventual).Holder == 1, "a read stored a write that may never be decided")
}

// Such a read is monotonic, and finds a plain write that only the old replica has.
func playMonotonicReadWithOldLayout(c *paxosCluster) error {
	c.changeLayout("bc")
	c.mergeLock(c.a, 1)
	first := c.readWithOldLayout(Monotonic).Holder
	second := c.read(c.b, Monotonic).Holder
	return brokenIf(second != first, "monotonic reads returned holder %d, and then %d", first, second)
}

// A coordinator is suspended for so long that its row is deleted and purged. Its proposal then reaches a replacement
// store, which has yet to copy the closed timestamp.
func playOldBallotAtReplacement(c *paxosCluster) error {
	ballot := replica.Ballot{Stamp: c.stamp()}
	head := replica.PaxosState{Absent: true}.NextHead(0, ballot.Stamp, [16]byte{1})
	row, err := c.a.locks.EncodeRow(lockRow.Sort, lock{Head: head, Holder: 1})
	c.Run(2 * time.Minute)
	c.raisePurgeMark(ballot.Stamp.Add(time.Second), c.a, c.b)

	c.replaceStore(c.c)
	c.performs(c.c, replica.PaxosRequest{
		Phase:    replica.Accept,
		Ballot:   ballot,
		Proposal: &replica.Proposal{Head: head, Rows: []replica.Row{row}},
	})
	c.resync(c.c)

	c.require(errors.Join(err, c.resolve(c.c)))
	return brokenIf(c.read(c.a, Monotonic).Holder != 0, "the deleted row has returned")
}

package table

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// TestConditionalRules runs scenarios that each depend on a rule of conditional/DESIGN.md. A scenario returns the
// promise that was broken. That must be none, except under the mutants that remove its rule.
func TestConditionalRules(t *testing.T) {
	for _, tc := range []struct {
		play    func(*paxosCluster) error
		mutants []string
	}{
		{play: playStaleCoordinator, mutants: []string{"conditional: the nearest replica refuses"}},
		{play: playRefusalOnOneCopy, mutants: []string{"conditional: the state stays on one replica"}},
		{
			play: playOvertakenWrite,
			mutants: []string{"conditional: a state forgets its ancestors",
				"conditional: its own proposal is forgotten"},
		},
		{play: playOverwrittenFastProposal, mutants: []string{"conditional: silence counts as a rejection"}},
		{play: playRecoveryAfterPrepare, mutants: []string{"conditional: a rejected fast proposal is never recovered"}},
		{play: playWriteAroundDeletion, mutants: []string{"conditional: a rejected fast proposal is never recovered"}},
		{
			play: playNewChain,
			mutants: []string{"conditional: a new chain forgets the old one",
				"revert: a purge mark hides the outcome"},
		},
		{play: playCreationFromBeforeDeletion, mutants: []string{"conditional: a new chain follows any deletion"}},
		{play: playCreationOnBallot, mutants: []string{"conditional: a ballot hides the purge mark"}},
		{play: playListingOfOtherReplicas, mutants: []string{"conditional: a repeated listing forgets the first"}},
		{play: playSilentReplica, mutants: []string{"conditional: a rejected ballot waits for all"}},
		{
			play: playRecoveryDuringWithdrawal,
			mutants: []string{"conditional: a refusal precedes the withdrawal",
				"conditional: a withdrawal ignores higher promises"},
		},
		{play: playRecoveryAfterWithdrawal, mutants: []string{"conditional: a closed ballot is recovered"}},
		{play: playDecisionBelowClosedStamp, mutants: []string{"conditional: a refused decision counts as stored"}},
		{play: playReadOfOneLearner, mutants: []string{"conditional: reads ignore open proposals"}},
		{play: playLateAccept, mutants: []string{"conditional: a closed ballot is accepted"}},
		{play: playRefusalByOneReplica, mutants: []string{"revert: a refusal hides an unknown outcome"}},
		{play: playPreemptedReader, mutants: []string{"conditional: readers do not back off"}},
		{play: playRejectionByReplacement, mutants: []string{"conditional: a fast proposal is abandoned early"}},
		{play: playProposalInOldImage, mutants: []string{"conditional: a purged proposal is recovered"}},
		{play: playPurgedValueMeetsBallot, mutants: []string{"revert: a ballot forgets the purge mark"}},
		{play: playItemWithMissedValue, mutants: []string{"conditional: fast proposals of unvoted rows"}},
		{
			play: playWriteDuringMigration,
			mutants: []string{"conditional: one layout decides",
				"conditional: fast proposals during a migration"},
		},
		{play: playReadDuringMigration, mutants: []string{"conditional: one layout proves a decision"}},
		{play: playReadOfOvertakenLasting, mutants: []string{"conditional: a read leaves a lasting proposal pending"}},
		{play: playSuccessorOfLasting, mutants: []string{"conditional: a plain write resolves a lasting proposal"}},
		{play: playRepairBeforeRecovery, mutants: []string{"table: a row repair ignores pending writes"}},
		{play: playRepairOfLasting, mutants: []string{"conditional: repair drops the lasting rows"}},
		{play: playSuccessorOfLasting, mutants: []string{"conditional: a successor drops the lasting rows"}},
		{play: playMixedProposals, mutants: []string{"conditional: a beaten lasting proposal is recovered"}},
		{play: playUnrecordedCompetitor, mutants: []string{"conditional: a lasting proposal outlives its competitor"}},

		// These scenarios come from the model checker; see sim/spec.
		{play: playFastProposalOnStaleState, mutants: []string{"conditional: a fast proposal follows any state"}},
		{play: playTwoFastProposals, mutants: []string{"conditional: a fast proposal replaces a pending one"}},
		{play: playAbandonedFastProposal, mutants: []string{"conditional: a fast proposal is never ruled out"}},
		{
			play:    playPrepareOnFormerReplica,
			mutants: []string{"conditional: a former replica rules out a fast proposal"},
		},
		{play: playReadWithOldLayout, mutants: []string{"conditional: an outdated layout proves a decision"}},
		{play: playMonotonicReadWithOldLayout, mutants: []string{"monotonic: an outdated layout needs no write-back"}},
		{play: playOldBallotAtReplacement, mutants: []string{"conditional: a replacement accepts an old ballot"}},

		// These mutants were written as a blind test of "make explore".
		{play: playTwoPendingProposals, mutants: []string{"blind: recovery takes the first proposal"}},
		{play: playRowInOldImage, mutants: []string{"blind: prepare joins unsynced rows"}},
		{play: playWriteOnSpreadState, mutants: []string{"blind: spreading the state closes the ballot"}},
		{play: playWriteToNewReplicas, mutants: []string{"blind: only the read set learns"}},
		{play: playOverwrittenAccept, mutants: []string{"blind: an overwritten accept counts as undecided"}},
		{play: playLearnWithoutRows, mutants: []string{"blind 3: a replica that is behind records the ballot"}},
		{play: playMergeAfterPromise, mutants: []string{"blind 3: a merge drops a promise without a proposal"}},
		{play: playBallotFromBeforePurge, mutants: []string{"blind 3: a purged row accepts old ballots"}},
		{play: playProposalOfTwoKinds, mutants: []string{"blind 3: a read adds up acceptances of different ballots"}},
		{
			play:    playMonotonicReadDuringMigration,
			mutants: []string{"blind 3: the read set alone makes a read monotonic"},
		},
		{play: playPromiseOfLostStore, mutants: []string{"blind 4: a copy ignores a promise without a proposal"}},
		{play: playAcceptWithoutPrepare, mutants: []string{"blind 4: an accept makes no promise"}},
		{play: playFastProposalAfterCopy, mutants: []string{"blind 4: only prepare checks the write fence"}},
	} {
		for _, mutant := range sched.MutantsToTest(tc.mutants...) {
			t.Run(strings.TrimPrefix(tc.mutants[0], "conditional: "), func(t *testing.T) {
				c := newPaxosCluster(t, mutant)
				if broken := tc.play(c); (broken != nil) != (mutant != "") {
					t.Errorf("mutant %q: the broken promise is: %v", mutant, broken)
				} else if broken != nil {
					t.Logf("mutant %q: %v", mutant, broken)
				}
			})
		}
	}
}

// Commits that take longer than a round trip do not cost a write its fast path.
func TestFastProposalWaitsForSlowCommits(t *testing.T) {
	c := newPaxosCluster(t, "")
	for _, n := range c.nodes {
		n.commit = 3 * roundTrip
	}
	c.set(lost, c.a, "abc", replica.Prepare, replica.Accept)
	if write := c.take(c.a, 1, 0); write.err != nil {
		t.Errorf("without the slow path, the write returned %v", write.err)
	}
}

// A coordinator chooses its next ballot above every promise that it has seen, so it must not believe one that the other
// replicas would refuse, whichever phase reports it.
func TestPromiseFromTheFutureIsRefused(t *testing.T) {
	c := newPaxosCluster(t, "")
	c.do(c.c, func(ctx context.Context) {
		c.c.Env.SetWallOffset(2 * hlc.StoredSkewMax)
		b := replica.Ballot{Stamp: c.c.tables.clock.Wall()}
		_, err := c.c.tables.handlePaxos(ctx, c.c.ID,
			&replica.PaxosRequest{Phase: replica.Prepare, Row: lockRow, Ballot: b, Plan: c.View.Plan()})
		c.require(err)
	})

	for _, phase := range allPhases {
		req := &replica.PaxosRequest{
			Phase:    phase,
			Row:      lockRow,
			Ballot:   replica.Ballot{Stamp: 1},
			Proposal: &replica.Proposal{},
			Plan:     c.View.Plan(),
		}
		c.do(c.a, func(ctx context.Context) {
			if _, err := (rowReplicas{c.a.tables}).Call(ctx, c.c.ID, req); !errors.Is(err, hlc.ErrAhead) {
				t.Errorf("phase %d: got %v, want %v", phase, err, hlc.ErrAhead)
			}
		})
	}
}

// A replacement refuses tombstones below its purge mark. That must not keep it from confirming the recovery for which
// its own copy waits.
func TestRecoveryDeliversPurgedTombstone(t *testing.T) {
	c := newPaxosCluster(t, "")
	c.useTwoReplicas()
	tombstone := c.mergeLock(c.a, 0)
	c.Run(time.Minute)
	c.promise(c.a)
	c.raisePurgeMark(c.stamp().Add(-time.Second), c.a, c.b)

	c.require(c.resolve(c.a))
	c.transact(c.b, func(tx *replica.Tx) error {
		row, _, err := c.b.locks.Get(&tx.Reader, lockRow.Sort)
		return errors.Join(err, brokenIf(row.Head != tombstone.Head, "the replacement has %+v", row))
	})
}

// brokenIf returns an error if a promise is broken.
func brokenIf(broken bool, format string, args ...any) error {
	if !broken {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// The condition is true, but the coordinator's own replica has missed the write that made it so.
func playStaleCoordinator(c *paxosCluster) error {
	c.set(lost, c.a, "b", allPhases...)
	c.require(c.take(c.a, 1, 0).err)
	return c.take(c.b, 2, 1).err
}

// A write is refused because of a plain write that has reached only one replica, which then fails.
func playRefusalOnOneCopy(c *paxosCluster) error {
	c.mergeLock(c.a, 1)
	c.promise(c.b) // so that b takes the slow path
	c.set(lost, c.b, "c", allPhases...)
	if first := c.take(c.b, 2, 0); !errors.Is(first.err, errHeld) {
		c.T.Errorf("the first write returned %v, want a refusal", first.err)
	}

	c.set(lost, c.c, "a", allPhases...)
	return brokenIf(c.take(c.c, 3, 0).err == nil, "the lock is free again, although nobody released it")
}

// decideUnnoticed has all replicas accept that holder 1 takes the lock. The coordinator gets no reply, and cannot find
// out before the faults are healed.
func (c *paxosCluster) decideUnnoticed() *writeOutcome {
	c.set(replyLost, c.a, "abc", replica.FastAccept)
	c.set(held, c.a, "abc", replica.Prepare)
	return c.take(c.a, 1, 0)
}

// Twelve further writes follow a decided write before its coordinator looks for the outcome.
func playOvertakenWrite(c *paxosCluster) error {
	first := c.decideUnnoticed()
	c.do(c.b, func(ctx context.Context) {
		for holder := byte(2); holder <= 13; holder++ {
			_, err := c.b.takeLock(ctx, holder, holder-1, uint16(holder))
			c.require(err)
		}
	})
	c.heal()
	return first.err
}

// All replicas accept a fast proposal, which a reader can prove without a ballot. A plain write replaces it before its
// coordinator, which got no reply, looks for the outcome.
func playOverwrittenFastProposal(c *paxosCluster) error {
	return c.readAndOverwrite(c.decideUnnoticed())
}

// As above, but a write quorum has accepted the proposal in an Accept phase.
func playOverwrittenAccept(c *paxosCluster) error {
	c.set(lost, c.a, "c", replica.FastAccept)
	c.set(replyLost, c.a, "abc", replica.Accept)
	c.set(held, c.a, "abc", replica.Prepare)
	return c.readAndOverwrite(c.take(c.a, 1, 0))
}

// readAndOverwrite reads a decided write that is still running, replaces it with a plain write, and lets it end.
func (c *paxosCluster) readAndOverwrite(first *writeOutcome) error {
	if holder := c.read(c.b, ReadAfterWrite).Holder; holder != 1 {
		c.T.Errorf("the holder is %d, so the proposal was not decided", holder)
	}
	c.do(c.b, func(ctx context.Context) { c.require(c.b.forceLock(ctx, ReadAfterWrite, 2, 2)) })

	c.heal()
	return brokenIf(first.failed(), "the write returned %v, but a read has seen it", first.err)
}

// A write that a reader has recovered must not be refused because a plain write has since taken the lock.
func playRecoveryAfterPrepare(c *paxosCluster) error {
	write, _ := c.recoverAfterPrepare(2)
	return brokenIf(write.failed(), "the write returned %v, but a read has seen it", write.err)
}

// As above, but the plain write frees the lock, as a deletion would. The write must not take effect a second time.
func playWriteAroundDeletion(c *paxosCluster) error {
	_, last := c.recoverAfterPrepare(0)
	return brokenIf(last.Holder == 1, "the write took effect both before and after the plain write")
}

// recoverAfterPrepare lets a and b accept a fast proposal, which c rejects because a plain write has reached it first.
// The coordinator's Prepare finds the plain write. Before it has spread that, a reader recovers the proposal from a and
// b. It returns the outcome of the conditional write, and the final state.
func (c *paxosCluster) recoverAfterPrepare(plainHolder byte) (*writeOutcome, lock) {
	c.mergeLock(c.c, plainHolder)
	c.set(lost, c.a, "b", allPhases...)
	c.set(replyLost, c.a, "b", replica.FastAccept)
	c.set(held, c.a, "abc", replica.Learn)
	write := c.take(c.a, 1, 0)

	c.require(c.Model.Cut(c.b.Name, c.c.Name))
	if holder := c.read(c.b, Monotonic).Holder; holder != 1 {
		c.T.Errorf("the holder is %d, so the proposal was not recovered", holder)
	}

	c.Model.ClearFaults()
	c.heal()
	return write, c.read(c.b, Monotonic)
}

// A decided write is deleted, and the row is created again from a higher purge mark, before the first coordinator looks
// for the outcome.
func playNewChain(c *paxosCluster) error {
	first := c.decideUnnoticed()
	c.require(c.take(c.b, 0, 1).err)

	mark := c.stamp().Add(-time.Hour)
	c.raisePurgeMark(mark, c.nodes...)
	c.require(c.take(c.b, 2, 0).err)
	if root := c.read(c.b, Monotonic).Head.RootStamp(); root != mark {
		c.T.Errorf("the chain starts at %v, want the purge mark %v", root, mark)
	}

	c.heal()
	return first.err
}

// A creation that follows the purge mark is delayed. Meanwhile, replicas without that mark create and delete the row.
func playCreationFromBeforeDeletion(c *paxosCluster) error {
	c.raisePurgeMark(c.stamp().Add(-time.Hour), c.a)
	c.set(lost, c.a, "abc", allPhases...)
	delayed := c.take(c.a, 1, 0)

	c.set(replyLost, c.b, "abc", replica.FastAccept)
	c.set(lost, c.b, "abc", replica.Prepare)
	overtaken := c.take(c.b, 2, 0)
	c.require(c.take(c.c, 0, 2).err)

	c.set(delivered, c.a, "abc", allPhases...)
	c.Run(2 * time.Second)
	c.require(delayed.err)
	c.heal()
	return overtaken.err
}

// Two replicas have purged a tombstone, and have since stored a ballot in its place. The third still has the tombstone
// when it learns of the next creation.
func playCreationOnBallot(c *paxosCluster) error {
	c.mergeLock(c.c, 0)
	c.Run(time.Minute)
	c.raisePurgeMark(c.stamp().Add(-time.Second), c.a, c.b)
	c.set(lost, c.a, "c", replica.Prepare, replica.Learn)
	c.require(c.resolve(c.a))

	c.set(delivered, c.a, "c", allPhases...)
	c.require(c.take(c.a, 1, 0).err)
	return brokenIf(c.read(c.c, Monotonic).Holder != 1, "the tombstone has replaced an acknowledged write")
}

// Only a learns of a decision. It shows the write to a reader, and then fails.
func playReadOfOneLearner(c *paxosCluster) error {
	c.set(lost, c.a, "c", allPhases...)
	c.set(lost, c.a, "b", replica.Learn)
	c.require(c.take(c.a, 1, 0).err)
	c.require(c.Model.Cut(c.a.Name, c.b.Name))
	first := c.read(c.a, ReadAfterWrite).Holder

	c.cut(c.a.Name)
	second := c.read(c.b, ReadAfterWrite).Holder
	return brokenIf(second != first, "reads returned holder %d, and then %d", first, second)
}

// A listing is repeated because of another row's proposal. An acknowledged write is in the table of a replica that
// answers the first time, and only in the acceptor of one that answers the second time.
func playListingOfOtherReplicas(c *paxosCluster) error {
	other := c.a.lockWrite(2, 0, 2)
	other.Row.Sort, other.Row.Query.Args = []byte("other"), []byte("other")
	other.Build = func(h replica.Head) ([]replica.Row, error) {
		row, err := c.a.locks.EncodeRow(other.Row.Sort, lock{Head: h, Holder: 2})
		return []replica.Row{row}, err
	}
	c.set(lost, c.a, "bc", allPhases...)
	c.start(c.a, other)
	c.Run(replica.WriteTimeout)

	c.set(lost, c.c, "a", allPhases...)
	c.set(lost, c.c, "c", replica.Learn)
	c.require(c.take(c.c, 1, 0).err)

	var page ListResult[lock]
	err := errRunning
	c.require(c.Model.Cut(c.a.Name, c.c.Name))
	c.set(held, c.a, "abc", replica.Prepare)
	c.a.Env.Go("list", func() {
		page, err = ListRows(c.a.Env.Background(), c.a.tables, c.a.locks, ListRequest{PK: markPK}, ReadOptions{})
	})
	c.Run(2 * roundTrip)
	c.require(errors.Join(c.Model.Heal(c.a.Name, c.c.Name), c.Model.Cut(c.a.Name, c.b.Name)))
	c.heal()
	c.require(err)
	listed := slices.ContainsFunc(page.Items, func(it ListItem[lock]) bool { return it.Value.Holder == 1 })
	return brokenIf(!listed, "the listing lacks an acknowledged write")
}

// One replica rejects a ballot and another is silent. A higher ballot does not need the silent one.
func playSilentReplica(c *paxosCluster) error {
	c.promise(c.b)
	c.set(lost, c.a, "ab", replica.FastAccept) // the reply would reveal the promise
	c.set(held, c.a, "c", allPhases...)
	return c.take(c.a, 1, 0).err
}

// refuseAfterProposal starts a write at b whose condition becomes false after only c has accepted its proposal. b never
// hears from c again, so it does not recover the proposal itself.
func (c *paxosCluster) refuseAfterProposal() *writeOutcome {
	c.set(lost, c.b, "abc", replica.FastAccept)
	c.set(lost, c.b, "ab", replica.Accept)
	c.set(lost, c.b, "c", replica.Prepare, replica.Learn)

	w, checks := c.b.lockWrite(1, 0, 1), 0
	w.Check = func(*FetchResult) error {
		if checks++; checks > 2 { // the first read, and the first Prepare
			return errHeld
		}
		return nil
	}
	return c.start(c.b, w)
}

// Another node decides a proposal while the messages that would withdraw it are in flight.
func playRecoveryDuringWithdrawal(c *paxosCluster) error {
	c.set(held, c.b, "ab", replica.Learn)
	write := c.refuseAfterProposal()

	// c does not announce its decision, so the withdrawal meets nothing but c's promise.
	c.set(lost, c.c, "b", allPhases...)
	c.set(held, c.c, "ac", replica.Learn)
	c.c.Env.Go("recover", func() {
		_ = c.c.tables.coordinator.Resolve(c.c.Env.Background(), []replica.RowQuery{lockRow}, func() {})
	})
	c.Run(time.Second)

	c.set(delivered, c.b, "ab", replica.Learn)
	c.Run(time.Second)
	c.heal()
	if holder := c.read(c.a, Monotonic).Holder; holder != 1 {
		c.T.Errorf("the holder is %d, so the recovery did not decide the proposal", holder)
	}
	return brokenIf(write.failed(), "the write returned %v, but took effect", write.err)
}

// A proposal has been withdrawn, but remains on a replica that missed the withdrawal.
func playRecoveryAfterWithdrawal(c *paxosCluster) error {
	if write := c.refuseAfterProposal(); !errors.Is(write.err, errHeld) {
		c.T.Errorf("the write returned %v, want a refusal", write.err)
	}
	c.require(c.resolve(c.c))
	return brokenIf(c.read(c.a, Monotonic).Holder != 0, "a refused write took effect")
}

// An Accept arrives after a recovery has closed a higher ballot and the replicas have deleted their acceptors.
func playLateAccept(c *paxosCluster) error {
	c.set(lost, c.a, "abc", replica.FastAccept, replica.Learn)
	c.set(held, c.a, "abc", replica.Accept)
	write := c.take(c.a, 1, 0)
	c.require(c.resolve(c.b))

	c.set(delivered, c.a, "abc", replica.Accept)
	c.Run(replica.WriteTimeout)
	c.require(write.err)
	return brokenIf(c.read(c.b, ReadAfterWrite).Holder != 1, "a read misses the acknowledged write")
}

// A write is decided without c. Its rows miss b, and reach c only after that replica has closed their timestamp.
func playDecisionBelowClosedStamp(c *paxosCluster) error {
	c.set(lost, c.a, "b", replica.Learn)
	c.set(lost, c.a, "c", replica.FastAccept, replica.Accept)
	c.set(held, c.a, "c", replica.Learn)
	err := errRunning
	c.a.Env.Go("write", func() { _, err = c.a.takeLock(c.a.Env.Background(), 1, 0, 1) })
	c.Run(2 * time.Second)
	c.raisePurgeMark(c.stamp().Add(-time.Second), c.c)

	c.set(delivered, c.a, "c", replica.Learn)
	c.Run(replica.WriteTimeout)
	return brokenIf(!errors.Is(err, quorum.ErrUnknown), "with one copy, the write returned %v", err)
}

// One replica accepts a proposal, one refuses it, and the third stays silent until the deadline.
func playRefusalByOneReplica(c *paxosCluster) error {
	c.b.refusesLocks = true
	c.set(lost, c.a, "abc", replica.FastAccept)
	c.set(held, c.a, "c", replica.Accept)
	write := c.take(c.a, 1, 0)
	c.Run(replica.WriteTimeout)

	c.require(c.resolve(c.a))
	if !errors.Is(write.err, quorum.ErrUnknown) || c.read(c.a, Monotonic).Holder != 1 {
		c.T.Errorf("the write returned %v, want an unknown outcome and an effect", write.err)
	}
	return brokenIf(errors.As(write.err, new(*replica.Refusal)), "the write was refused, but took effect")
}

// A reader needs a ballot to determine the outcome of a proposal, and competitors keep preempting it. Each of its
// attempts would preempt them in turn, so it must leave them time.
func playPreemptedReader(c *paxosCluster) error {
	c.accept(1, c.a)
	c.cut(c.c.Name)
	c.set(preempted, c.a, "abc", replica.Prepare)
	c.a.Env.Go("read", func() { _, _ = c.a.holder(c.a.Env.Background(), ReadAfterWrite) })

	const seconds = 30
	c.Run(seconds * time.Second)
	ballots := c.preemptions / len(c.nodes)
	c.require(brokenIf(ballots < 5, "the reader gave up after %d ballots", ballots))
	return brokenIf(ballots > seconds, "the reader tried %d ballots in %d seconds", ballots, seconds)
}

// useTwoReplicas makes a and b the only replicas, of which b has lost its store.
func (c *paxosCluster) useTwoReplicas() {
	c.View.Live = []layout.QuorumSet{layout.MajorityQuorumSet(1, c.View.Live[0].Nodes[:2])}
	c.replaceStore(c.b)
}

// One of two replicas accepts a fast proposal. The other is a replacement, which rejects it but helps to recover it.
func playRejectionByReplacement(c *paxosCluster) error {
	c.useTwoReplicas()
	write := c.take(c.a, 1, 0)
	c.Run(replica.WriteTimeout)

	c.require(c.resolve(c.a))
	if holder := c.read(c.a, Eventual).Holder; holder != 1 {
		c.T.Errorf("the holder is %d, so the recovery did not decide the proposal", holder)
	}
	return brokenIf(write.failed(), "the write returned %v, but took effect", write.err)
}

// A store that is not in sync holds a proposal whose row has been deleted and purged since.
func playProposalInOldImage(c *paxosCluster) error {
	c.accept(1, c.c)
	c.setGuard(c.c, migration.Guard{Newest: 1, ReadFence: 1, Replacement: true})
	c.Run(time.Minute)
	c.raisePurgeMark(c.stamp().Add(-time.Second), c.a, c.b)

	c.require(c.resolve(c.c))
	return brokenIf(c.read(c.a, Monotonic).Holder != 0, "the deleted row has returned")
}

// A store that is not in sync holds a row that has been deleted and purged since.
func playRowInOldImage(c *paxosCluster) error {
	c.mergeLock(c.c, 1)
	c.setGuard(c.c, migration.Guard{Newest: 1, ReadFence: 1, Replacement: true})
	c.Run(time.Minute)
	c.raisePurgeMark(c.stamp().Add(-time.Second), c.a, c.b)

	c.require(c.resolve(c.c))
	return brokenIf(c.read(c.a, Monotonic).Holder != 0, "the deleted row has returned")
}

// A recovery hears first of a proposal that has lost, and then of the one that was decided.
func playTwoPendingProposals(c *paxosCluster) error {
	c.accept(1, c.a)
	c.Run(time.Second)
	c.accept(2, c.b, c.c)

	c.require(c.resolve(c.a))
	return brokenIf(c.read(c.a, Monotonic).Holder != 2, "the decided write is lost")
}

// A write first has to spread the state that it replaces, and no replica learns of its decision.
func playWriteOnSpreadState(c *paxosCluster) error {
	c.mergeLock(c.a, 1)
	c.set(held, c.a, "abc", replica.Accept)
	write := c.take(c.a, 2, 1)

	c.set(lost, c.a, "abc", replica.Learn)
	c.set(delivered, c.a, "abc", replica.Accept)
	c.Run(time.Second)
	c.require(write.err)
	return brokenIf(c.read(c.b, ReadAfterWrite).Holder != 2, "a read misses the acknowledged write")
}

// The new replicas of a migration have to confirm the state before a write can replace it.
func playWriteToNewReplicas(c *paxosCluster) error {
	c.mergeLock(c.a, 1)
	c.changeLayout("bc")
	return c.take(c.a, 2, 1).err
}

// A write reaches only the old replica of a migration, after the new replicas have copied its rows.
func playWriteDuringMigration(c *paxosCluster) error {
	c.changeLayout("bc")
	c.set(lost, c.a, "bc", allPhases...)
	first := c.take(c.a, 1, 0)

	c.retireLayout()
	c.require(c.take(c.b, 2, 0).err)
	return brokenIf(first.err == nil, "two writes took the free lock")
}

// A read finds a proposal that only the old replica of a migration has accepted.
func playReadDuringMigration(c *paxosCluster) error {
	c.changeLayout("bc")
	c.accept(1, c.a)
	c.set(lost, c.a, "bc", allPhases...)
	c.tryRead(c.a)
	seen := c.read(c.a, Eventual).Holder

	c.retireLayout()
	return brokenIf(seen == 1 && c.take(c.b, 2, 0).err == nil, "a read stored a write that never took effect")
}

// Replicas that have filled up since they accepted a proposal still store its decision.
func TestFullReplicasStoreAcceptedProposal(t *testing.T) {
	c := newPaxosCluster(t, "")
	c.accept(1, c.a, c.b, c.c)
	c.a.full = replica.ErrFull
	c.b.full = replica.ErrFull
	c.c.full = replica.ErrFull
	if err := c.resolve(c.a); err != nil {
		t.Fatalf("the recovery failed: %v", err)
	}
	if got := c.read(c.a, Eventual).Holder; got != 1 {
		t.Errorf("the replica stores holder %d, want 1", got)
	}
}

// An acceptor asserts that a coordinator does not send two proposals under one ballot.
func TestAcceptorAssertsSingleProposal(t *testing.T) {
	c := newPaxosCluster(t, "")
	b := replica.Ballot{Stamp: c.stamp()}
	c.a.Env.Go("faulty coordinator", func() {
		for id := range byte(2) {
			head := replica.PaxosState{Absent: true}.NextHead(0, b.Stamp, [16]byte{id})
			rows, err := c.a.lockWrite(1, 0, 1).Build(head)
			c.require(err)
			_, _ = c.a.tables.handlePaxos(c.a.Env.Background(), c.a.ID, &replica.PaxosRequest{
				Phase:    replica.Accept,
				Row:      lockRow,
				Ballot:   b,
				Proposal: &replica.Proposal{Head: head, Rows: rows},
				Plan:     c.View.Plan(),
			})
		}
	})
	if err := c.Sched.Run(c.Sched.Now() + time.Second); !strings.Contains(fmt.Sprint(err), "a single proposal") {
		t.Errorf("the run ended with %v, want a failed assertion", err)
	}
}

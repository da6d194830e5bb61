package quorum

import (
	"cmp"
	"errors"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// Vote classifies a replica's response to a write.
type Vote uint8

// The possible votes. The order matters: Stored and above mean that the replica has the row.
const (
	// Failed means that the call failed or will get no response. The replica may have stored the row.
	Failed Vote = iota
	// Refused means that the replica did not store this write and never will.
	Refused
	// TooOld means that the replica did not store the write because its timestamp is at or below the
	// replica's closed timestamp. The replica will never accept this timestamp from a coordinator.
	TooOld
	// Stored means that the replica stored the row without voting on its order, because the row has no
	// timestamp, the replica is syncing, or it no longer remembers its vote.
	Stored
	// Superseded means that the replica stored the row but already had a write at least as new.
	Superseded
	// Newest means that the replica stored the row, and that it was the newest write for its key there.
	Newest
)

// WriteAnswer is one replica's response to one item of a write.
type WriteAnswer struct {
	Vote Vote
	// Head is the replica's newest timestamp for the key if Vote is Superseded, or the timestamp that a retry
	// must exceed if Vote is TooOld. With the vote Newest, it is zero unless a newer write has overtaken this one.
	Head hlc.Stamp
	// Err is the cause, if Vote is Failed or Refused. With TooOld, it is set if the replica only cannot rule that out.
	Err error
}

// Verdict is the outcome of a write according to the answers received so far.
type Verdict uint8

// The possible verdicts.
const (
	Waiting    Verdict = iota // more answers are needed
	Acked                     // the write is acknowledged
	RetryNewer                // too many Superseded or TooOld; retry with a timestamp above Tally.HighestConflictStamp
	Exhausted                 // no quorum is possible, even with a higher timestamp
)

// Tally counts the answers to one item of a write across the live replica sets of its partition.
//
// A voted write is acknowledged when a write quorum of the read set has answered Newest, and a write quorum
// of every other live set has stored it (Newest, Superseded or Stored). An unvoted write needs a write quorum
// that has stored it in every set. A TooOld answer counts toward neither, but may change on a retry with a
// higher timestamp.
//
// Only the first answer of each node counts, and answers from nodes outside the sets, such as learners, are
// ignored.
//
// Source: DESIGN.md, "Acknowledgement".
type Tally struct {
	sets    []layout.QuorumSet // oldest first
	readSet int                // index of the set whose votes count
	read    bool               // whether the tally is for a read
	voted   bool
	certain bool
	exact   bool
	head    hlc.Stamp
	answers []nodeAnswer // in order of arrival
}

// votePending stands for the vote of a node that has not answered yet.
const votePending = Newest + 1

type nodeAnswer struct {
	node rt.NodeID
	WriteAnswer
}

// ReplicaFailure is the error returned by one replica.
type ReplicaFailure struct {
	Node rt.NodeID
	Err  error
}

// NewTally returns a tally for a write to view. voted is true if the item has a timestamp that replicas vote
// on.
func NewTally(view migration.View, voted bool) *Tally {
	return &Tally{sets: view.Live, readSet: view.Read, voted: voted}
}

// NewRecoveryTally returns a tally for a Paxos phase that only completes or rules out earlier proposals. It needs a
// write quorum of every live set, but only a read quorum of the read set must answer Newest, and so be in sync. With
// an odd number of replicas, that is the rule of a voted write.
//
// Any two such quorums share a replica that was in sync for the later one, and therefore remembers the earlier one.
//
// Source: Howard, Malkhi and Spiegelman, "Flexible Paxos" (2016).
func NewRecoveryTally(view migration.View) *Tally {
	sets := append(slices.Clone(view.Live), view.ReadSet().ForReads())
	return &Tally{sets: sets, readSet: len(sets) - 1, voted: true}
}

// NewReadTally returns a tally for a read. Its verdict is Acked once a write quorum of set has answered
// Stored. To wait for a read quorum, pass the result of [layout.QuorumSet.ForReads].
func NewReadTally(set layout.QuorumSet) *Tally {
	return &Tally{sets: []layout.QuorumSet{set}, read: true}
}

// WaitForAllAnswers makes the tally wait for all answers before it reports Exhausted, so that the caller knows whether
// any replica stored the item.
func (t *Tally) WaitForAllAnswers() *Tally {
	t.exact = true
	return t
}

// RetryOnlyIfCertain makes the tally report RetryNewer only when a write quorum of Newest votes is
// permanently impossible because too many replicas answered Superseded. Writes need this mode if reads must
// be monotonic. It modifies and returns t.
//
// A replica whose call failed may have stored the row, and one that was never called may have received it
// from a reader that found it on a write quorum. Without this mode, both count as lost votes.
func (t *Tally) RetryOnlyIfCertain() *Tally {
	t.certain = true
	return t
}

// Add records a node's answer.
func (t *Tally) Add(node rt.NodeID, a WriteAnswer) {
	if _, again := t.answerOf(node); again {
		return
	}
	member := func(set layout.QuorumSet) bool { return slices.Contains(set.Nodes, node) }
	if !slices.ContainsFunc(t.sets, member) {
		return
	}
	t.answers = append(t.answers, nodeAnswer{node, a})
	if a.Vote == Superseded || a.Vote == TooOld {
		t.head = max(t.head, a.Head)
	}
}

// Answered reports whether an answer from node has been recorded.
func (t *Tally) Answered(node rt.NodeID) bool { _, ok := t.answerOf(node); return ok }

func (t *Tally) answerOf(node rt.NodeID) (WriteAnswer, bool) {
	for _, a := range t.answers {
		if a.node == node {
			return a.WriteAnswer, true
		}
	}
	return WriteAnswer{}, false
}

// HighestConflictStamp returns the highest timestamp reported in a Superseded or TooOld answer.
func (t *Tally) HighestConflictStamp() hlc.Stamp { return t.head }

// IsOvertaken reports whether an acknowledged write has needed the vote of a replica that already had a newer one.
func (t *Tally) IsOvertaken() bool {
	return t.voted && !t.sets[t.readSet].HasWriteQuorum(func(id rt.NodeID) bool {
		answer, _ := t.answerOf(id)
		return answer.Vote == Newest && answer.Head == 0
	})
}

// MayBeStored reports whether any replica may have stored the item, or may still do so.
func (t *Tally) MayBeStored() bool {
	mayStore := func(id rt.NodeID) bool { return t.voteOf(id) != Refused && t.voteOf(id) != TooOld }
	return slices.ContainsFunc(t.sets, func(set layout.QuorumSet) bool {
		return slices.ContainsFunc(set.Nodes, mayStore)
	})
}

// Failures returns the errors among the answers received so far.
func (t *Tally) Failures() (fails []ReplicaFailure) {
	for _, a := range t.answers {
		if a.Err != nil {
			fails = append(fails, ReplicaFailure{a.node, a.Err})
		}
	}
	return fails
}

// StoredCount returns the number of replicas known to have stored the item.
func (t *Tally) StoredCount() (n int) {
	for _, a := range t.answers {
		if a.Vote >= Stored {
			n++
		}
	}
	return n
}

// voteOf returns a node's vote, or votePending if it has not answered.
func (t *Tally) voteOf(node rt.NodeID) Vote {
	if a, ok := t.answerOf(node); ok {
		return a.Vote
	}
	return votePending
}

// hasQuorumOfVotes reports whether the nodes of set whose votes satisfy f form a write quorum.
func (t *Tally) hasQuorumOfVotes(set layout.QuorumSet, f func(Vote) bool) bool {
	return set.HasWriteQuorum(func(id rt.NodeID) bool { return f(t.voteOf(id)) })
}

// anyVoted reports whether any node of set has vote v.
func (t *Tally) anyVoted(set layout.QuorumSet, v Vote) bool {
	return slices.ContainsFunc(set.Nodes, func(id rt.NodeID) bool { return t.voteOf(id) == v })
}

// Verdict returns the outcome according to the answers so far. hedged indicates that the remaining replicas
// are overdue; a single Superseded or TooOld answer is then enough to retry an unacknowledged write.
func (t *Tally) Verdict(hedged bool) Verdict {
	v := t.baseVerdict(hedged)
	silent := func(set layout.QuorumSet) bool { return t.anyVoted(set, votePending) }
	if v == Exhausted && t.exact && slices.ContainsFunc(t.sets, silent) {
		return Waiting
	}
	return v
}

func (t *Tally) baseVerdict(hedged bool) Verdict {
	// votePending sorts above all votes, so a comparison with >= assumes the best of the silent replicas.
	// storable therefore means that every set can still reach a quorum, whereas acked counts only actual
	// answers.
	acked, storable := true, true
	for i, set := range t.sets {
		storable = storable && t.hasQuorumOfVotes(set, func(v Vote) bool { return v >= Stored })
		acked = acked && t.hasQuorum(i)
	}

	voters := t.sets[t.readSet]
	switch {
	case acked:
		return Acked
	case storable && (!t.voted || t.hasQuorum(t.readSet)):
		return Waiting // waiting for the other sets, where Superseded counts too
	case !t.isRetryable():
		return Exhausted
	case t.certain && t.voted:
		// The two cases below may retry a write that a reader has already found on a quorum.
		return t.certainVerdict(voters)
	case !storable, !t.hasQuorumOfVotes(voters, func(v Vote) bool { return v >= Newest }):
		// This timestamp can no longer be acknowledged, but a higher one can.
		return RetryNewer
	case hedged && (t.anyVoted(voters, Superseded) || t.anyVoted(voters, TooOld)):
		// The overdue replicas could still complete the quorum, but a retry may not need them.
		return RetryNewer
	}
	return Waiting
}

// isRetryable reports whether a retry with a higher timestamp could be acknowledged, assuming that it turns
// Superseded and TooOld answers into Newest.
func (t *Tally) isRetryable() bool {
	for i, set := range t.sets {
		least := Stored
		if t.voted && i == t.readSet {
			least = Superseded
		}
		if !t.hasQuorumOfVotes(set, func(v Vote) bool { return v >= least || v == TooOld }) {
			return false
		}
	}
	return true
}

// certainVerdict returns the verdict in RetryOnlyIfCertain mode while the voting set lacks Newest answers. It
// returns RetryNewer in two cases: so many replicas answered Superseded that a write quorum of Newest votes
// is impossible, or no replica has the row or will ever receive it. A replica that answered TooOld may still
// receive the row from another replica and then vote Newest.
func (t *Tally) certainVerdict(voters layout.QuorumSet) Verdict {
	if !t.hasQuorumOfVotes(voters, func(v Vote) bool { return v != Superseded }) {
		return RetryNewer
	}

	// A failed call counts as possibly stored. So does a copy in any live set, from which repair can spread
	// it.
	unstored, waiting := true, false
	for _, set := range t.sets {
		for _, id := range set.Nodes {
			v := t.voteOf(id)
			unstored = unstored && (v == TooOld || v == Refused || v == votePending)
			waiting = waiting || v == votePending
		}
	}
	switch {
	case t.anyVoted(voters, votePending), waiting && unstored:
		return Waiting
	case unstored:
		return RetryNewer
	}

	// The write may yet win with this timestamp, so it must end with an unknown outcome instead of a retry.
	return Exhausted
}

// AssertReadable asserts, before a write is acknowledged, that no read quorum of any live set can miss it. This checks
// the verdict and the sizes of the quorums from the reader's side. If it returns false, the write must fail with an
// unknown outcome.
func (t *Tally) AssertReadable(env rt.Env) bool {
	mayLackWrite := func(id rt.NodeID) bool {
		answer, _ := t.answerOf(id)
		return answer.Vote < Stored
	}
	canMissWrite := func(set layout.QuorumSet) bool { return set.HasReadQuorum(mayLackWrite) }
	return env.Always(!slices.ContainsFunc(t.sets, canMissWrite), "every read quorum finds an acknowledged write")
}

// hasQuorum reports whether set i has a write quorum of answers that count.
func (t *Tally) hasQuorum(i int) bool { return t.sets[i].HasWriteQuorum(t.countsInSet(i)) }

// countsInSet returns a predicate that reports whether a node's answer counts toward the quorum of set i.
func (t *Tally) countsInSet(i int) func(rt.NodeID) bool {
	least := Stored
	if t.voted && i == t.readSet {
		least = Newest
	}
	return func(id rt.NodeID) bool {
		v := t.voteOf(id)
		return v >= least && v < votePending
	}
}

// ErrTooOld, as a cause in an Error, indicates that a replica rejected the write's timestamp as too old and
// did not store it.
var ErrTooOld = errors.New("rejected the timestamp as too old; check the clocks of both nodes")

// Causes in an Error for replicas that stored the row but whose answers did not count.
var (
	errSuperseded = errors.New("stored it, but has a newer one")
	errNoVote     = errors.New("stored it, but cannot tell whether it is the newest")
)

// QuorumError returns the error for an unacknowledged write or a failed read, based on the first set without
// a quorum. describe returns a node's display name. The outcome of a write is unknown unless every replica
// definitely did not store it; earlier indicates that a previous attempt already left the outcome unknown.
func (t *Tally) QuorumError(subject string, describe func(rt.NodeID) string, earlier bool) *Error {
	e := &Error{Op: "write", Subject: subject, Unknown: earlier || (!t.read && t.MayBeStored())}
	if t.read {
		e.Op = "read"
	}

	for i, set := range t.sets {
		if e.Of > 0 || t.hasQuorum(i) {
			continue
		}
		e.SetCounts(set, t.countsInSet(i))
		for _, node := range set.Nodes {
			if why := t.causeOf(i, node); why != nil {
				e.Causes = append(e.Causes, ReplicaCause{Node: describe(node), Err: why})
			}
		}
	}
	return e
}

// causeOf returns the reason why a node's answer does not count in set i, or nil if it counts.
func (t *Tally) causeOf(i int, node rt.NodeID) error {
	a, _ := t.answerOf(node) // without an answer, the vote is Failed
	switch {
	case a.Vote == TooOld:
		return cmp.Or(a.Err, ErrTooOld)
	case a.Vote < Stored:
		return cmp.Or(a.Err, ErrSilent)
	case t.voted && i == t.readSet && a.Vote == Superseded:
		return errSuperseded
	case t.voted && i == t.readSet && a.Vote == Stored:
		return errNoVote
	}
	return nil
}

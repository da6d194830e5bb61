package quorum

import (
	"errors"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// Vote is a replica's answer to a write.
type Vote uint8

// The votes.
const (
	// Failed: the call failed or will get no answer. The replica may have stored the row.
	Failed Vote = iota
	// Refused: the replica stored nothing, and will never store this write.
	Refused
	// TooOld: the replica stored nothing, since stamp <= its closed timestamp, and will never store this
	// stamp for a coordinator.
	TooOld
	// Stored: the replica stored the row without a vote. The row has no stamp, or the replica is syncing, or
	// it no longer remembers its vote.
	Stored
	// Superseded: the replica stored the row, but something at least as new was there.
	Superseded
	// Newest: the replica stored the row, and it was the newest there.
	Newest
)

// Answer is one replica's answer to one item of a write.
type Answer struct {
	Vote Vote
	// Head is, with Superseded, the newest stamp that the replica has for the key. With TooOld it is the
	// stamp that a new one must exceed.
	Head hlc.Stamp
	Err  error // with Failed and Refused: why
}

// Verdict is what the answers so far mean for a write.
type Verdict uint8

// The verdicts.
const (
	Waiting    Verdict = iota // more answers are needed
	Acked                     // the write is acknowledged
	RetryNewer                // retry with a stamp above Tally.Head: too many answered Superseded or TooOld
	Exhausted                 // no acknowledgement is possible, with a higher stamp neither
)

// Tally counts the answers to one item of a write over the live sets of its partition.
//
// A voted write is acknowledged at a write quorum of Newest answers in the read set. Every other live set
// must have a write quorum of stored answers (Newest, Superseded or Stored). A write without a vote needs a
// write quorum of stored answers in every set. A TooOld answer counts for neither, but a higher stamp may
// change it.
//
// Add counts the first answer of each node, and only of nodes of the sets: learners decide nothing.
//
// Source: DESIGN.md, "Acknowledgement".
type Tally struct {
	sets    []layout.Set // oldest first
	readSet int          // index of the set that votes
	read    bool         // it counts answers to a read
	voted   bool
	certain bool
	exact   bool
	head    hlc.Stamp
	answers []answered // in order of arrival
}

// pending is the vote of a node that has not answered yet.
const pending = Newest + 1

type answered struct {
	node rt.NodeID
	Answer
}

// Failure is an answer without a vote.
type Failure struct {
	Node rt.NodeID
	Err  error
}

// NewTally starts a count over view. voted is whether the item has a stamp that replicas vote on.
func NewTally(view migration.View, voted bool) *Tally {
	return &Tally{sets: view.Live, readSet: view.Read, voted: voted}
}

// NewReadTally starts a count of answers to a read. It is Acked when a write quorum of set answered Stored.
// To count a read quorum, pass [layout.Set.Reading].
func NewReadTally(set layout.Set) *Tally { return &Tally{sets: []layout.Set{set}, read: true} }

// Exact makes the tally wait for all answers before it is Exhausted. Then the caller knows whether any
// replica stored the item.
func (t *Tally) Exact() *Tally {
	t.exact = true
	return t
}

// Certain makes the tally ask for a higher stamp only when W Newest votes are impossible for ever, because
// too many replicas answered Superseded. Writes need this where reads are monotonic.
//
// A replica whose call failed may have stored the row. One that was never asked may have got it from a
// reader, which found it at W replicas. Without Certain, both count as votes that are lost.
func (t *Tally) Certain() *Tally {
	t.certain = true
	return t
}

// Add counts node's answer.
func (t *Tally) Add(node rt.NodeID, a Answer) {
	if _, again := t.answer(node); again {
		return
	}
	member := func(set layout.Set) bool { return slices.Contains(set.Nodes, node) }
	if !slices.ContainsFunc(t.sets, member) {
		return
	}
	t.answers = append(t.answers, answered{node, a})
	if a.Vote == Superseded || a.Vote == TooOld {
		t.head = max(t.head, a.Head)
	}
}

// Answered reports whether node's answer was counted.
func (t *Tally) Answered(node rt.NodeID) bool { _, ok := t.answer(node); return ok }

func (t *Tally) answer(node rt.NodeID) (Answer, bool) {
	for _, a := range t.answers {
		if a.node == node {
			return a.Answer, true
		}
	}
	return Answer{}, false
}

// Head is the newest stamp that a Superseded or TooOld answer named.
func (t *Tally) Head() hlc.Stamp { return t.head }

// Failures returns the answers so far that hold an error.
func (t *Tally) Failures() (fails []Failure) {
	for _, a := range t.answers {
		if a.Err != nil {
			fails = append(fails, Failure{a.node, a.Err})
		}
	}
	return fails
}

// Got is the number of replicas that stored the item so far.
func (t *Tally) Got() (n int) {
	for _, a := range t.answers {
		if a.Vote >= Stored {
			n++
		}
	}
	return n
}

// vote returns the vote of a node, or pending.
func (t *Tally) vote(node rt.NodeID) Vote {
	if a, ok := t.answer(node); ok {
		return a.Vote
	}
	return pending
}

// votedQuorum reports whether the nodes of a set whose votes f accepts are a write quorum.
func (t *Tally) votedQuorum(set layout.Set, f func(Vote) bool) bool {
	return set.Writes(func(id rt.NodeID) bool { return f(t.vote(id)) })
}

// anyVoted reports whether a node of a set has this vote.
func (t *Tally) anyVoted(set layout.Set, v Vote) bool {
	return slices.ContainsFunc(set.Nodes, func(id rt.NodeID) bool { return t.vote(id) == v })
}

// Verdict decides. With hedged, one Superseded or TooOld answer is enough to retry an unacknowledged write:
// the others have been silent for long.
func (t *Tally) Verdict(hedged bool) Verdict {
	v := t.verdict(hedged)
	silent := func(set layout.Set) bool { return t.anyVoted(set, pending) }
	if v == Exhausted && t.exact && slices.ContainsFunc(t.sets, silent) {
		return Waiting
	}
	return v
}

func (t *Tally) verdict(hedged bool) Verdict {
	acked, storable := true, true
	for i, set := range t.sets {
		storable = storable && t.votedQuorum(set, func(v Vote) bool { return v >= Stored })
		acked = acked && t.reached(i)
	}
	voters := t.sets[t.readSet]
	switch {
	case acked:
		return Acked
	case storable && (!t.voted || t.reached(t.readSet)):
		return Waiting // for other sets, where Superseded counts too
	case !t.retryable():
		return Exhausted
	case t.certain && t.voted:
		return t.certainVerdict(voters)
	case !storable, !t.votedQuorum(voters, func(v Vote) bool { return v >= Newest }):
		return RetryNewer
	case hedged && (t.anyVoted(voters, Superseded) || t.anyVoted(voters, TooOld)):
		return RetryNewer
	}
	return Waiting
}

// retryable reports whether a higher stamp could be acknowledged. It turns Superseded and TooOld answers into
// Newest.
func (t *Tally) retryable() bool {
	for i, set := range t.sets {
		least := Stored
		if t.voted && i == t.readSet {
			least = Superseded
		}
		if !t.votedQuorum(set, func(v Vote) bool { return v >= least || v == TooOld }) {
			return false
		}
	}
	return true
}

// certainVerdict decides for Certain, while the voting set lacks Newest answers. It asks for a higher stamp
// in two cases: so many replicas answered Superseded that W Newest are impossible; or no replica has the row,
// nor will get it. A replica that answered TooOld may still get the row from another one, and vote Newest.
func (t *Tally) certainVerdict(voters layout.Set) Verdict {
	if !t.votedQuorum(voters, func(v Vote) bool { return v != Superseded }) {
		return RetryNewer
	}
	unstored, waiting := true, false
	for _, set := range t.sets {
		for _, id := range set.Nodes {
			v := t.vote(id)
			unstored = unstored && (v == TooOld || v == Refused || v == pending)
			waiting = waiting || v == pending
		}
	}
	switch {
	case t.anyVoted(voters, pending), waiting && unstored:
		return Waiting
	case unstored:
		return RetryNewer
	}
	return Exhausted
}

// reached reports whether set i has given the answers that it must.
func (t *Tally) reached(i int) bool { return t.sets[i].Writes(t.counts(i)) }

// counts returns whether a node's answer counts in set i.
func (t *Tally) counts(i int) func(rt.NodeID) bool {
	least := Stored
	if t.voted && i == t.readSet {
		least = Newest
	}
	return func(id rt.NodeID) bool {
		v := t.vote(id)
		return v >= least && v < pending
	}
}

// ErrTooOld, in an Error, says that a replica refused the stamp as too old and stored nothing.
var ErrTooOld = errors.New("refuses stamps this old; check the clocks of both nodes")

// Why a replica's answer did not count, in an Error.
var (
	errSuperseded = errors.New("stored it, but has a newer one")
	errNoVote     = errors.New("stored it, but cannot tell whether it is the newest")
)

// Missed explains an unacknowledged write, or a failed read, by the first set that lacks answers. describe
// returns a node's name for people. The outcome of a write is unknown unless every replica certainly stored
// nothing; earlier says that an earlier attempt left it unknown.
func (t *Tally) Missed(subject string, describe func(rt.NodeID) string, earlier bool) *Error {
	e := &Error{Op: "write", Subject: subject, Unknown: earlier}
	if t.read {
		e.Op = "read"
	}
	for i, set := range t.sets {
		for _, node := range set.Nodes {
			e.Unknown = e.Unknown || !t.read && t.vote(node) != Refused && t.vote(node) != TooOld
		}
		if e.Of > 0 || t.reached(i) {
			continue
		}
		e.Lack(set, t.counts(i))
		for _, node := range set.Nodes {
			if why := t.causeOf(i, node); why != nil {
				e.Causes = append(e.Causes, Cause{Node: describe(node), Err: why})
			}
		}
	}
	return e
}

// causeOf returns why node's answer does not count in set i, nil if it does.
func (t *Tally) causeOf(i int, node rt.NodeID) error {
	a, ok := t.answer(node)
	switch {
	case !ok:
		return ErrSilent
	case a.Vote == TooOld:
		return ErrTooOld
	case a.Vote < Stored && a.Err == nil:
		return ErrSilent
	case a.Vote < Stored:
		return a.Err
	case t.voted && i == t.readSet && a.Vote == Superseded:
		return errSuperseded
	case t.voted && i == t.readSet && a.Vote == Stored:
		return errNoVote
	}
	return nil
}

package replica

import (
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
)

// record is a stored row: the replicated value, and this replica's memory of its votes.
type record struct {
	Row []byte `cbor:"1,keyasint"`
	// Votes are the plain heads on which this replica voted Newest, and which something newer has replaced.
	Votes []Head `cbor:"2,keyasint,omitempty"`
	// Forgot is the newest stamp among the votes that were dropped from Votes. Up to it this replica cannot
	// tell how it voted.
	Forgot hlc.Stamp `cbor:"3,keyasint,omitempty"`
	// Lacks says that parts of the row were missing here when it was last merged.
	Lacks bool `cbor:"4,keyasint,omitempty"`
}

const (
	// votesMax bounds the votes remembered per row.
	votesMax = 32
	// voteAge is how long a vote is remembered: several times the longest deadline of a write.
	voteAge = 2 * time.Minute
)

// vote returns the vote on a head. It is Newest if the row was the newest when it was first merged here,
// from any sender; else Superseded. The same head gets the same vote for ever, or Stored once the vote is
// forgotten. Only Batch.VoteAgain asks for a new one.
func (t *Table[T]) vote(tx *Tx, rec *record, old *T, incoming T) quorum.Answer {
	if t.def.Head == nil {
		return quorum.Answer{Vote: quorum.Stored}
	}
	in := t.def.Head(incoming)
	if in == (Head{}) {
		return quorum.Answer{Vote: quorum.Stored}
	}
	if old == nil {
		return quorum.Answer{Vote: quorum.Newest}
	}
	head := t.def.Head(*old)
	switch order := in.Compare(head); {
	case order == 0:
		return quorum.Answer{Vote: quorum.Newest}
	case order > 0:
		if head != (Head{}) && head.root() != in.root() {
			rec.remember(head.root(), in.Stamp)
		}
		return quorum.Answer{Vote: quorum.Newest}
	case !in.Conditional() && in.root() == head.root(): // a quorum held it when the chain began
		return quorum.Answer{Vote: quorum.Newest}
	}
	if tx.voteAgain {
		return quorum.Answer{Vote: quorum.Superseded, Head: head.Exceed()}
	}
	for _, v := range rec.Votes {
		if v == in {
			return quorum.Answer{Vote: quorum.Newest}
		}
	}
	if in.Stamp <= rec.Forgot {
		return quorum.Answer{Vote: quorum.Stored}
	}
	return quorum.Answer{Vote: quorum.Superseded, Head: head.Exceed()}
}

// remember keeps a Newest vote for a plain head, which in is about to replace. It forgets votes so old that
// no write can ask for them.
func (r *record) remember(head Ballot, in hlc.Stamp) {
	r.Votes = append(r.Votes, Head{Stamp: head.Stamp, ID: head.ID})
	drop := 0
	for drop < len(r.Votes) && (len(r.Votes)-drop > votesMax || r.Votes[drop].Stamp.Add(voteAge) < in) {
		r.Forgot = max(r.Forgot, r.Votes[drop].Stamp)
		drop++
	}
	r.Votes = r.Votes[drop:]
}

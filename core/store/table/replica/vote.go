package replica

import (
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
)

// storedRow is the stored form of a row: the replicated value and this replica's vote history.
type storedRow struct {
	Row []byte `cbor:"1,keyasint"`
	// Votes lists the heads of plain writes on which this replica voted Newest and that have since been
	// replaced.
	Votes []Head `cbor:"2,keyasint,omitempty"`
	// ForgottenUpTo is the newest timestamp that was dropped from Votes. The replica's votes on heads up to
	// this timestamp are unknown.
	ForgottenUpTo hlc.Stamp `cbor:"3,keyasint,omitempty"`
	// Incomplete is set if dependents of the row were missing locally when the row was last merged or scrubbed.
	Incomplete bool `cbor:"4,keyasint,omitempty"`
	// PresentDependents is a hash of the sort keys of the dependents that an incomplete row had at that time. It is
	// empty for a complete row, and below feature level 4.
	PresentDependents []byte `cbor:"5,keyasint,omitempty"`
	// StoredInLayout is the newest layout version that the replica knew when it stored the row's head, unless IsMarked
	// is set. A record with neither has the standing Inherited.
	StoredInLayout uint64 `cbor:"6,keyasint,omitempty"`
	IsMarked       bool   `cbor:"7,keyasint,omitempty"`
}

const (
	// votesMax limits the number of votes remembered per row.
	votesMax = 32
	// voteRetention is how long a vote is remembered. It is several times WriteTimeout.
	voteRetention = 2 * time.Minute
)

// castVote returns this replica's vote on an incoming head: Newest if the head was the newest when it was
// first merged here, whatever its origin, and otherwise Superseded. A head always receives the same vote, or
// Stored once the vote has been forgotten. Only Batch.VoteAgain forces a new vote.
func (t *typedTable[T]) castVote(tx *Tx, rec *storedRow, old *T, incoming T) quorum.WriteAnswer {
	if t.def.Head == nil {
		return quorum.WriteAnswer{Vote: quorum.Stored}
	}
	in := t.def.Head(incoming)
	if in == (Head{}) {
		return quorum.WriteAnswer{Vote: quorum.Stored}
	}
	if old == nil {
		return quorum.WriteAnswer{Vote: quorum.Newest}
	}

	head := t.def.Head(*old)
	switch order := in.Compare(head); {
	case order == 0:
		// A duplicate, or a write that repair delivered ahead of its coordinator's message.
		return quorum.WriteAnswer{Vote: quorum.Newest}
	case order > 0:
		if head != (Head{}) && head.rootBallot() != in.rootBallot() {
			rec.rememberVote(head.rootBallot(), in.Stamp)
		}
		return quorum.WriteAnswer{Vote: quorum.Newest}
	case tx.wasNewest:
		if !slices.Contains(rec.Votes, in) { // or the write-back of a key that is often written would keep failing
			rec.rememberVote(in.rootBallot(), head.RootStamp())
		}
		return quorum.WriteAnswer{Vote: quorum.Newest, Head: head.RootStamp()}
	// a write quorum held this plain write when the chain started
	case !in.IsConditional() && in.rootBallot() == head.rootBallot():
		return quorum.WriteAnswer{Vote: quorum.Newest}
	}

	// The incoming write is older than the row. If it was the newest when it first arrived, it keeps that
	// vote: a reader may have returned it, and a retry with a higher timestamp would make it take effect
	// twice.
	if tx.voteAgain {
		return quorum.WriteAnswer{Vote: quorum.Superseded, Head: head.RootStamp()}
	}
	if slices.Contains(rec.Votes, in) {
		return quorum.WriteAnswer{Vote: quorum.Newest}
	}

	// Either vote could contradict a forgotten one, so abstain.
	if in.Stamp <= rec.ForgottenUpTo {
		return quorum.WriteAnswer{Vote: quorum.Stored}
	}
	return quorum.WriteAnswer{Vote: quorum.Superseded, Head: head.RootStamp()}
}

// VotedNewest reports, to the merge hook of a voted table, whether the incoming row has received the vote Newest. Such
// a write can be acknowledged even if a newer one has replaced it here.
func (tx *Tx) VotedNewest() bool { return tx.votedNewest }

// PreviewVotes reports for each item of a plain write with the given timestamp whether this replica would now vote
// Newest. The last row of each item must be its voted row. It stores nothing, and reports false if the replica is not
// in sync or cannot read the row.
func (s *Store) PreviewVotes(b Batch, stamp hlc.Stamp) []bool {
	newest := make([]bool, len(b.Items))
	err := s.kv.View(func(r kv.Reader) error {
		if inSync, err := migration.AdmitWrite(s.env, r, b.Plan); err != nil || !inSync {
			return err
		}
		reader := NewReader(r, b.PK)
		for i, rows := range b.Items {
			head, err := s.readLocalHead(reader, rows[len(rows)-1])
			newest[i] = err == nil && head.RootStamp() < stamp
		}
		return nil
	})
	if err != nil { // the merge will meet the error too, and report it
		clear(newest)
	}
	return newest
}

// readLocalHead returns the head of this replica's copy of a voted row, which is zero if it has none.
func (s *Store) readLocalHead(r *Reader, row Row) (Head, error) {
	stored := r.storedRecord(row.Table, row.Sort)
	if stored == nil {
		return Head{}, nil
	}
	schema, err := s.registry.Schema(row.Table)
	if err != nil {
		return Head{}, err
	}
	value, err := schema.Unseal(stored)
	if err != nil {
		return Head{}, err
	}
	return schema.Head(value)
}

// joinChecked joins two states of a row, and asserts that the table's Join orders them as castVote does. A replica
// could otherwise vote for a write and discard it.
func (t *typedTable[T]) joinChecked(tx *Tx, old, incoming T) (T, error) {
	if t.def.Head == nil {
		return t.def.Join(old, incoming), nil
	}
	newest := t.def.Head(old)
	if in := t.def.Head(incoming); in.Compare(newest) > 0 {
		newest = in
	}
	joined := t.def.Join(old, incoming)
	if !tx.Always(t.def.Head(joined).Compare(newest) == 0, "a merge keeps the newer of two writes") {
		return joined, rt.ErrAssertion
	}
	return joined, nil
}

// rememberVote records a Newest vote for a plain write that is being replaced by a write with timestamp in.
// It drops votes that exceed votesMax or are too old for any write to still depend on them.
func (r *storedRow) rememberVote(head Ballot, in hlc.Stamp) {
	r.Votes = append(r.Votes, Head{Stamp: head.Stamp, ID: head.ID})
	drop := 0
	for drop < len(r.Votes) && (len(r.Votes)-drop > votesMax || r.Votes[drop].Stamp.Add(voteRetention) < in) {
		r.ForgottenUpTo = max(r.ForgottenUpTo, r.Votes[drop].Stamp)
		drop++
	}
	r.Votes = r.Votes[drop:]
}

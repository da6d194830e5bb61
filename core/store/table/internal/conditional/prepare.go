package conditional

import (
	"context"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// runPrepare runs the Prepare phase for ballot b and returns the row's current state, once a write quorum has
// promised b and holds that state. It first recovers any proposal that may have been decided. used reports
// whether the recovery consumed b. probe is Write.Probe, or nil if no new proposal will follow.
func (c *client) runPrepare(ctx context.Context, view migration.View, b replica.Ballot,
	probe []replica.Row) (read Read, used bool, err error) {
	req := replica.PaxosRequest{Phase: replica.Prepare, Ballot: b}
	if probe != nil {
		req.Proposal = &replica.Proposal{Rows: probe}
	}
	round := c.sendToAll(view, req)
	read = c.Replicas.NewRead(view, c.row, c.subject, round)

	// The proposals of all replicas are considered, but only the rows of those that are in sync. Any other store may
	// be an old image, with rows that have been deleted and purged since.
	var promises []Reply
	err = c.awaitQuorum(ctx, view, round, func(reply Reply) {
		promises = append(promises, reply)
		if reply.Value.InSync {
			read.AddReply(reply)
		}
	})

	// The order matters. A recovery changes the state that the other two steps rely on, and the last step closes the
	// earlier ballots, after which replicas discard the rows of a lasting proposal.
	if err == nil {
		used, err = c.recoverProposal(ctx, view, b, read, promises)
	}
	if err == nil {
		err = c.storeLastingRows(ctx, view, read, promises)
	}
	if err == nil {
		err = c.replicateState(ctx, view, b, read)
	}
	if err != nil {
		read.Abandon()
		return nil, false, err
	}
	return read, used, nil
}

// recoverProposal proposes again, under ballot b, the highest pending proposal that may have been decided
// under a lower ballot, and joins it into read. used reports whether there was such a proposal.
func (c *client) recoverProposal(ctx context.Context, view migration.View, b replica.Ballot, read Read,
	promises []Reply) (used bool, err error) {
	state, err := c.stateOf(read)
	if err != nil {
		return false, err
	}

	// Only the read set can prove that a replica lacks a proposal. Other coordinators may already know that the old set
	// is retired, and send their proposals to the new one alone.
	witnesses := slices.DeleteFunc(slices.Clone(promises), func(r Reply) bool {
		return !slices.Contains(view.ReadSet().Nodes, r.Node)
	})

	var found *replica.Proposal
	for _, reply := range promises {
		p := reply.Value.Accepted
		if p == nil || state.HasResolved(p) {
			continue
		}
		if p.Fast && rulesOutFastProposal(witnesses, p) {
			continue
		}
		if rulesOutLastingProposal(state, witnesses, p) {
			continue
		}

		// A store that has not noticed its rollback yet may hold the proposal of a row that has been purged since.
		// Any proposal that must be completed is also on a replica that is in sync.
		if !reply.Value.InSync && p.Ballot.Stamp <= purgeMark(read) {
			continue
		}
		if found == nil || found.Ballot.Compare(p.Ballot) < 0 {
			found = p
		}
	}
	if found == nil {
		return false, nil
	}

	c.Env.Sometimes("a conditional write was finished by another node", true)
	if err := c.runAccept(ctx, view, replica.PaxosRequest{Ballot: b, Proposal: found, Recovery: true}); err != nil {
		return false, err
	}
	return true, c.joinDecided(read, found, b)
}

// rulesOutFastProposal reports whether the replies to a Prepare prove that a fast proposal was not decided. It
// needs all replicas, so one that is in sync and lacks it rules it out.
func rulesOutFastProposal(promises []Reply, p *replica.Proposal) bool {
	return slices.ContainsFunc(promises, func(r Reply) bool {
		return r.Value.InSync && (r.Value.Accepted == nil || r.Value.Accepted.Head != p.Head)
	})
}

// replicateState ensures that a write quorum holds the state in read before a successor is proposed or a condition is
// refused. Every proposal decided below ballot b is part of that state or superseded by it.
func (c *client) replicateState(ctx context.Context, view migration.View, b replica.Ballot, read Read) error {
	quorate, others, err := read.Holders()
	if err != nil {
		return err
	}
	if quorate {
		return nil
	}
	state, err := c.stateOf(read)
	if err != nil {
		return err
	}

	c.Env.Sometimes("a conditional write spread what it found", true)
	has := map[rt.NodeID]bool{}
	for _, node := range view.Targets() {
		has[node] = !slices.Contains(others, node)
	}
	p := &replica.Proposal{Head: state.Head, Rows: read.Batch()}
	if rows := c.absentRows(read); rows != nil {
		p.Rows, has = rows, nil // no replica has this row yet
	}
	if c.mayBeDerived() {
		has = nil // a replica that has only the original row cannot confirm this one without receiving it
	}

	// Learn closes its ballot, and b must stay open for the proposal that follows.
	below := replica.Ballot{Stamp: b.Stamp - 1, ID: b.ID}
	round := c.sendLearn(view, below, p, has)
	defer round.FinishInBackground(p.Size())
	return c.awaitQuorum(ctx, view, round, nil)
}

// mayBeDerived reports whether a replica's reply can show the row although the replica stores only the row from which
// it would be converted; see replica.GCHooks.ConvertedFrom.
func (c *client) mayBeDerived() bool {
	schema, err := c.Registry.Schema(c.row.Table)
	if err != nil {
		return false
	}
	return schema.ConvertedFrom(replica.NewReader(nil, c.row.PK).KeyOf(c.row.Table, c.row.Sort)) != nil
}

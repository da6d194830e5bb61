package conditional

import (
	"context"

	"granary/core/cluster/migration"
	"granary/core/store/table/replica"
)

// This file supports lasting proposals, which only clusters below feature level 3 made.
// Source: DESIGN.md, "Lasting proposals".

// rulesOutLastingProposal reports whether a recovery must leave out p, a lasting proposal that a plain write has
// overtaken. That write may have erased a decided competitor which was not lasting, and p must not succeed beside it.
//
// A replica that has accepted the competitor no longer has p. Conversely, a coordinator relies on p for its rows only
// if all replicas have accepted it. The test is therefore the same as for a fast proposal.
func rulesOutLastingProposal(state replica.PaxosState, promises []Reply, p *replica.Proposal) bool {
	return state.PlainWriteOvertook(p) && rulesOutFastProposal(promises, p)
}

// storeLastingRows writes the rows of a decided lasting proposal to a write quorum if a reply to Prepare shows the
// proposal as still pending, because the next ballot makes replicas discard it.
func (c *client) storeLastingRows(ctx context.Context, view migration.View, read Read, promises []Reply) error {
	state, err := c.stateOf(read)
	if err != nil {
		return err
	}

	var decided *replica.Proposal
	for _, reply := range promises {
		if p := reply.Value.Accepted; p != nil && state.ConfirmsLasting(p) {
			decided = p
		}
	}
	if decided == nil {
		return nil
	}

	round := c.sendLearn(view, decided.Ballot, decided, nil)
	defer round.FinishInBackground(decided.Size())
	return c.awaitQuorum(ctx, view, round, nil)
}

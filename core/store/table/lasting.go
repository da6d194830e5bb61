package table

import (
	"context"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/store/table/replica"
)

// WriteLasting is like WriteIf, but for a batch in which the unvoted rows remain valid after a plain write
// has replaced the voted row, such as the row of an object version. The voted row must record the position of
// its head; see replica.State.Lasted.
//
// durable is true if all replicas accepted the write in one round, so that the unvoted rows cannot be lost.
// They may not be in their tables yet: a reader that misses them lists the voted row, which completes the
// write, and then reads again. If durable is false, the caller must write the unvoted rows to a quorum before
// it acknowledges the request.
//
// Source: DESIGN.md, "Lasting proposals".
func (t *Tables) WriteLasting(ctx context.Context, c Conditional) (head replica.Head, durable bool, err error) {
	return t.writeIf(ctx, c, true)
}

// storeLasting writes the rows of a decided lasting proposal to a write quorum if a Prepare reply shows the
// proposal as still pending, because the next ballot makes replicas discard it. f is the joined state.
func (d *paxosClient) storeLasting(ctx context.Context, view migration.View, f *Fetched,
	replies []quorum.Reply[*fetchResponse]) error {
	now, err := f.paxosState(d.row)
	if err != nil {
		return err
	}
	var decided *replica.Proposal
	for _, reply := range replies {
		if p := reply.Value.Accepted; p != nil && now.Confirms(p) {
			decided = p
		}
	}
	if decided == nil {
		return nil
	}
	round := d.sendLearn(view, decided.Ballot, decided, nil)
	defer round.Detach(decided.Size())
	return d.awaitQuorum(ctx, view, round, func(quorum.Reply[*fetchResponse]) {})
}

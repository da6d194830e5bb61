package table

import (
	"context"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/store/table/replica"
)

// WriteLasting is WriteIf for a batch whose other rows stay valid after a plain write has replaced the voted
// row. The voted row must record the position of its head, see Def.Lasted.
//
// durable reports that all replicas accepted the write in one round, so that the other rows cannot be lost.
// They may not be in their tables yet: a reader that misses them lists the voted row, which finishes the
// write, and reads again. If durable is false, the caller must write them to a quorum before it acknowledges.
//
// Source: DESIGN.md, "Lasting proposals".
func (t *Tables) WriteLasting(ctx context.Context, c Conditional) (head replica.Head, durable bool, err error) {
	return t.writeIf(ctx, c, true)
}

// storeLasting brings the rows of a decided lasting proposal to a write quorum, if a reply to a Prepare still
// has it open. The next ballot makes replicas forget the proposal. f is the joined state.
func (d *decider) storeLasting(ctx context.Context, view migration.View, f *Fetched,
	replies []quorum.Reply[*fetchResponse]) error {
	now, err := f.state(d.row)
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
	round := d.learn(view, decided.Ballot, decided, nil)
	defer round.Detach(decided.Size())
	return d.gather(ctx, view, round, func(quorum.Reply[*fetchResponse]) {})
}

package table

import (
	"context"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/store/table/replica"
)

// WriteLasting is like WriteIf, but for a batch whose additional rows must survive even if a plain write
// replaces the conditionally written row, such as the row of an object version. The conditionally written row
// must record the position of its head; see replica.PaxosState.Lasted.
//
// durable is true if all replicas accepted the write in one round, so that the additional rows cannot be
// lost. They may not be in their tables yet: a reader that misses them lists the conditionally written row,
// which completes the write, and then reads again. If durable is false, the caller must write the additional
// rows to a quorum before it acknowledges the request.
//
// Source: DESIGN.md, "Lasting proposals".
func (t *Tables) WriteLasting(ctx context.Context, c ConditionalWrite) (head replica.Head, durable bool, err error) {
	return t.writeIf(ctx, c, true)
}

// storeLastingRows writes the rows of a decided WriteLasting proposal to a write quorum if a Prepare reply
// shows the proposal as still pending, because the next ballot makes replicas discard it. f is the row's
// state, merged across the replies.
func (d *paxosClient) storeLastingRows(ctx context.Context, view migration.View, f *FetchResult,
	replies []quorum.Reply[*fetchResponse]) error {
	now, err := f.paxosState(d.row)
	if err != nil {
		return err
	}
	var decided *replica.Proposal
	for _, reply := range replies {
		if p := reply.Value.Accepted; p != nil && now.ConfirmsLasting(p) {
			decided = p
		}
	}
	if decided == nil {
		return nil
	}
	round := d.sendLearn(view, decided.Ballot, decided, nil)
	defer round.FinishInBackground(decided.Size())
	return d.awaitQuorum(ctx, view, round, func(quorum.Reply[*fetchResponse]) {})
}

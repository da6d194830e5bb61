package table

import (
	"context"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// paxosState returns the version and the highest resolved Paxos ballot of a row in the read result.
func (f *FetchResult) paxosState(row replica.RowQuery) (replica.PaxosState, error) {
	schema, err := f.tables.Registry().Schema(row.Table)
	if err != nil {
		return replica.PaxosState{}, err
	}
	return schema.State(f.rows[rowKey{row.Table, string(row.Sort)}].Value)
}

// joinDecided joins the rows of a proposal that was decided at ballot b into the result.
func (f *FetchResult) joinDecided(row replica.RowQuery, p *replica.Proposal, b replica.Ballot) error {
	schema, err := f.tables.Registry().Schema(row.Table)
	if err != nil {
		return err
	}
	rows := append([]replica.Row(nil), p.Rows...)
	if len(rows) == 0 {
		return replica.ErrMalformedRow
	}
	last := &rows[len(rows)-1]
	if last.Value, err = schema.RaiseDecidedBallot(last.Value, b); err != nil {
		return err
	}
	return f.joinAll(rows)
}

// findDecidedProposal examines the pending proposals in the replies, ignoring the proposal with head abandoned.
// It returns a proposal if the replies prove that it was decided. sure is false if a proposal may have been
// decided but the replies do not prove it.
func (f *FetchResult) findDecidedProposal(row replica.RowQuery, abandoned replica.Head) (decided *replica.Proposal,
	sure bool, err error) {
	state, err := f.paxosState(row)
	if err != nil {
		return nil, false, err
	}
	set := f.view.ReadSet()
	sure = true
	for _, reply := range f.replies {
		p := reply.Value.Accepted
		// the lasting proposal's unvoted rows may not be in any table yet
		if p != nil && p.Head != abandoned && state.PlainWriteOvertook(p) {
			return nil, false, nil
		}
		if p == nil || p.Head == abandoned || state.HasResolved(p) {
			continue
		}

		// A replica that has not replied is in neither set: it proves nothing, but may have accepted the proposal. A
		// fast proposal needs all replicas, so one that lacks it rules it out.
		same, lack := map[rt.NodeID]bool{}, map[rt.NodeID]bool{}
		for _, other := range f.replies {
			q := other.Value.Accepted
			lack[other.Node] = q == nil || q.Head != p.Head
			same[other.Node] = !lack[other.Node] && q.Ballot == p.Ballot && q.Fast == p.Fast
		}
		all := layout.CountNodes(set.Nodes, func(n rt.NodeID) bool { return same[n] }) == len(set.Nodes)
		quorate := set.HasWriteQuorum(func(n rt.NodeID) bool { return same[n] })
		possible := set.HasWriteQuorum(func(n rt.NodeID) bool { return !lack[n] })
		if p.Fast {
			possible = layout.CountNodes(set.Nodes, func(n rt.NodeID) bool { return lack[n] }) == 0
		}
		switch {
		case len(f.view.Live) == 1 && (all || quorate && !p.Fast):
			return p, true, nil
		case !state.IsDirectSuccessor(p.Head), possible:
			sure = false
		}
	}
	return nil, sure, nil
}

// resolvePendingForRead ensures that a read reflects every decided conditional write. If the replies are inconclusive,
// it waits for more replies, and as a last resort runs Paxos on the row.
func (t *Tables) resolvePendingForRead(ctx context.Context, f *FetchResult, d *paxosClient) (*FetchResult, error) {
	row := d.row
	for {
		p, sure, err := f.findDecidedProposal(row, replica.Head{})
		switch {
		case err != nil:
			f.round.Close()
			return nil, err
		case p != nil:
			t.env.Sometimes("a read found what was decided", true)
			f.decided = true
			return f, f.joinDecided(row, p, p.Ballot)
		case sure:
			now, err := f.paxosState(row)
			f.decided = now.Head.IsConditional()
			return f, err
		}
		wait, cancel := t.env.WithTimeout(ctx, t.expectedDelay(f.view.ReadSet().Nodes, f.hasReplyFrom))
		more := f.AwaitReply(wait)
		cancel()
		if !more {
			break
		}
	}
	f.round.Close()
	t.env.Sometimes("a read had a conditional write finished", true)
	return d.resolvePending(ctx)
}

// hasReplyFrom reports whether the reply of a node has been joined.
func (f *FetchResult) hasReplyFrom(node rt.NodeID) bool {
	return slices.ContainsFunc(f.replies, func(r quorum.Reply[*fetchResponse]) bool { return r.Node == node })
}

// isConclusive reports whether the replies give the same guarantee as a monotonic read: no proposal is
// pending, and a write quorum holds the state.
func (f *FetchResult) isConclusive(row replica.RowQuery, abandoned replica.Head) bool {
	p, sure, err := f.findDecidedProposal(row, abandoned)
	if p != nil || !sure || err != nil {
		return false
	}
	tally, _, err := f.tallyHolders(true)
	return err == nil && tally.Verdict(false) == quorum.Acked
}

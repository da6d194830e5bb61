package table

import (
	"context"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// state returns what the joined row says about conditional writes.
func (f *Fetched) state(row replica.RowQuery) (replica.State, error) {
	schema, err := f.tables.Registry().Schema(row.Table)
	if err != nil {
		return replica.State{}, err
	}
	return schema.State(f.rows[rowKey{row.Table, string(row.Sort)}].Value)
}

// joinDecided joins a proposal that was decided at a ballot.
func (f *Fetched) joinDecided(row replica.RowQuery, p *replica.Proposal, b replica.Ballot) error {
	schema, err := f.tables.Registry().Schema(row.Table)
	if err != nil {
		return err
	}
	rows := append([]replica.Row(nil), p.Rows...)
	if len(rows) == 0 {
		return replica.ErrMalformedRow
	}
	last := &rows[len(rows)-1]
	if last.Value, err = schema.Decide(last.Value, b); err != nil {
		return err
	}
	return f.joinAll(rows)
}

// open judges the proposals that the replies show, but for one that is dead. decided is the one that was
// decided, if the replies prove it. sure is false if one may have been decided without a proof.
func (f *Fetched) open(row replica.RowQuery, dead replica.Head) (decided *replica.Proposal, sure bool, err error) {
	now, err := f.state(row)
	if err != nil {
		return nil, false, err
	}
	set := f.view.ReadSet()
	sure = true
	for _, reply := range f.replies {
		p := reply.Value.Accepted
		if p != nil && p.Head != dead && now.Overtook(p) { // its other rows may be in no table yet
			return nil, false, nil
		}
		if p == nil || p.Head == dead || now.Over(p) {
			continue
		}
		same, lack := map[rt.NodeID]bool{}, map[rt.NodeID]bool{}
		for _, other := range f.replies {
			q := other.Value.Accepted
			lack[other.Node] = q == nil || q.Head != p.Head
			same[other.Node] = !lack[other.Node] && q.Ballot == p.Ballot && q.Fast == p.Fast
		}
		all := layout.Count(set.Nodes, func(n rt.NodeID) bool { return same[n] }) == len(set.Nodes)
		quorate := set.Writes(func(n rt.NodeID) bool { return same[n] })
		possible := set.Writes(func(n rt.NodeID) bool { return !lack[n] })
		if p.Fast {
			possible = layout.Count(set.Nodes, func(n rt.NodeID) bool { return lack[n] }) == 0
		}
		switch {
		case len(f.view.Live) == 1 && (all || quorate && !p.Fast):
			return p, true, nil
		case !now.Admits(p.Head), possible:
			sure = false
		}
	}
	return nil, sure, nil
}

// resolve makes sure that a read returns what was decided. If the replies do not tell, it asks for another
// one, and at last has the row decided.
func (t *Tables) resolve(ctx context.Context, f *Fetched, d *decider) (*Fetched, error) {
	row := d.row
	for {
		p, sure, err := f.open(row, replica.Head{})
		switch {
		case err != nil:
			f.round.Close()
			return nil, err
		case p != nil:
			t.env.Sometimes("a read found what was decided", true)
			f.decided = true
			return f, f.joinDecided(row, p, p.Ballot)
		case sure:
			now, err := f.state(row)
			f.decided = now.Head.Conditional()
			return f, err
		}
		wait, cancel := t.env.WithTimeout(ctx, t.expectedDelay(f.view.ReadSet().Nodes, f.hasReplyOf))
		more := f.More(wait)
		cancel()
		if !more {
			break
		}
	}
	f.round.Close()
	t.env.Sometimes("a read had a conditional write finished", true)
	return d.settle(ctx)
}

// hasReplyOf reports whether the reply of a node has been joined.
func (f *Fetched) hasReplyOf(node rt.NodeID) bool {
	return slices.ContainsFunc(f.replies, func(r quorum.Reply[*fetchResponse]) bool { return r.Node == node })
}

// conclusive reports whether the replies are as good as those of a monotonic read: nothing is open, and a
// write quorum holds the state.
func (f *Fetched) conclusive(row replica.RowQuery, dead replica.Head) bool {
	p, sure, err := f.open(row, dead)
	if p != nil || !sure || err != nil {
		return false
	}
	tally, _, err := f.holders(true)
	return err == nil && tally.Verdict(false) == quorum.Acked
}

package table

import (
	"context"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// holdVote returns the request for this node's replica in modeHold, once the peers' votes have shown which one decides
// each item.
//
// The attempt's timestamp exceeds those that the replica had when the attempt began. That is a vote Newest, which the
// replica casts if it completes a quorum. Otherwise the replica first pulls the row that has superseded the item at a
// peer. It then votes Superseded too, which makes a retry safe, unless a reader has brought it the item meanwhile. To
// the votes, that pull is ordinary repair.
//
// Source: DESIGN.md, "Writes that take effect once".
func (g *admissionGate) holdVote(ctx context.Context, req *writeRequest) *writeRequest {
	own := *req // the calls to the peers share req
	own.WasNewest = make([]bool, len(req.Items))
	for {
		contested := map[rt.NodeID][][]byte{} // the local keys of undecided items, by a peer that has a newer row
		isWaiting := false
		for i, rows := range req.Items {
			isNewest, isLost, rival := g.weighVotes(i)
			own.WasNewest[i] = isNewest
			isWaiting = isWaiting || (!isNewest && !isLost)
			if !isNewest && !isLost && !rival.IsZero() {
				voted := rows[len(rows)-1]
				key := replica.NewReader(nil, req.PK).KeyOf(voted.Table, voted.Sort)
				contested[rival] = append(contested[rival], key)
			}
		}
		if isWaiting && g.awaitFurtherVote(ctx, len(contested) > 0) {
			continue
		}

		for _, reply := range g.seen {
			if keys := contested[reply.Node]; keys != nil {
				g.t.env.Sometimes("a coordinator pulled the row that had superseded its write", true)
				_ = g.t.Repairer.OfferRows(ctx, g.t.env.Self(), reply.Node, keys) // otherwise a silent peer must decide
			}
		}
		return &own
	}
}

// weighVotes reports whether the peers' votes on an item make a quorum together with this node's vote Newest, or rule
// one out. rival is a peer that has a newer row, or zero.
func (g *admissionGate) weighVotes(item int) (isNewest, isLost bool, rival rt.NodeID) {
	voteOf := func(id rt.NodeID) quorum.Vote {
		if id == g.t.env.Self() {
			return quorum.Newest
		}
		i := slices.IndexFunc(g.seen, func(reply quorum.Reply[*writeResponse]) bool { return reply.Node == id })
		if i < 0 {
			return quorum.Failed
		}
		return writeVoteOf(g.seen[i], item).Vote
	}
	for _, id := range g.voters.Nodes {
		if voteOf(id) == quorum.Superseded {
			rival = id
		}
	}
	isNewest = g.voters.HasWriteQuorum(func(id rt.NodeID) bool { return voteOf(id) == quorum.Newest })
	isLost = !g.voters.HasWriteQuorum(func(id rt.NodeID) bool { return voteOf(id) != quorum.Superseded })
	return isNewest, isLost, rival
}

// awaitFurtherVote reports whether another peer has replied. If a pull can decide instead, it waits only for the peers
// that are neither silent nor overdue.
func (g *admissionGate) awaitFurtherVote(ctx context.Context, canPull bool) bool {
	expected := g.pending
	if canPull {
		expected = slices.DeleteFunc(slices.Clone(expected), g.t.voters.isSilent)
	}
	if len(expected) == 0 {
		return false
	}

	var reply quorum.Reply[*writeResponse]
	var err error
	if canPull {
		reply, err = g.replies.GetFor(ctx, g.t.topology.HedgeDelay(expected))
	} else {
		reply, err = g.replies.Get(ctx)
	}
	if err == nil {
		g.noteSeen(reply)
	}
	return err == nil
}

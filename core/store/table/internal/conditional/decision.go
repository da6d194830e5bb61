package conditional

import (
	"context"
	"errors"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Decision is a write that is decided, but whose rows may exist only in the replicas' acceptors, where a plain write
// can erase them. It must not be acknowledged before one of its methods has stored it.
// Source: DESIGN.md, "Stored writes".
type Decision struct {
	client   *client
	proposal replica.Proposal
}

// Head returns the head of the new state.
func (d *Decision) Head() replica.Head { return d.proposal.Head }

// Store waits until a write quorum has merged the rows, even if into a newer state.
//
// Errors: *quorum.Error, which matches quorum.ErrUnknown.
func (d *Decision) Store(ctx context.Context) error {
	c := d.client
	c.countsReplaced = true
	err := c.retryPreempted(ctx, func() error { return c.storeProposal(ctx, &d.proposal) })
	if err == nil {
		return nil
	}

	// The write is decided. Only the text of err is kept, because callers take a refusal as proof of the opposite.
	return quorum.WrapPartialFailure(c.subject, errors.New(err.Error()))
}

// StoreVersion reports whether a write quorum has merged the rows before any newer state. If not, the caller must store
// the version itself.
func (d *Decision) StoreVersion(ctx context.Context) bool {
	return d.client.storeProposal(ctx, &d.proposal) == nil
}

// storeProposal sends the rows of a decided proposal to all replicas, and waits until a write quorum has merged them.
//
// Errors: errPreempted if too many replicas have a newer state or layout; *quorum.Error; rt.ErrAssertion.
func (c *client) storeProposal(ctx context.Context, p *replica.Proposal) error {
	view, err := c.currentView()
	if err != nil {
		return err
	}

	// Replicas that have accepted p get the rows too, because a plain write may have erased their copies. The mark of a
	// lasting proposal is left out, because a replica would confirm such a proposal even behind a newer state.
	round := c.sendLearn(view, p.Ballot, &replica.Proposal{Head: p.Head, Rows: p.Rows}, nil)
	defer round.FinishInBackground(p.Size())
	merged := map[rt.NodeID]bool{}
	isMerged := func(n rt.NodeID) bool { return merged[n] }
	err = c.awaitQuorum(ctx, view, round, func(reply Reply) { merged[reply.Node] = hasMerged(reply) })
	switch {
	case err != nil && c.layoutChanged(view):
		return errPreempted
	case err != nil:
		return err
	case !c.Env.Always(view.HasWriteQuorums(isMerged), "a write quorum stores an acknowledged conditional write"):
		return rt.ErrAssertion
	}
	return nil
}

// hasMerged reports whether a replica has merged the rows of a Learn message, as its newest state or into a newer one.
func hasMerged(reply Reply) bool {
	return reply.Err == nil && reply.Value.Code == "" && (reply.Value.OK || !reply.Value.Promised.IsClosedStamp())
}

// storeReadProposal ensures that a read does not reveal a write which a plain write could still erase. The state in
// read is that of the decided conditional write head. stored reports whether a write quorum now holds it. Otherwise
// no reply has its proposal, so a replica has merged it.
//
// Errors: as storeProposal.
func (c *client) storeReadProposal(ctx context.Context, read Read, head replica.Head) (stored bool, err error) {
	replies := read.Replies()
	i := slices.IndexFunc(replies, func(r Reply) bool {
		return r.Value.Accepted != nil && r.Value.Accepted.Head == head
	})
	if i < 0 {
		return false, nil
	}

	c.Env.Sometimes("a read stored a decided version", true)
	return true, c.storeProposal(ctx, replies[i].Value.Accepted)
}

// awaitHolders joins further replies into a read until they show that a write quorum holds its state, or the rest are
// overdue. They are already on their way, so this is faster than writing the state back.
func (c *client) awaitHolders(ctx context.Context, read Read) error {
	for {
		quorate, _, err := read.Holders()
		if err != nil {
			return err
		}
		if quorate || !read.AwaitExpectedReply(ctx) {
			return nil
		}
	}
}

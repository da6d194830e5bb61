package conditional

import (
	"context"
	"errors"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/store/table/replica"
)

// storeVersion sends the rows of a decided proposal to all replicas, and waits until a write quorum has merged them as
// its newest state. A plain write erases a proposal, but not the version that a replica has made of it.
//
// Errors: errPreempted if too many replicas have a newer state; *quorum.Error.
// Source: DESIGN.md, "Versions".
func (c *client) storeVersion(ctx context.Context, p *replica.Proposal) error {
	view, err := c.currentView()
	if err != nil {
		return err
	}

	// Replicas that have accepted p get the rows too, because a plain write may have erased their copies. The mark of a
	// lasting proposal is left out, because a replica would confirm such a proposal even behind a newer state.
	round := c.sendLearn(view, p.Ballot, &replica.Proposal{Head: p.Head, Rows: p.Rows}, nil)
	defer round.FinishInBackground(p.Size())
	err = c.awaitQuorum(ctx, view, round, nil)
	if err != nil && c.layoutChanged(view) {
		return errPreempted
	}
	return err
}

// storeDecision is like storeVersion, but also succeeds if replicas merge the rows into a newer state. It must be the
// client's last operation.
//
// Errors: *quorum.Error, which matches quorum.ErrUnknown.
// Source: DESIGN.md, "Durable writes".
func (c *client) storeDecision(ctx context.Context, p *replica.Proposal) error {
	c.countsReplaced = true
	err := c.retryPreempted(ctx, func() error { return c.storeVersion(ctx, p) })
	if err == nil {
		return nil
	}

	// The write is decided. Only the text of err is kept, because callers take a refusal as proof of the opposite.
	return quorum.WrapPartialFailure(c.subject, errors.New(err.Error()))
}

// storeReadVersion ensures that a read does not reveal a version which a plain write could still erase. The state in
// read is versioned, and is that of the decided conditional write head. stored reports whether a write quorum now holds
// it. Otherwise a replica has merged it, so that the caller can treat it like a plain write.
//
// Errors: as storeVersion.
func (c *client) storeReadVersion(ctx context.Context, read Read, head replica.Head) (stored bool, err error) {
	replies := read.Replies()
	i := slices.IndexFunc(replies, func(r Reply) bool {
		return r.Value.Accepted != nil && r.Value.Accepted.Head == head
	})
	if i < 0 {
		return false, nil
	}

	c.Env.Sometimes("a read stored a decided version", true)
	return true, c.storeVersion(ctx, replies[i].Value.Accepted)
}

// awaitHolders joins further replies into a read until they show that a write quorum holds its state, or the rest are
// overdue. They are already on their way, so this is faster than writing the state back.
func (c *client) awaitHolders(ctx context.Context, read Read) error {
	for {
		quorate, _, err := read.Holders()
		if err != nil || quorate || !c.awaitExpectedReply(ctx, read) {
			return err
		}
	}
}

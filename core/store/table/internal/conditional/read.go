package conditional

import (
	"context"

	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Reader makes the reads of one request reflect the decided writes of a row, whose rows may exist only in the replicas'
// acceptors. Another request may have seen such a write already. A Reader is used by one task.
type Reader struct {
	client    *client
	writeBack WriteBack
}

// WriteBack selects the conditional writes that the caller of a Reader writes back unless a write quorum holds them.
type WriteBack uint8

const (
	// WriteBackNone is for reads at the level read-after-write.
	WriteBackNone WriteBack = iota
	// WriteBackVersions is for monotonic reads. No later read can miss a decided state, but it could miss the version.
	WriteBackVersions
	// WriteBackAll is for the reads of a conditional write, which may find and acknowledge an earlier attempt.
	WriteBackAll
)

// NewReader returns a Reader for a row. subject describes the row in error messages. If row.Table is 0, there are no
// proposals to look for, and reads are returned as they are.
func (c *Coordinator) NewReader(row replica.RowQuery, subject string, writeBack WriteBack) Reader {
	return Reader{client: c.newClient(row, subject), writeBack: writeBack}
}

// Read returns the result of fetch, completed so that it includes every decided write and no undecided one. fetch must
// read a quorum, and ask for the replicas' pending proposals. It may be called several times. settled reports whether
// the state was established by consensus, and needs no write-back.
//
// Errors: from fetch; *quorum.Error; context errors.
// Cost: nothing beyond fetch, unless its replies show a proposal.
// Source: DESIGN.md, "Reads and recovery".
func (r Reader) Read(ctx context.Context, fetch func() (Read, error)) (read Read, settled bool, err error) {
	// A preempted read starts over without a ballot, because the competitor has usually resolved the row by then.
	err = r.client.retryPreempted(ctx, func() (err error) {
		if read, err = fetch(); err == nil && r.client.row.Table != 0 {
			read, settled, err = r.client.completeRead(ctx, read, r.writeBack)
		}
		return err
	})
	if err != nil {
		return nil, false, err
	}
	return read, settled, nil
}

// completeRead ensures that a read reflects every decided write. If the replies are inconclusive, it waits for more
// replies, and as a last resort runs Paxos on the row and returns a different Read.
func (c *client) completeRead(ctx context.Context, read Read, writeBack WriteBack) (_ Read, settled bool, _ error) {
	for more := true; more; more = read.AwaitExpectedReply(ctx) {
		p, sure, err := c.findDecidedProposal(read, replica.Head{})
		switch {
		case err != nil:
			read.Abandon()
			return nil, false, err
		case sure:
			settled, err := c.settleRead(ctx, read, p, writeBack)
			if err != nil {
				read.Abandon()
			}
			return read, settled, err
		}
	}

	read.Abandon()
	c.Env.Sometimes("a read had a conditional write finished", true)
	read, err := c.resolvePending(ctx)
	return read, true, err
}

// settleRead finishes a read whose replies are conclusive. decided is the proposal that they prove, or nil. For
// settled, see Reader.Read.
func (c *client) settleRead(ctx context.Context, read Read, decided *replica.Proposal,
	writeBack WriteBack) (settled bool, err error) {
	if decided != nil {
		c.Env.Sometimes("a read found what was decided", true)
		if err := c.joinDecided(read, decided, decided.Ballot); err != nil {
			return false, err
		}
	}
	state, err := c.stateOf(read)
	if err != nil {
		return false, err
	}

	if !state.Head.IsConditional() {
		return decided != nil, nil
	}

	// A replica merges a conditional write only once it is decided.
	stored, err := c.storeReadProposal(ctx, read, state.Head)
	if err != nil {
		return stored, err
	}
	if stored {
		return true, nil
	}
	if writeBack == WriteBackAll || (writeBack == WriteBackVersions && state.Versioned) {
		return false, c.awaitHolders(ctx, read)
	}
	return true, nil
}

// findDecidedProposal examines the pending proposals in the replies, ignoring the proposal with head abandoned.
// It returns a proposal if the replies prove that it was decided. sure is false if a proposal may have been
// decided but the replies do not prove it.
func (c *client) findDecidedProposal(read Read, abandoned replica.Head) (decided *replica.Proposal, sure bool,
	err error) {
	state, err := c.stateOf(read)
	if err != nil {
		return nil, false, err
	}

	view := read.View()
	sure = true
	for _, reply := range read.Replies() {
		p := reply.Value.Accepted
		if p == nil || p.Head == abandoned {
			continue
		}

		// The row has moved on, but the other rows of this lasting proposal may not be in any table yet.
		if state.PlainWriteOvertook(p) {
			return nil, false, nil
		}
		if state.HasResolved(p) {
			continue
		}

		// During a migration, a decision also needs the other live sets, which a read does not ask. A proposal that
		// does not follow the state shows that the replies may lack its base.
		proven, possible := weighProposal(view.ReadSet(), read.Replies(), p)
		if proven && len(view.Live) == 1 {
			return p, true, nil
		}
		if possible || !state.IsDirectSuccessor(p.Head) {
			sure = false
		}
	}
	return nil, sure, nil
}

// weighProposal reports whether the replies prove that enough replicas of set have accepted p to decide it, and whether
// that is at least possible.
func weighProposal(set layout.QuorumSet, replies []Reply, p *replica.Proposal) (proven, possible bool) {
	// A replica that has not replied is in neither map: it proves nothing, but may have accepted the proposal.
	// Acceptances under different ballots do not add up to a decision. A replica with a newer layout may have
	// accepted for a coordinator that also needs a quorum of the new set.
	same, lacks := map[rt.NodeID]bool{}, map[rt.NodeID]bool{}
	for _, reply := range replies {
		q := reply.Value.Accepted
		lacks[reply.Node] = q == nil || q.Head != p.Head
		same[reply.Node] = !lacks[reply.Node] && q.Ballot == p.Ballot && q.Fast == p.Fast &&
			!reply.Value.NewerLayout
	}

	decides := set.HasWriteQuorum
	if p.Fast {
		decides = func(in func(rt.NodeID) bool) bool { return layout.CountNodes(set.Nodes, in) == len(set.Nodes) }
	}
	return decides(func(n rt.NodeID) bool { return same[n] }), decides(func(n rt.NodeID) bool { return !lacks[n] })
}

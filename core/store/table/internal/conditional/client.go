package conditional

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// errPreempted means that a Paxos round failed because replicas have promised a higher ballot or hold a newer
// state. Another attempt may succeed.
var errPreempted = errors.New("preempted by a newer ballot")

// client sends the Paxos phases of one operation on one row: a write, a read or a recovery. It remembers what the
// replicas answered to earlier ballots of that operation.
type client struct {
	*Config
	row     replica.RowQuery
	subject string
	// countsUnsynced selects quorum.NewRecoveryTally. Such a client must propose nothing new, and its caller must not
	// use the row's state.
	countsUnsynced bool
	// countsReplaced makes a replica's answer to Learn count even if it has merged the rows into a newer state.
	countsReplaced bool
	// closesAtQuorum makes a recovery end with closeBallotAtQuorum.
	closesAtQuorum bool
	// useReserve is Write.UseReserve.
	useReserve bool

	maxStampSeen hlc.Stamp               // highest ballot timestamp in any reply
	causes       []quorum.ReplicaFailure // failures of the last unsuccessful round
}

func (c *client) currentView() (migration.View, error) {
	return c.Topology.View(layout.PrefixOf(c.row.PK))
}

// layoutChanged reports whether this node has learned a newer layout since view was taken.
func (c *client) layoutChanged(view migration.View) bool {
	now, err := c.currentView()
	return err == nil && now.Plan() != view.Plan()
}

// nextBallot returns a new ballot that is higher than every ballot seen so far.
func (c *client) nextBallot(ctx context.Context) (b replica.Ballot, err error) {
	b.Stamp, err = c.Clock.NowAfter(ctx, c.maxStampSeen)
	binary.LittleEndian.PutUint64(b.ID[:], c.Env.Rand("table/ballot").Uint64())
	return b, err
}

// observeStamps raises maxStampSeen to the ballots in a reply.
func (c *client) observeStamps(reply Reply) {
	if reply.Err != nil {
		return
	}
	c.maxStampSeen = max(c.maxStampSeen, reply.Value.Promised.Stamp)
	if p := reply.Value.Accepted; p != nil {
		c.maxStampSeen = max(c.maxStampSeen, p.Ballot.Stamp)
	}
}

// sendToAll sends a Paxos request to every replica in the view.
func (c *client) sendToAll(view migration.View, req replica.PaxosRequest) *Round {
	req.Row, req.StampFloor = c.row, c.maxStampSeen
	return quorum.StartRound(c.Quorum, c.Topology.Nearest(view.Targets()), 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*replica.FetchResponse, error) {
			return c.call(ctx, view, to, req)
		})
}

// call sends a Paxos request to one replica in the view.
//
// A replica reports whether it is in sync with the plan's anchor. For a node that is gaining the partition, that says
// nothing about this row: it has seen no earlier proposal, and may still have purged rows from a time when it held the
// partition. It is therefore asked about the newest layout, with which it is in sync only once it has copied the rows.
func (c *client) call(ctx context.Context, view migration.View, to rt.NodeID,
	req replica.PaxosRequest) (*replica.FetchResponse, error) {
	req.UseReserve = c.useReserve
	req.Plan = view.Plan()
	if !slices.Contains(view.ReadSet().Nodes, to) {
		req.Plan.Anchor, req.Plan.Emergency = req.Plan.Newest, false
	}
	return c.Replicas.Call(ctx, to, &req)
}

// awaitQuorum waits until a write quorum of every live replica set has performed the requested phase. It
// calls onSuccess, if not nil, for each replica that has.
//
// Errors: errPreempted; a *quorum.Error if the quorum is unavailable.
func (c *client) awaitQuorum(ctx context.Context, view migration.View, round *Round, onSuccess func(Reply)) error {
	tally := quorum.NewTally(view, true)
	if c.countsUnsynced {
		// A replica cannot sync before its sources have resolved their pending writes. If half of the replicas
		// have lost their stores, waiting for a write quorum that is in sync would therefore deadlock.
		tally = quorum.NewRecoveryTally(view)
	}

	// Once a higher ballot would succeed with the replicas that have answered, this stops waiting for overdue ones.
	for reply := range round.GatherBallot(ctx, c.ExpectedDelay, tally) {
		c.observeStamps(reply)
		answer := voteOf(reply)
		if c.countsReplaced && answer.Vote == quorum.TooOld && reply.Value.InSync && hasMerged(reply) {
			answer = quorum.WriteAnswer{Vote: quorum.Newest}
		}
		tally.Add(reply.Node, answer)
		if answer.Vote >= quorum.Stored && onSuccess != nil {
			onSuccess(reply)
		}
	}
	verdict := tally.Verdict(false)
	if verdict == quorum.Acked && quorum.BeforeDeadline(c.Env, ctx) {
		return nil
	}

	// If replicas rejected the layout, fetch theirs now, so that the next attempt uses it.
	c.causes = tally.Failures()
	quorum.RefreshLayout(ctx, c.Topology, c.causes, func() bool { return c.layoutChanged(view) })
	higherBallotSuffices := verdict == quorum.Waiting && tally.RetryWouldReachQuorum()
	retryable := verdict == quorum.RetryNewer || higherBallotSuffices
	if retryable || len(c.causes) == 0 {
		return errPreempted
	}
	return tally.QuorumError(c.subject, c.Topology.Describe, false)
}

// voteOf converts the reply to a Paxos request into a vote. A rejected ballot maps to TooOld, because a higher ballot
// may succeed. A replica that is not in sync may have forgotten earlier promises, so its consent is only Stored.
func voteOf(reply Reply) quorum.WriteAnswer {
	v := reply.Value
	switch {
	case errors.Is(reply.Err, rpc.ErrUnsent), errors.Is(reply.Err, replica.ErrFull),
		errors.Is(reply.Err, migration.ErrOldLayout):
		return quorum.WriteAnswer{Vote: quorum.Refused, Err: reply.Err}
	case reply.Err != nil: // the replica may have performed the phase
		return quorum.WriteAnswer{Vote: quorum.Failed, Err: reply.Err}
	case v.Code != "":
		return quorum.WriteAnswer{Vote: quorum.Refused, Err: &replica.Refusal{Code: v.Code, Msg: v.Msg}}
	case !v.OK:
		return quorum.WriteAnswer{Vote: quorum.TooOld, Head: v.Promised.Stamp}
	case v.InSync:
		return quorum.WriteAnswer{Vote: quorum.Newest}
	}
	return quorum.WriteAnswer{Vote: quorum.Stored}
}

// runAccept runs the Accept phase under a ballot that a write quorum has promised.
func (c *client) runAccept(ctx context.Context, view migration.View, req replica.PaxosRequest) error {
	req.Phase = replica.Accept
	round := c.sendToAll(view, req)
	defer round.FinishInBackground(req.Proposal.Size())
	return c.awaitQuorum(ctx, view, round, nil)
}

// sendLearn announces to all replicas that p was decided at ballot b. Replicas in has already hold the rows,
// and receive only the head.
func (c *client) sendLearn(view migration.View, b replica.Ballot, p *replica.Proposal, has map[rt.NodeID]bool) *Round {
	head := &replica.Proposal{Head: p.Head}
	return quorum.StartRound(c.Quorum, view.Targets(), 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*replica.FetchResponse, error) {
			req := replica.PaxosRequest{Phase: replica.Learn, Row: c.row, Ballot: b, Proposal: p}
			if has[to] {
				req.Proposal = head
			}
			return c.call(ctx, view, to, req)
		})
}

// closeBallot announces to all replicas that no proposal with a ballot up to b is pending any longer, and
// that read has the row's resulting state. It does not wait for the replies.
func (c *client) closeBallot(view migration.View, b replica.Ballot, read Read) *Round {
	state, _ := c.stateOf(read) // cannot fail: the row has been decoded before
	return c.sendLearn(view, b, &replica.Proposal{Head: state.Head, Rows: c.absentRows(read)}, nil)
}

// closeBallotAtQuorum is like closeBallot, but also ensures that no proposal up to b can be recovered any more. This
// requires a write quorum to close b before any of its members has promised a higher ballot.
//
// Errors: errPreempted if that is not certain.
func (c *client) closeBallotAtQuorum(ctx context.Context, view migration.View, b replica.Ballot, read Read) error {
	round := c.closeBallot(view, b, read)
	defer round.FinishInBackground(0)

	highest := b
	err := c.awaitQuorum(ctx, view, round, func(reply Reply) { highest = highest.Max(reply.Value.Promised) })
	if err != nil {
		return errPreempted
	}
	if highest != b { // the owner of the higher ballot may be recovering a proposal
		return errPreempted
	}
	return nil
}

// absentRows returns the row in which replicas store a ballot if the read found no row, or nil if the zero row will do.
// Only a quorum can tell that a row was purged, and not lost by one replica.
func (c *client) absentRows(read Read) []replica.Row {
	schema, err := c.Registry.Schema(c.row.Table)
	if err != nil || read.Row() != nil {
		return nil
	}

	row, err := schema.AbsentRow(purgeMark(read))
	if err != nil || row == nil {
		return nil
	}
	return []replica.Row{{Table: c.row.Table, Sort: c.row.Sort, Value: row}}
}

// stateOf returns the version and the highest resolved ballot of the row in a read.
func (c *client) stateOf(read Read) (replica.PaxosState, error) {
	schema, err := c.Registry.Schema(c.row.Table)
	if err != nil {
		return replica.PaxosState{}, err
	}
	return schema.State(read.Row())
}

// purgeMark returns the highest purge mark in the replies of a read.
func purgeMark(read Read) (mark hlc.Stamp) {
	for _, reply := range read.Replies() {
		mark = max(mark, reply.Value.Purged)
	}
	return mark
}

// joinDecided joins the rows of a proposal that was decided at ballot b into a read, as a replica would on learning it.
func (c *client) joinDecided(read Read, p *replica.Proposal, b replica.Ballot) error {
	schema, err := c.Registry.Schema(c.row.Table)
	if err != nil {
		return err
	}
	if len(p.Rows) == 0 {
		return replica.ErrMalformedRow
	}

	rows := append([]replica.Row(nil), p.Rows...) // calls that are still running may be sending p.Rows
	last := &rows[len(rows)-1]
	if last.Value, err = schema.RaiseDecidedBallot(last.Value, b); err != nil {
		return err
	}
	return read.AddRows(rows)
}

package table

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// errPreempted means that a Paxos round failed because replicas have promised a higher ballot or hold a newer
// state.
var errPreempted = errors.New("preempted by a newer ballot")

// paxosClient runs the Paxos phases for one row. It determines the row's decided state, completing any
// pending conditional write.
type paxosClient struct {
	*Tables
	row          replica.RowQuery
	subject      string
	maxStampSeen hlc.Stamp               // highest ballot timestamp in any reply
	causes       []quorum.ReplicaFailure // failures of the last unsuccessful round
	// promised holds the highest ballot that each replica is known to have promised. sawHigherPromise is set
	// if the last Prepare found a higher promise on some replica.
	promised         map[rt.NodeID]replica.Ballot
	sawHigherPromise bool
	// countsUnsynced selects quorum.NewRecoveryTally. Such a client must propose nothing new, and its caller must not
	// use the row's state.
	countsUnsynced bool
}

func (d *paxosClient) currentView() (migration.View, error) {
	return d.topology.View(layout.PrefixOf(d.row.PK))
}

// nextBallot returns a new ballot that is higher than every ballot seen so far.
func (d *paxosClient) nextBallot(ctx context.Context) (b replica.Ballot, err error) {
	b.Stamp, err = d.clock.NowAfter(ctx, d.maxStampSeen)
	r := d.env.Rand("table/ballot").Uint64()
	for i := range 8 {
		b.ID[i] = byte(r >> (8 * i))
	}
	return b, err
}

// observeStamps raises maxStampSeen to the ballots in a reply.
func (d *paxosClient) observeStamps(reply quorum.Reply[*fetchResponse]) {
	if reply.Err != nil {
		return
	}
	d.maxStampSeen = max(d.maxStampSeen, reply.Value.Promised.Stamp)
	if p := reply.Value.Accepted; p != nil {
		d.maxStampSeen = max(d.maxStampSeen, p.Ballot.Stamp)
	}
}

// sendToAll sends a Paxos request to every replica in the view.
func (d *paxosClient) sendToAll(view migration.View, req replica.PaxosRequest) *quorum.Round[*fetchResponse] {
	req.Row, req.Plan, req.StampFloor = d.row, view.Plan(), d.maxStampSeen
	return quorum.StartRound(d.quorum, d.topology.Nearest(view.Targets()), 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*fetchResponse, error) {
			return d.checkReplyStamps(methodPaxos.Call(ctx, d.endpoint, to, &req))
		})
}

// awaitQuorum waits until a write quorum of every live replica set has performed the requested phase. It
// calls f for each successful reply.
//
// Errors: errPreempted; a *quorum.Error if the quorum is unavailable.
func (d *paxosClient) awaitQuorum(ctx context.Context, view migration.View, round *quorum.Round[*fetchResponse],
	f func(quorum.Reply[*fetchResponse])) error {
	tally := quorum.NewTally(view, true)
	if d.countsUnsynced {
		// A replica cannot sync before its sources have resolved their pending writes. If half of the replicas
		// have lost their stores, waiting for a write quorum that is in sync would therefore deadlock.
		tally = quorum.NewRecoveryTally(view)
	}

	for reply := range round.GatherBallot(ctx, d.expectedDelay, tally) {
		d.observeStamps(reply)
		answer := paxosVoteOf(reply)
		if tally.Add(reply.Node, answer); answer.Vote >= quorum.Stored {
			f(reply)
		}
	}
	verdict := tally.Verdict(false)
	if verdict == quorum.Acked && quorum.BeforeDeadline(d.env, ctx) {
		return nil
	}
	d.causes = tally.Failures()
	quorum.RefreshLayout(ctx, d.topology, d.causes, func() bool { return d.layoutChanged(view) })
	if verdict == quorum.RetryNewer || verdict == quorum.Waiting && tally.RetryWouldReachQuorum() ||
		len(d.causes) == 0 {
		return errPreempted
	}
	return tally.QuorumError(d.subject, d.topology.Describe, false)
}

// runAccept runs the Accept phase under a ballot that a write quorum has promised, and returns the replicas
// that accepted.
func (d *paxosClient) runAccept(ctx context.Context, view migration.View, req replica.PaxosRequest) (map[rt.NodeID]bool,
	error) {
	req.Phase = replica.Accept
	accepted := map[rt.NodeID]bool{}
	round := d.sendToAll(view, req)
	err := d.awaitQuorum(ctx, view, round,
		func(reply quorum.Reply[*fetchResponse]) { accepted[reply.Node] = true })
	round.FinishInBackground(req.Proposal.Size())
	return accepted, err
}

// sendLearn announces to all replicas that p was decided at ballot b. Replicas in has already hold the rows,
// and receive only the head.
func (d *paxosClient) sendLearn(view migration.View, b replica.Ballot, p *replica.Proposal,
	has map[rt.NodeID]bool) *quorum.Round[*fetchResponse] {
	head := &replica.Proposal{Head: p.Head}
	return quorum.StartRound(d.quorum, view.Targets(), 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*fetchResponse, error) {
			req := &replica.PaxosRequest{Phase: replica.Learn, Row: d.row, Ballot: b, Proposal: p, Plan: view.Plan()}
			if has[to] {
				req.Proposal = head
			}
			return methodPaxos.Call(ctx, d.endpoint, to, req)
		})
}

// runPrepare runs the Prepare phase for ballot b and returns the row's current state, once a write quorum has
// promised b and holds that state. It first recovers any proposal that may have been decided. used reports
// whether the recovery consumed b.
func (d *paxosClient) runPrepare(ctx context.Context, view migration.View, b replica.Ballot) (f *FetchResult, used bool,
	err error) {
	var replies []quorum.Reply[*fetchResponse]
	f = d.newFetched(view, d.row.PK, d.row.Query.Name, d.subject)
	f.round = d.sendToAll(view, replica.PaxosRequest{Phase: replica.Prepare, Ballot: b})
	d.sawHigherPromise = false
	err = d.awaitQuorum(ctx, view, f.round, func(reply quorum.Reply[*fetchResponse]) {
		d.sawHigherPromise = d.sawHigherPromise || reply.Value.Promised.Compare(d.promised[reply.Node]) > 0
		if replies = append(replies, reply); reply.Value.InSync {
			_ = f.addReply(reply)
		}
	})
	if err == nil {
		used, err = d.recoverProposal(ctx, view, b, f, replies)
	}
	if err == nil {
		err = d.storeLastingRows(ctx, view, f, replies)
	}
	if err == nil {
		err = d.replicateState(ctx, view, b, f)
	}
	if err != nil {
		f.round.Close()
		return nil, false, err
	}
	return f, used, nil
}

// replicateState ensures that a write quorum holds the state in f before a successor is proposed. Every
// proposal decided below ballot b is part of that state or superseded by it.
func (d *paxosClient) replicateState(ctx context.Context, view migration.View, b replica.Ballot, f *FetchResult) error {
	tally, rest, err := f.tallyHolders(true)
	if err != nil || tally.Verdict(false) == quorum.Acked {
		return err
	}
	now, err := f.paxosState(d.row)
	if err != nil {
		return err
	}
	f = f.prunedCopy()
	d.env.Sometimes("a conditional write spread what it found", true)
	has := map[rt.NodeID]bool{}
	for _, node := range view.Targets() {
		has[node] = !slices.Contains(rest, node)
	}
	p := &replica.Proposal{Head: now.Head, Rows: f.buildRepairBatch(f.sortedRows())}
	if rows := d.absentRows(f); rows != nil {
		p.Rows, has = rows, nil
	}
	below := replica.Ballot{Stamp: b.Stamp - 1, ID: b.ID}
	round := d.sendLearn(view, below, p, has)
	defer round.FinishInBackground(p.Size())
	return d.awaitQuorum(ctx, view, round, func(quorum.Reply[*fetchResponse]) {})
}

// recoverProposal proposes again, under ballot b, the highest pending proposal that may have been decided
// under a lower ballot. used reports whether there was such a proposal.
func (d *paxosClient) recoverProposal(ctx context.Context, view migration.View, b replica.Ballot, f *FetchResult,
	replies []quorum.Reply[*fetchResponse]) (used bool, err error) {
	now, err := f.paxosState(d.row)
	if err != nil {
		return false, err
	}

	// A fast proposal needs all replicas, so one that lacks it rules it out. That holds only for the read set: a
	// node that is gaining the partition in a migration was never asked, although its store is in sync.
	witnesses := view.ReadSet().Nodes
	var found *replica.Proposal
	for _, reply := range replies {
		p := reply.Value.Accepted
		lacks := func(o quorum.Reply[*fetchResponse]) bool {
			return o.Value.InSync && slices.Contains(witnesses, o.Node) &&
				(o.Value.Accepted == nil || o.Value.Accepted.Head != p.Head)
		}
		if p == nil || now.HasResolved(p) || p.Fast && slices.ContainsFunc(replies, lacks) {
			continue
		}

		// A store that has not noticed its rollback yet may hold the proposal of a row that has been purged since.
		// Any proposal that must be completed is also on a replica that is in sync.
		if !reply.Value.InSync && p.Ballot.Stamp <= f.purged {
			continue
		}
		if found == nil || found.Ballot.Compare(p.Ballot) < 0 {
			found = p
		}
	}
	if found == nil {
		return false, nil
	}
	d.env.Sometimes("a conditional write was finished by another node", true)
	if _, err := d.runAccept(ctx, view, replica.PaxosRequest{Ballot: b, Proposal: found, Recovery: true}); err != nil {
		return false, err
	}
	return true, f.joinDecided(d.row, found, b)
}

// resolvePending runs one Paxos round that completes or rules out any pending conditional write of the row, and returns
// the resulting state.
//
// Errors: errPreempted if the caller should try again; *quorum.Error; context errors.
func (d *paxosClient) resolvePending(ctx context.Context) (*FetchResult, error) {
	view, err := d.currentView()
	if err != nil {
		return nil, err
	}
	b, err := d.nextBallot(ctx)
	if err != nil {
		return nil, err
	}
	f, _, err := d.runPrepare(ctx, view, b)
	if err == nil {
		f.decided = true
		d.closeBallot(view, b, f).FinishInBackground(0)
	} else if d.layoutChanged(view) {
		err = errPreempted
	}
	return f, err
}

// recoveryBackoff is the mean delay before a preempted read or recovery tries again. It grows well beyond
// conflictBackoff: any number of readers can find the same pending write, and their ballots preempt each other
// until one of them is left alone for two round trips.
var recoveryBackoff = rt.Backoff{Min: 20 * time.Millisecond, Max: 2 * time.Second}

// retryPreempted repeats attempt, with exponential backoff, for as long as a competing ballot preempts it.
func (d *paxosClient) retryPreempted(ctx context.Context,
	attempt func(context.Context) (*FetchResult, error)) (*FetchResult, error) {
	for delay := recoveryBackoff.Min; ; delay = recoveryBackoff.Next(delay) {
		began := d.env.Now()
		f, err := attempt(ctx)
		if !errors.Is(err, errPreempted) {
			return f, err
		}
		delay = min(max(delay, d.env.Now()-began), recoveryBackoff.Max) // the competitor needs about as long
		if err := d.env.Sleep(ctx, rt.Jitter(d.env.Rand("table/conditional"), delay)); err != nil {
			return nil, coordinatorError("read", d.subject, err, false)
		}
	}
}

// layoutChanged reports whether this node has learned a newer layout since view was taken.
func (d *paxosClient) layoutChanged(view migration.View) bool {
	now, err := d.currentView()
	return err == nil && now.Plan() != view.Plan()
}

// closeBallot announces to all replicas that no proposal with a ballot up to b is pending any longer, and
// that f is the row's resulting state. It does not wait for the replies.
func (d *paxosClient) closeBallot(view migration.View, b replica.Ballot, f *FetchResult) *quorum.Round[*fetchResponse] {
	now, _ := f.paxosState(d.row) // cannot fail: the row has been decoded before
	return d.sendLearn(view, b, &replica.Proposal{Head: now.Head, Rows: d.absentRows(f)}, nil)
}

// absentRows returns the row in which replicas store a ballot if f has no row, or nil if the zero row will do. Only a
// quorum can tell that a row was purged, and not lost by one replica. Version 0.1 would miscount the new row.
func (d *paxosClient) absentRows(f *FetchResult) []replica.Row {
	schema, err := d.Registry().Schema(d.row.Table)
	if err != nil || len(f.rows) > 0 || !d.pastInitialLevel() {
		return nil
	}
	row, err := schema.AbsentRow(f.purged)
	if err != nil || row == nil {
		return nil
	}
	return []replica.Row{{Table: d.row.Table, Sort: d.row.Sort, Value: row}}
}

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

// errPassed means that replicas have promised a higher ballot, or know something newer.
var errPassed = errors.New("a newer attempt was faster")

// decider finds out which state of a row is decided, and has it decided if that is open.
type decider struct {
	*Tables
	row     replica.RowQuery
	subject string
	heard   hlc.Stamp        // the newest stamp of an answer
	causes  []quorum.Failure // of the last round that failed
	// promised has the highest ballot that each replica is known to have promised. raised says that the last
	// Prepare found a higher one somewhere.
	promised map[rt.NodeID]replica.Ballot
	raised   bool
}

func (d *decider) view() (migration.View, error) { return d.topology.View(layout.PrefixOf(d.row.PK)) }

// ballot returns a ballot above all that were heard of.
func (d *decider) ballot(ctx context.Context) (b replica.Ballot, err error) {
	b.Stamp, err = d.clock.After(ctx, d.heard)
	r := d.env.Rand("table/ballot").Uint64()
	for i := range 8 {
		b.ID[i] = byte(r >> (8 * i))
	}
	return b, err
}

// hear notes the stamps of an answer.
func (d *decider) hear(reply quorum.Reply[*fetchResponse]) {
	if reply.Err != nil {
		return
	}
	d.heard = max(d.heard, reply.Value.Promised.Stamp)
	if p := reply.Value.Accepted; p != nil {
		d.heard = max(d.heard, p.Ballot.Stamp)
	}
}

// start sends a message to all replicas of a view.
func (d *decider) start(view migration.View, req replica.Ask) *quorum.Round[*fetchResponse] {
	req.Row, req.Plan, req.Over = d.row, view.Plan(), d.heard
	return quorum.Start(d.quorum, d.topology.Nearest(view.Targets()), 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*fetchResponse, error) {
			return d.checked(methodDecide.Call(ctx, d.endpoint, to, &req))
		})
}

// gather waits until a write quorum of every live set has done what it was asked. It calls f for each node
// that has.
//
// Errors: errPassed; the reason of the quorum that is missed.
func (d *decider) gather(ctx context.Context, view migration.View, round *quorum.Round[*fetchResponse],
	f func(quorum.Reply[*fetchResponse])) error {
	tally := quorum.NewTally(view, true)
	for reply := range round.GatherBallot(ctx, d.expectedDelay, tally) {
		d.hear(reply)
		answer := answerOfDecide(reply)
		if tally.Add(reply.Node, answer); answer.Vote >= quorum.Stored {
			f(reply)
		}
	}
	verdict := tally.Verdict(false)
	if verdict == quorum.Acked && quorum.InTime(d.env, ctx) {
		return nil
	}
	d.causes = tally.Failures()
	quorum.Learn(ctx, d.topology, d.causes, func() bool { return d.replanned(view) })
	if verdict == quorum.RetryNewer || verdict == quorum.Waiting && tally.Contested() || len(d.causes) == 0 {
		return errPassed
	}
	return tally.Missed(d.subject, d.topology.Describe, false)
}

// accept proposes under a ballot that a write quorum has promised, and returns who accepted.
func (d *decider) accept(ctx context.Context, view migration.View, req replica.Ask) (map[rt.NodeID]bool,
	error) {
	req.Phase = replica.Accept
	accepted := map[rt.NodeID]bool{}
	round := d.start(view, req)
	err := d.gather(ctx, view, round,
		func(reply quorum.Reply[*fetchResponse]) { accepted[reply.Node] = true })
	round.Detach(req.Proposal.Size())
	return accepted, err
}

// learn tells all replicas what was decided at a ballot. Those that have the rows get only the head.
func (d *decider) learn(view migration.View, b replica.Ballot, p *replica.Proposal,
	has map[rt.NodeID]bool) *quorum.Round[*fetchResponse] {
	head := &replica.Proposal{Head: p.Head}
	return quorum.Start(d.quorum, view.Targets(), 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*fetchResponse, error) {
			req := &replica.Ask{Phase: replica.Learn, Row: d.row, Ballot: b, Proposal: p, Plan: view.Plan()}
			if has[to] {
				req.Proposal = head
			}
			return methodDecide.Call(ctx, d.endpoint, to, req)
		})
}

// current returns the state of the row, after a write quorum has promised ballot b and holds that state. It
// first finishes what may have been decided. used says that b was needed for that.
func (d *decider) current(ctx context.Context, view migration.View, b replica.Ballot) (f *Fetched, used bool,
	err error) {
	var replies []quorum.Reply[*fetchResponse]
	f = d.newFetched(view, d.row.PK, d.row.Query.Name, d.subject)
	f.round = d.start(view, replica.Ask{Phase: replica.Prepare, Ballot: b})
	d.raised = false
	err = d.gather(ctx, view, f.round, func(reply quorum.Reply[*fetchResponse]) {
		d.raised = d.raised || reply.Value.Promised.Compare(d.promised[reply.Node]) > 0
		if replies = append(replies, reply); reply.Value.InSync {
			_ = f.add(reply)
		}
	})
	if err == nil {
		used, err = d.finish(ctx, view, b, f, replies)
	}
	if err == nil {
		err = d.storeLasting(ctx, view, f, replies)
	}
	if err == nil {
		err = d.hold(ctx, view, b, f)
	}
	if err != nil {
		f.round.Close()
		return nil, false, err
	}
	return f, used, nil
}

// hold makes sure that the state is at a write quorum before anything is built upon it. Whatever was decided
// below ballot b is in that state, or older.
func (d *decider) hold(ctx context.Context, view migration.View, b replica.Ballot, f *Fetched) error {
	tally, rest, err := f.holders(true)
	if err != nil || tally.Verdict(false) == quorum.Acked {
		return err
	}
	now, err := f.state(d.row)
	if err != nil {
		return err
	}
	f = f.pruned()
	d.env.Sometimes("a conditional write spread what it found", true)
	has := map[rt.NodeID]bool{}
	for _, node := range view.Targets() {
		has[node] = !slices.Contains(rest, node)
	}
	p := &replica.Proposal{Head: now.Head, Rows: f.batch(f.ordered())}
	below := replica.Ballot{Stamp: b.Stamp - 1, ID: b.ID}
	round := d.learn(view, below, p, has)
	defer round.Detach(p.Size())
	return d.gather(ctx, view, round, func(quorum.Reply[*fetchResponse]) {})
}

// finish has accepted under ballot b what may have been decided under a lower one.
func (d *decider) finish(ctx context.Context, view migration.View, b replica.Ballot, f *Fetched,
	replies []quorum.Reply[*fetchResponse]) (used bool, err error) {
	now, err := f.state(d.row)
	if err != nil {
		return false, err
	}
	var found *replica.Proposal
	for _, reply := range replies {
		p := reply.Value.Accepted
		lacks := func(o quorum.Reply[*fetchResponse]) bool {
			return o.Value.InSync && (o.Value.Accepted == nil || o.Value.Accepted.Head != p.Head)
		}
		if p == nil || now.Over(p) || p.Fast && slices.ContainsFunc(replies, lacks) {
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
	if _, err := d.accept(ctx, view, replica.Ask{Ballot: b, Proposal: found, Finish: true}); err != nil {
		return false, err
	}
	return true, f.joinDecided(d.row, found, b)
}

// settle runs one Paxos round that completes or rules out any pending conditional write of the row, and returns
// the resulting state.
//
// Errors: errPassed if the caller should try again; *quorum.Error; context errors.
func (d *decider) settle(ctx context.Context) (*Fetched, error) {
	view, err := d.view()
	if err != nil {
		return nil, err
	}
	b, err := d.ballot(ctx)
	if err != nil {
		return nil, err
	}
	f, _, err := d.current(ctx, view, b)
	if err == nil {
		f.decided = true
		d.close(view, b, f).Detach(0)
	} else if d.replanned(view) {
		err = errPassed
	}
	return f, err
}

// recoveryBackoff is the mean delay before a preempted read or recovery tries again. It grows well beyond
// conflictBackoff: any number of readers can find the same pending write, and their ballots preempt each other
// until one of them is left alone for two round trips.
var recoveryBackoff = rt.Backoff{Min: 20 * time.Millisecond, Max: 2 * time.Second}

// retryPreempted repeats attempt, with exponential backoff, for as long as a competing ballot preempts it.
func (d *decider) retryPreempted(ctx context.Context,
	attempt func(context.Context) (*Fetched, error)) (*Fetched, error) {
	for delay := recoveryBackoff.Min; ; delay = recoveryBackoff.Next(delay) {
		began := d.env.Now()
		f, err := attempt(ctx)
		if !errors.Is(err, errPassed) {
			return f, err
		}
		delay = min(max(delay, d.env.Now()-began), recoveryBackoff.Max) // the competitor needs about as long
		if err := d.env.Sleep(ctx, rt.Jitter(d.env.Rand("table/conditional"), delay)); err != nil {
			return nil, ownError("read", d.subject, err, false)
		}
	}
}

// replanned reports whether this node has learned a newer layout since view.
func (d *decider) replanned(view migration.View) bool {
	now, err := d.view()
	return err == nil && now.Plan() != view.Plan()
}

// close tells all replicas that nothing is open any more up to ballot b, at which f is the state.
func (d *decider) close(view migration.View, b replica.Ballot, f *Fetched) *quorum.Round[*fetchResponse] {
	now, _ := f.state(d.row) // which was decoded before
	return d.learn(view, b, &replica.Proposal{Head: now.Head}, nil)
}

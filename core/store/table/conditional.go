package table

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Conditional is a write of one row that happens only if the present state of the row allows it.
type Conditional struct {
	Subject string // names the write in errors
	// Row is the row. Its Query returns the row with what belongs to it.
	Row replica.RowQuery
	// ID identifies the new state. Began is as in Batch.
	ID    [16]byte
	Began hlc.Stamp
	// Judge returns an error if the state that was read does not allow the write. WriteIf returns that error.
	Judge func(*Fetched) error
	// Make makes the row batch of the new state, the voted row last.
	Make func(replica.Head) ([]replica.Row, error)
}

// ErrConflict means that other conditional writes of the row were faster until the deadline. Certainly
// nothing happened.
var ErrConflict = errors.New("other conditional writes were faster")

// ErrOverwritten is the cause of an unknown outcome if later writes of the row hide whether a conditional
// write happened. The row has certainly left the state that Judge accepted.
var ErrOverwritten = errors.New("later writes have replaced the row")

// conflictBackoff is the mean delay before a conditional write that lost to a concurrent one is retried.
var conflictBackoff = rt.Backoff{Min: 20 * time.Millisecond, Max: 500 * time.Millisecond}

// WriteIf writes a row if Judge accepts its present state, and returns the head of the new state.
//
// Conditional writes of a row are linearizable, with each other and with plain writes. If Judge refuses, that
// was right at a time between call and return, and nothing was written. Judge and Make do not run after
// WriteIf has returned, although a cancelled write continues with the proposal that it has made.
//
// Errors: that of Judge; *Refusal; ErrConflict; *quorum.Error, with quorum.ErrUnknown if the write may have
// happened, or may yet.
// Cost: one round trip to the farthest replica if no other write is in the way; two to a write quorum if a
// replica is silent; one if Judge refuses.
// Source: DESIGN.md, "Conditional writes".
func (t *Tables) WriteIf(ctx context.Context, c Conditional) (replica.Head, error) {
	head, _, err := t.writeIf(ctx, c, false)
	return head, err
}

// writeIf implements WriteIf and WriteLasting.
func (t *Tables) writeIf(ctx context.Context, c Conditional, lasting bool) (_ replica.Head, unanimous bool, _ error) {
	type result struct {
		head      replica.Head
		unanimous bool
		err       error
	}
	c, revoke := c.revocable(t.env)
	defer revoke()
	r, sent, err := outlive(ctx, t, func(ctx context.Context) (r result) {
		d := decider{Tables: t, row: c.Row, subject: c.Subject}
		write := &contest{decider: d, Conditional: c, lasting: lasting}
		r.head, r.err = write.run(ctx)
		r.unanimous = write.unanimous
		return r
	})
	if err != nil {
		return r.head, false, ownError("write", c.Subject, err, sent)
	}
	return r.head, r.unanimous, r.err
}

// contest is a conditional write under way.
type contest struct {
	decider
	Conditional
	// mine was proposed, and may have been decided; nil: nothing may.
	mine *replica.Proposal
	// slow says that mine was also proposed after a promise.
	slow bool
	// refused is a replica's refusal of mine.
	refused error
	// lasting is as in replica.Proposal. unanimous says that all replicas accepted mine in one round.
	lasting, unanimous bool
}

// errUndecided means that the write goes on.
var errUndecided = errors.New("not decided yet")

func (c *contest) run(ctx context.Context) (replica.Head, error) {
	now, err := c.nearest(ctx)
	if err != nil {
		return replica.Head{}, err
	}
	if now != nil {
		head, err := c.fast(ctx, now)
		now.Close()
		if err != errUndecided {
			return head, err
		}
	}
	for rest := conflictBackoff.Min; quorum.InTime(c.env, ctx); {
		began := c.env.Now()
		head, err := c.attempt(ctx)
		switch err {
		case errUndecided:
			continue
		case errPassed:
		default:
			return head, err
		}
		rest = max(rest, c.env.Now()-began) // others need as long
		if err := c.env.Sleep(ctx, rt.Jitter(c.env.Rand("table/conditional"), rest)); err != nil {
			break
		}
		rest = conflictBackoff.Next(rest)
	}
	return replica.Head{}, c.timedOut()
}

// timedOut is the error after the deadline.
func (c *contest) timedOut() error {
	if c.mine == nil && len(c.causes) == 0 {
		return fmt.Errorf("write %s: %w", c.subject, ErrConflict)
	}
	return c.unknown()
}

// unknown is the error of a write that may have happened.
func (c *contest) unknown() error {
	e := &quorum.Error{Op: "write", Subject: c.subject, Unknown: c.mine != nil}
	for _, f := range c.causes {
		e.Causes = append(e.Causes, quorum.Cause{Node: c.topology.Describe(f.Node), Err: f.Err})
	}
	return e
}

// nearest reads the row of the nearest replica, which is mostly here. If that does not allow the write, a
// monotonic read makes sure. It returns nil if both failed.
func (c *contest) nearest(ctx context.Context) (*Fetched, error) {
	f, err := c.FetchRow(WithConsistency(ctx, Eventual), c.row, c.subject)
	if err != nil {
		return nil, nil
	}
	if c.Judge(f) == nil {
		return f, nil
	}
	f.Close()
	if f, err = c.FetchRow(WithConsistency(ctx, Monotonic), c.row, c.subject); err != nil {
		return nil, nil
	}
	if err := c.Judge(f); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// propose makes the proposal that follows a state.
func (c *contest) propose(b replica.Ballot, f *Fetched) error {
	now, err := f.state(c.row)
	if err != nil {
		return err
	}
	head := now.Next(f.purged, b.Stamp, c.ID)
	rows, err := c.Make(head)
	c.mine, c.slow = &replica.Proposal{Ballot: b, Head: head, Rows: rows, Lasting: c.lasting}, false
	return err
}

// fast proposes without asking before, which decides if all replicas accept. It tries twice: behind the state
// that it was given, and behind the newer one that the answers show. In a table without votes no head tells a
// replica that the coordinator has missed a plain write. So there it proposes nothing.
func (c *contest) fast(ctx context.Context, now *Fetched) (replica.Head, error) {
	if s, err := c.Registry().Schema(c.row.Table); err != nil || !s.Voted() {
		return replica.Head{}, errUndecided
	}
	for range 2 {
		view, err := c.view()
		if err != nil || len(view.Live) != 1 {
			return replica.Head{}, errUndecided
		}
		b, err := c.ballot(ctx)
		if err == nil {
			err = c.propose(b, now)
		}
		if err != nil {
			return replica.Head{}, err
		}
		seen, err := c.offer(ctx, view, b)
		if err == nil {
			c.unanimous = !c.slow
			return c.mine.Head, nil
		}
		if seen == nil {
			return replica.Head{}, errUndecided
		}
		dead := c.mine.Head
		if c.mine = nil; c.refused != nil {
			return replica.Head{}, c.refused
		}
		if !seen.conclusive(c.row, dead) || c.Judge(seen) != nil {
			return replica.Head{}, errUndecided
		}
		now = seen
	}
	return replica.Head{}, errUndecided
}

// offer sends a fast proposal. If a replica is silent or refuses, but a write quorum has accepted, a second
// round decides. If too few can ever accept, it returns what the replicas have instead.
func (c *contest) offer(ctx context.Context, view migration.View, b replica.Ballot) (seen *Fetched, err error) {
	set := view.Live[0]
	round := c.start(view, replica.Ask{Phase: replica.FastAccept, Ballot: b, Proposal: c.mine,
		Began: c.Began})
	defer round.Detach(c.mine.Size())
	seen = c.newFetched(view, c.row.PK, c.row.Query.Name, c.subject)
	c.promised = map[rt.NodeID]replica.Ballot{}
	for _, n := range set.Nodes {
		c.promised[n] = b
	}
	accepted, refused, begun := map[rt.NodeID]bool{}, map[rt.NodeID]bool{}, c.env.Now()
	quorate := func() bool { return set.Writes(func(n rt.NodeID) bool { return accepted[n] }) }
	possible := func() bool { return set.Writes(func(n rt.NodeID) bool { return !refused[n] }) }
	answered := func(n rt.NodeID) bool { return accepted[n] || refused[n] }
	for round.Outstanding() > 0 && possible() && !(quorate() && len(refused) > 0) {
		wait := begun + c.expectedDelay(set.Nodes, answered) - c.env.Now()
		if wait <= 0 {
			break
		}
		reply, err := round.Next(ctx, wait)
		if err != nil {
			break
		}
		c.hear(reply)
		if reply.Err == nil {
			c.promised[reply.Node] = b.Higher(reply.Value.Promised)
		}
		switch answer := answerOfDecide(reply); answer.Vote {
		case quorum.Newest:
			accepted[reply.Node] = true
		case quorum.Refused:
			if r := (*replica.Refusal)(nil); errors.As(answer.Err, &r) {
				c.refused = r
			}
			refused[reply.Node] = true
		case quorum.TooOld:
			refused[reply.Node] = true
		}
		if reply.Err == nil && reply.Value.InSync {
			_ = seen.add(reply)
		}
	}
	switch {
	case !possible():
		return seen, errPassed
	case !quorate():
		return nil, errPassed
	case len(accepted) < len(set.Nodes):
		c.slow = true
		if accepted, err = c.accept(ctx, view, replica.Ask{Ballot: b, Proposal: c.mine,
			Began: c.Began}); err != nil {
			return nil, err
		}
	}
	if !quorum.InTime(c.env, ctx) {
		return nil, context.DeadlineExceeded
	}
	c.env.Sometimes("a conditional write took one round", len(accepted) == len(set.Nodes))
	c.learn(view, b, c.mine, accepted).Detach(0)
	return nil, nil
}

// attempt finds the present state under a new ballot, judges it, and proposes.
//
// Errors: errPassed if others were faster; errUndecided if a new ballot is needed at once.
func (c *contest) attempt(ctx context.Context) (replica.Head, error) {
	view, err := c.view()
	if err != nil {
		return replica.Head{}, err
	}
	b, err := c.ballot(ctx)
	if err != nil {
		return replica.Head{}, err
	}
	f, used, err := c.current(ctx, view, b)
	if err != nil {
		return replica.Head{}, errPassed
	}
	defer f.Close()
	now, err := f.state(c.row)
	if err != nil {
		return replica.Head{}, err
	}
	if done, err := c.fate(now); done || err != nil {
		c.close(view, b, f).Detach(0)
		return c.mine.Head, err
	}
	if err := c.Judge(f); err != nil {
		if c.mine != nil { // the state changed without a new head, or the judgement depends on the time
			return replica.Head{}, c.withdraw(ctx, view, b, f, err)
		}
		c.close(view, b, f).Detach(0)
		return replica.Head{}, err
	}
	if c.refused != nil {
		return replica.Head{}, c.withdraw(ctx, view, b, f, c.refused)
	}
	if used {
		return replica.Head{}, errUndecided
	}
	if c.mine == nil {
		if err := c.propose(b, f); err != nil {
			return replica.Head{}, err
		}
	}
	c.slow = true
	accepted, err := c.accept(ctx, view, replica.Ask{Ballot: b, Proposal: c.mine, Began: c.Began})
	if err != nil {
		i := slices.IndexFunc(c.causes, func(f quorum.Failure) bool {
			return errors.As(f.Err, new(*replica.Refusal))
		})
		if i >= 0 {
			c.refused = c.causes[i].Err
		}
		return replica.Head{}, errPassed
	}
	c.learn(view, b, c.mine, accepted).Detach(0)
	return c.mine.Head, nil
}

// withdraw makes sure that mine is never decided, and then returns the refusal. A write quorum must close
// ballot b before any of its replicas has promised a higher one, under which another node may finish mine.
//
// Errors: refusal; errPassed if that is not certain.
func (c *contest) withdraw(ctx context.Context, view migration.View, b replica.Ballot, f *Fetched,
	refusal error) error {
	round := c.close(view, b, f)
	defer round.Detach(0)
	highest := b
	err := c.gather(ctx, view, round, func(reply quorum.Reply[*fetchResponse]) {
		highest = highest.Higher(reply.Value.Promised)
	})
	if err != nil || highest != b {
		return errPassed
	}
	return refusal
}

// fate finds out from the present state what became of mine. done says that it was decided. Afterwards mine
// is nil if it was not and never will be.
//
// Errors: *quorum.Error with ErrOverwritten if mine may have been decided, and replaced by a plain write.
func (c *contest) fate(now replica.State) (done bool, err error) {
	if c.mine == nil {
		return false, nil
	}
	mine := c.mine.Head
	happened, known := now.Head.Fate(mine)
	switch {
	case now.Admits(mine): // only this write can still decide it
		return false, nil
	case happened, now.Confirms(c.mine):
		return true, nil
	case known:
		c.mine = nil // another state took its place
		return false, nil
	case !c.slow && !c.raised && !c.lasting:
		// Not all replicas accepted mine. So only a node that finished it can have had it decided. A
		// replica of this quorum would have promised the ballot of that node. A lasting proposal is
		// different: it can still be finished after a plain write.
		c.mine = nil
		return false, nil
	}
	return false, ownError("write", c.subject, ErrOverwritten, true)
}

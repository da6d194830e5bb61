package paxos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// changeTimeout bounds a change whose context has no deadline.
const changeTimeout = 10 * time.Second

// conflictBackoff is the mean delay before a change is retried.
var conflictBackoff = rt.Backoff{Min: 20 * time.Millisecond, Max: 2 * time.Second}

// Topology is the part of a *membership.Cluster that registers need.
type Topology interface {
	// GlobalView returns the voters.
	GlobalView() (migration.View, error)
	// Describe names a node for people.
	Describe(rt.NodeID) string
	// HedgeDelay returns how long answers from nodes usually take at most.
	HedgeDelay([]rt.NodeID) time.Duration
	// Learn fetches the layout of another node.
	Learn(context.Context, rt.NodeID) error
}

// Config has what a node's registers need. All fields but Stamp are required.
type Config struct {
	Env   rt.Env
	Store kv.Store
	Clock *hlc.Clock
	// Stamp returns the newest timestamp in a value, which the next value must exceed. nil: values have none.
	Stamp    func(key string, value []byte) hlc.Stamp
	Topology Topology
	Quorum   *quorum.Engine
	Endpoint *rpc.Endpoint
}

// Registers gives a node access to the registers of its cluster, and makes it a voter. Safe for concurrent
// use.
type Registers struct {
	env           rt.Env
	store         kv.Store
	clock         *hlc.Clock
	stamp         func(key string, value []byte) hlc.Stamp
	topology      Topology
	quorum        *quorum.Engine
	endpoint      *rpc.Endpoint
	expectedDelay quorum.ExpectedDelay
}

// New returns a node's registers and registers their methods with the endpoint.
func New(c Config) *Registers {
	r := &Registers{env: c.Env, store: c.Store, clock: c.Clock, stamp: c.Stamp, topology: c.Topology,
		quorum: c.Quorum, endpoint: c.Endpoint,
		expectedDelay: quorum.NewExpectedDelay(c.Env.Self(), c.Endpoint.Connected, c.Topology.HedgeDelay)}
	rpc.Handle(c.Endpoint, methodPrepare, r.handlePrepare)
	rpc.Handle(c.Endpoint, methodAccept, r.handleAccept)
	rpc.Handle(c.Endpoint, methodStates, r.handleStates)
	return r
}

// Change replaces the value of a register by the result of f, and returns the result once it is decided. now
// is nil while no value was decided. If f returns an error, Change returns it, and the value that f got is
// decided. So an answer such as "the name is taken" is final.
//
// Errors: f's; *quorum.Error, which is quorum.ErrUnknown if a voter may have accepted the value.
// Rounds: 2; one more pair for each concurrent change of the same register.
func (r *Registers) Change(ctx context.Context, key string,
	f func(now []byte) ([]byte, error)) (decided []byte, err error) {
	ctx, cancel := r.env.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return (&changing{Registers: r, key: key}).run(ctx, f)
}

// Read returns the value of a register, nil if none was ever decided.
//
// Errors: *quorum.Error.
// Rounds: 1 if a quorum accepted the same ballot last; else those of a Change that changes nothing.
func (r *Registers) Read(ctx context.Context, key string) ([]byte, error) {
	ctx, cancel := r.env.WithTimeout(ctx, changeTimeout)
	defer cancel()
	c := &changing{Registers: r, key: key, repeatable: true}
	newest, decided, err := c.prepare(ctx, ballot{})
	if err != nil {
		return nil, err
	}
	if decided {
		return newest.Value, nil
	}
	return c.run(ctx, func(now []byte) ([]byte, error) { return now, nil })
}

// Decide returns the value that is decided for a register, for good: value, unless another one was decided
// before.
//
// Errors, rounds: as Change.
func (r *Registers) Decide(ctx context.Context, key string, value []byte) ([]byte, error) {
	return r.Change(ctx, key, func(now []byte) ([]byte, error) {
		if now != nil {
			return now, nil
		}
		return value, nil
	})
}

// Transfer makes sure that every register of which this node ever accepted a value is decided among the
// voters of all live layouts. Each voter of an old set calls it, behind its fence: then no change that knows
// the old set alone can reach the voter any more.
//
// Errors: those of Read, codec.ErrCorrupt.
func (r *Registers) Transfer(ctx context.Context) error {
	var keys []string
	err := r.Accepted("", func(key string, _ []byte) bool { keys = append(keys, key); return true })
	for _, key := range keys {
		if err == nil {
			_, err = r.Read(ctx, key)
		}
	}
	return err
}

var (
	// errOvertaken means that a voter promised, or accepted, a greater ballot.
	errOvertaken = quorum.ErrPreempted
	// errSuperseded means that a value went out, and another one was accepted after it. The second may or may
	// not follow from the first, so a repetition could make the change twice.
	errSuperseded = errors.New("another change came between")
)

// changing is one change in progress.
type changing struct {
	*Registers
	key        string
	repeatable bool // whether the change may be made twice
	pause      time.Duration
	round      uint64        // the greatest round that a voter reported
	sent       ballot        // of the last value that went out, and may be accepted; zero: none did
	last       *quorum.Tally // of the round before
}

// run repeats attempts until one is not overtaken.
func (c *changing) run(ctx context.Context, f func([]byte) ([]byte, error)) ([]byte, error) {
	for {
		value, err := c.attempt(ctx, f)
		if !errors.Is(err, errOvertaken) {
			return value, err
		}
		if err := c.rest(ctx); err != nil {
			return nil, c.missed(c.last, err)
		}
	}
}

// attempt makes one attempt, with a ballot above all that voters reported.
func (c *changing) attempt(ctx context.Context, f func([]byte) ([]byte, error)) ([]byte, error) {
	b := ballot{Round: c.round + 1, Node: c.env.Self()}
	newest, decided, err := c.prepare(ctx, b)
	if err != nil {
		return nil, err
	}
	if newest.Accepted.compare(c.sent) > 0 && c.sent != (ballot{}) && !c.repeatable {
		return nil, c.missed(c.last, errSuperseded)
	}
	value, refused := f(bytes.Clone(newest.Value))
	switch {
	case refused != nil && decided:
		return nil, refused
	case refused != nil:
		value = newest.Value // decide the value that f refused
	case len(value) > ValueMax:
		return nil, fmt.Errorf("register %.300q: value of %d bytes: want at most %d", c.key, len(value),
			ValueMax)
	}
	if newest.Accepted == (ballot{}) && value == nil {
		return nil, refused // the register was never set, and stays so
	}
	if !decided || !bytes.Equal(value, newest.Value) {
		if err := c.accept(ctx, b, value); err != nil {
			return nil, err
		}
	}
	if refused != nil {
		return nil, refused
	}
	return value, nil
}

// prepare asks the voters to promise b, and returns the newest state that they accepted. decided says that a
// quorum accepted that state last, so it is decided already. A zero b asks for no promise.
func (c *changing) prepare(ctx context.Context, b ballot) (newest state, decided bool, err error) {
	accepted := map[rt.NodeID]ballot{}
	view, err := gather(ctx, c, 0, func(ctx context.Context, to rt.NodeID, p migration.Plan) (
		*prepareResponse, error) {
		resp, err := methodPrepare.Call(ctx, c.endpoint, to, &prepareRequest{Key: c.key, Ballot: b, Plan: p})
		if err == nil {
			err = c.believe(c.key, resp.State)
		}
		return resp, err
	}, func(from rt.NodeID, p *prepareResponse) bool {
		c.round = max(c.round, p.State.Promised.Round)
		if b != (ballot{}) && p.State.Promised.compare(b) >= 0 {
			return false
		}
		accepted[from] = p.State.Accepted
		if p.State.Accepted.compare(newest.Accepted) > 0 {
			newest = p.State
		}
		return true
	})
	if err != nil {
		return state{}, false, err
	}
	same := quorum.NewTally(view, false)
	for _, set := range view.Live {
		for _, node := range set.Nodes {
			if at, ok := accepted[node]; ok && at == newest.Accepted {
				same.Add(node, quorum.Answer{Vote: quorum.Stored})
			}
		}
	}
	return newest, same.Verdict(false) == quorum.Acked, nil
}

// accept asks the voters to accept value with ballot b.
func (c *changing) accept(ctx context.Context, b ballot, value []byte) error {
	c.sent = b
	call := func(ctx context.Context, to rt.NodeID, p migration.Plan) (*acceptResponse, error) {
		req := &acceptRequest{Key: c.key, Ballot: b, Value: value, Plan: p}
		resp, err := methodAccept.Call(ctx, c.endpoint, to, req)
		if err == nil {
			err = c.believe(c.key, state{Promised: resp.Promised})
		}
		return resp, err
	}
	_, err := gather(ctx, c, int64(len(value)), call, func(_ rt.NodeID, a *acceptResponse) bool {
		c.round = max(c.round, a.Promised.Round)
		return a.Promised.compare(b) <= 0
	})
	return err
}

// gather calls all voters, and returns when a quorum of each live set gave an answer for which counts returns
// true. The other calls go on in the background, each with about so many bytes.
//
// Errors: errOvertaken if too many answers were refused; *quorum.Error if too few came.
func gather[R any](ctx context.Context, c *changing, bytes int64,
	call func(context.Context, rt.NodeID, migration.Plan) (R, error), counts func(rt.NodeID, R) bool) (
	migration.View, error) {
	view, err := c.topology.GlobalView()
	if err != nil {
		return view, err
	}
	view.Learners = nil
	round := quorum.Start(c.quorum, view.Targets(), 0, changeTimeout,
		func(ctx context.Context, to rt.NodeID) (R, error) {
			return call(ctx, to, view.Plan())
		})
	defer round.Detach(bytes)
	tally := quorum.NewTally(view, false)
	c.last = tally
	overtaken := false
	for reply := range round.GatherBallot(ctx, c.expectedDelay, tally) {
		answer := reply.Answer(quorum.Stored)
		if reply.Err == nil && !counts(reply.Node, reply.Value) {
			overtaken, answer = true, quorum.Answer{Vote: quorum.Refused, Err: errOvertaken}
		}
		tally.Add(reply.Node, answer)
	}
	switch verdict := tally.Verdict(false); {
	case verdict == quorum.Acked:
		return view, nil
	case verdict == quorum.Exhausted && (overtaken || c.replanned(ctx, view, tally)):
		return view, errOvertaken // by a new layout: try again with its voters
	case verdict == quorum.Waiting && tally.Contested():
		c.replanned(ctx, view, tally)
		return view, errOvertaken
	}
	return view, c.missed(tally, round.Err())
}

// replanned fetches the layout of a voter that refused an older one, and reports whether the voters have
// changed.
func (c *changing) replanned(ctx context.Context, view migration.View, tally *quorum.Tally) bool {
	return quorum.Learn(ctx, c.topology, tally.Failures(),
		quorum.Replanned(view.Plan(), c.topology.GlobalView))
}

// missed returns the error of a failed change. Its outcome is unknown only if a value was sent.
func (c *changing) missed(tally *quorum.Tally, cause error) error {
	c.quorum.Missed("register")
	sent := c.sent != (ballot{})
	e := tally.Missed(fmt.Sprintf("register %q", c.key), c.topology.Describe, sent)
	e.Op, e.Unknown = "change", sent
	if cause != nil && len(e.Causes) == 0 {
		e.Causes = append(e.Causes, quorum.Cause{Node: "this node", Err: cause})
	}
	return e
}

// rest waits for a random time before the next attempt, longer each time, so that one of several concurrent
// changes succeeds.
func (c *changing) rest(ctx context.Context) error {
	c.pause = conflictBackoff.Next(c.pause)
	return c.env.Sleep(ctx, rt.Jitter(c.env.Rand("register/rest"), c.pause))
}

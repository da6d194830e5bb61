package paxos

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// A register is a value on which a quorum of voters agrees (CASPaxos). A change takes one or more attempts,
// each numbered by a ballot. In the prepare phase, a quorum promises to reject lower ballots, and reports the
// values that it has accepted. In the accept phase, it stores the new value, which is then decided. A failed
// attempt may leave its value on a few voters, where any later proposer can find and complete it.

// changeTimeout bounds a change whose context has no deadline. It is stretched on a slow link.
const changeTimeout = 10 * time.Second

// conflictBackoff is the mean delay before a change is retried.
var conflictBackoff = rt.Backoff{Min: 20 * time.Millisecond, Max: 2 * time.Second}

// Topology is the subset of *membership.Cluster that Registers uses.
type Topology interface {
	// GlobalView returns the voters of each live layout version.
	GlobalView() (migration.View, error)
	// Describe returns a node's name for use in messages.
	Describe(rt.NodeID) string
	// HedgeDelay returns the time within which the given nodes normally respond.
	HedgeDelay([]rt.NodeID) time.Duration
	// FetchDocument fetches the cluster document, and with it the layout, from another node.
	FetchDocument(context.Context, rt.NodeID) error
}

// Config holds the dependencies of Registers. All fields except Stamp, IsUrgent and IsLayout are required.
type Config struct {
	Env   rt.Env
	Store kv.Store
	Clock *hlc.Clock
	// Stamp returns the newest HLC timestamp in a value, which the next value must exceed. It is nil if
	// values contain no timestamps.
	Stamp func(key string, value []byte) hlc.Stamp
	// IsUrgent selects the registers on which a replacement store votes from FinishVoteCopy on, instead of waiting
	// until it has all rows and blocks.
	IsUrgent func(key string) bool
	// IsLayout selects the urgent registers on which it votes even without its write fence, because they decide
	// that fence.
	IsLayout func(key string) bool
	Topology Topology
	Quorum   *quorum.RoundRunner
	Endpoint *rpc.Endpoint
}

// Registers provides a node with access to the cluster's registers, acting as both proposer and acceptor. It
// is safe for concurrent use.
type Registers struct {
	Config
	expectedDelay quorum.ExpectedDelay
	onAccept      func(key string)

	hasCopiedVotes atomic.Bool
}

// New returns a node's Registers and installs the acceptor's RPC handlers on the endpoint.
func New(c Config) *Registers {
	r := &Registers{
		Config:        c,
		onAccept:      func(string) {},
		expectedDelay: quorum.NewExpectedDelay(c.Env.Self(), c.Endpoint.Connected, c.Topology.HedgeDelay),
	}
	rpc.Handle(c.Endpoint, methodPrepare, r.handlePrepare)
	rpc.Handle(c.Endpoint, methodAccept, r.handleAccept)
	rpc.Handle(c.Endpoint, methodListStates, r.handleListAcceptorStates)
	return r
}

// Change replaces a register's value with the result of f, and returns that result once it is decided. f
// receives the current value, which is nil if none has been decided. If f returns an error, Change returns it
// after ensuring that the value f received is decided, so an outcome such as "the name is taken" is final.
//
// f may be called several times, but never with a value that derives from one of its results. Unless the outcome is
// unknown, it is that of the last call.
//
// Errors: the error from f; *quorum.Error, which matches quorum.ErrUnknown if a voter may have accepted the
// value.
// Round trips: 2, plus 2 for each concurrent change of the same register.
func (r *Registers) Change(ctx context.Context, key string,
	f func(current []byte) ([]byte, error)) (decided []byte, err error) {
	ctx, cancel := r.Endpoint.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return (&proposal{Registers: r, key: key}).run(ctx, f)
}

// Read returns a register's value, or nil if none was ever decided.
//
// Errors: *quorum.Error.
// Round trips: 1 if a quorum last accepted the same ballot; otherwise as for a Change that keeps the value.
func (r *Registers) Read(ctx context.Context, key string) ([]byte, error) {
	return r.readAndPromise(ctx, key, ballot{})
}

// readAndPromise is like Read, and also ensures that a quorum of each live set has promised at least the given ballot.
func (r *Registers) readAndPromise(ctx context.Context, key string, least ballot) ([]byte, error) {
	ctx, cancel := r.Endpoint.WithTimeout(ctx, changeTimeout)
	defer cancel()
	c := &proposal{Registers: r, key: key, idempotent: true, round: least.Round, promisedMin: least}
	newest, decided, err := c.prepare(ctx, ballot{})
	if err != nil {
		return nil, err
	}
	if decided {
		return newest.Value, nil
	}
	return c.run(ctx, func(current []byte) ([]byte, error) { return current, nil })
}

// Decide uses a register as a write-once value. It proposes value and returns the decided value, which
// differs if another one was decided first.
//
// Errors and round trips: as for Change.
func (r *Registers) Decide(ctx context.Context, key string, value []byte) ([]byte, error) {
	return r.Change(ctx, key, func(current []byte) ([]byte, error) {
		if current != nil {
			return current, nil
		}
		return value, nil
	})
}

// TransferToNewVoters ensures that every register for which this node has accepted a value is decided among the voters
// of all live layouts. Each voter of the old layout calls it after raising its write fence, so that no
// proposal that knows only the old voters can still reach it.
//
// This node's promises are transferred too, even those without a value. The new voters could otherwise decide a value
// with a lower ballot, which the promised one would override when its accept request arrives, or when a former voter
// that has accepted it returns.
//
// Errors: as for Read; codec.ErrCorrupt; migration.ErrSyncing until the store has passed its rollback check.
func (r *Registers) TransferToNewVoters(ctx context.Context) error {
	var promises []keyedAcceptorState
	err := r.Store.View(func(snap kv.Reader) error {
		// An old image lacks some of its votes, and its replacement would inherit the report of the transfer.
		if guard, _ := migration.ReadGuard(snap); guard.Unverified {
			return fmt.Errorf("%w: its store may have been rolled back", migration.ErrSyncing)
		}
		return scanStates(snap, "", "\xff", func(key string, s acceptorState) bool {
			promises = append(promises, keyedAcceptorState{key, acceptorState{Promised: s.Promised}})
			return true
		})
	})
	for _, p := range promises {
		if err == nil {
			_, err = r.readAndPromise(ctx, p.Key, p.State.Promised)
		}
	}
	return err
}

var (
	// errPreempted indicates that a voter has promised or accepted a higher ballot.
	errPreempted = quorum.ErrPreempted
	// errSuperseded indicates that the proposal's value was sent, and that a concurrent change has left its fate
	// open.
	errSuperseded = errors.New("a concurrent change intervened")
)

// proposal is the proposer's state for one change of a register, across its attempts.
type proposal struct {
	*Registers
	key        string
	idempotent bool // whether the change may safely be applied twice
	backoff    time.Duration
	round      uint64        // highest round reported by any voter
	sent       ballot        // ballot of the first accept request sent; zero if none
	lastTally  *quorum.Tally // tally of the most recent phase

	// refused is the error from the last call of the change's function, and ballots are those under which the outcome
	// of that call has been sent.
	refused error
	ballots []ballot

	// promisedMin is the promise without which a voter does not count as holding the decided value.
	promisedMin ballot
}

// run retries the proposal, with backoff, until an attempt is not preempted.
func (pr *proposal) run(ctx context.Context, f func([]byte) ([]byte, error)) ([]byte, error) {
	for {
		value, err := pr.tryBallot(ctx, f)
		if !errors.Is(err, errPreempted) {
			return value, err
		}
		if err := pr.backOff(ctx); err != nil {
			return nil, pr.quorumError(pr.lastTally, err)
		}
	}
}

// tryBallot runs the prepare and accept phases once, with a ballot higher than any that the voters have
// reported.
//
// It returns the decided value. f computes the new value from the current one, or refuses the change with an
// error.
func (pr *proposal) tryBallot(ctx context.Context, f func([]byte) ([]byte, error)) ([]byte, error) {
	// newest has the highest accepted ballot in the quorum, so it reflects every change that may have been
	// decided.
	b := ballot{Round: pr.round + 1, Node: pr.Env.Self()}
	newest, decided, err := pr.prepare(ctx, b)
	if err != nil {
		return nil, err
	}

	// Once an earlier attempt has sent a value, the change may have taken effect although that attempt failed.
	value := newest.Value
	isRetry := pr.sent != (ballot{}) && !pr.idempotent
	switch {
	case isRetry && slices.Contains(pr.ballots, newest.Accepted):
		// This is the outcome of the last call of f, which only has to be decided.
	case isRetry && newest.Accepted.compare(pr.sent) >= 0:
		// The value may derive from one that an earlier attempt has sent. Calling f could apply the change twice.
		return nil, pr.quorumError(pr.lastTally, errSuperseded)
	default:
		value, pr.refused = f(bytes.Clone(newest.Value))
		pr.ballots = nil
	}

	// A voter outside this quorum may hold the value of an earlier attempt, which a later proposer would complete. The
	// outcome must override it under a higher ballot, even if the register does not change.
	mustOverride := isRetry && newest.Accepted.compare(pr.sent) < 0
	decided = decided && !mustOverride

	// A refusal tells the caller something about the current value, so it must not rest on one that may yet
	// vanish.
	refused := pr.refused
	switch {
	case refused != nil && decided:
		return nil, refused
	case refused != nil:
		value = newest.Value // make sure that the value that f rejected is decided
	case len(value) > ValueMax:
		return nil, fmt.Errorf("register %.300q: value of %d bytes: want at most %d", pr.key, len(value), ValueMax)
	}

	if newest.Accepted == (ballot{}) && value == nil {
		if mustOverride { // voters cannot accept the absence of a value
			return nil, pr.quorumError(pr.lastTally, errSuperseded)
		}
		return nil, refused // the register was never set and stays unset
	}

	// Even an unchanged value must be accepted by a quorum before it is returned. Otherwise a later proposer could
	// miss it.
	if !decided || !bytes.Equal(value, newest.Value) {
		if err := pr.accept(ctx, b, value); err != nil {
			return nil, err
		}
	}

	if refused != nil {
		return nil, refused
	}
	return value, nil
}

// prepare asks the voters to promise b, and returns the state with the highest accepted ballot. decided is
// true if a quorum last accepted that ballot, so that its value is already decided. A zero b only reads the
// states.
func (pr *proposal) prepare(ctx context.Context, b ballot) (newest acceptorState, decided bool, err error) {
	accepted := map[rt.NodeID]ballot{}
	view, err := callVoters(ctx, pr, 0, func(ctx context.Context, to rt.NodeID, p migration.Plan) (
		*prepareResponse, error) {
		resp, err := methodPrepare.Call(ctx, pr.Endpoint, to, &prepareRequest{Key: pr.key, Ballot: b, Plan: p})
		if err == nil {
			err = pr.checkRoundLimit(pr.key, resp.State)
		}
		return resp, err
	}, func(from rt.NodeID, p *prepareResponse) bool {
		pr.round = max(pr.round, p.State.Promised.Round)

		// The response has the state from before this request. If that promise was already as high, the voter
		// did not promise b.
		if b != (ballot{}) && p.State.Promised.compare(b) >= 0 {
			return false
		}
		if p.State.Promised.compare(pr.promisedMin) >= 0 {
			accepted[from] = p.State.Accepted
		}
		if p.State.Accepted.compare(newest.Accepted) > 0 {
			newest = p.State
		}
		return true
	})

	if err != nil {
		return acceptorState{}, false, err
	}

	// The newest value may be on a single voter. It is known to be decided only if a quorum of every live set has
	// accepted the same ballot.
	same := quorum.NewTally(view, false)
	for _, set := range view.Live {
		for _, node := range set.Nodes {
			if at, ok := accepted[node]; ok && at == newest.Accepted {
				same.Add(node, quorum.WriteAnswer{Vote: quorum.Stored})
			}
		}
	}
	return newest, same.Verdict(false) == quorum.Acked, nil
}

// accept asks the voters to accept value with ballot b.
func (pr *proposal) accept(ctx context.Context, b ballot, value []byte) error {
	pr.sent, pr.ballots = cmp.Or(pr.sent, b), append(pr.ballots, b)
	call := func(ctx context.Context, to rt.NodeID, p migration.Plan) (*acceptResponse, error) {
		req := &acceptRequest{Key: pr.key, Ballot: b, Value: value, Plan: p}
		resp, err := methodAccept.Call(ctx, pr.Endpoint, to, req)
		if err == nil {
			err = pr.checkRoundLimit(pr.key, acceptorState{Promised: resp.Promised})
		}
		return resp, err
	}
	_, err := callVoters(ctx, pr, int64(len(value)), call, func(_ rt.NodeID, a *acceptResponse) bool {
		pr.round = max(pr.round, a.Promised.Round)
		return a.Promised.compare(b) <= 0
	})
	return err
}

// callVoters calls all voters, and returns once a quorum of each live set has sent a response that satisfies
// counts. The remaining calls finish in the background, each accounted as the given number of bytes.
//
// Errors: errPreempted if too many voters rejected the ballot; *quorum.Error if too few responded.
func callVoters[R any](ctx context.Context, c *proposal, bytes int64,
	call func(context.Context, rt.NodeID, migration.Plan) (R, error), counts func(rt.NodeID, R) bool) (
	migration.View, error) {
	view, err := c.Topology.GlobalView()
	if err != nil {
		return view, err
	}

	// Only the voters of the live sets take part in a ballot.
	view.Learners = nil
	plan := view.Plan()
	plan.Emergency = plan.Emergency || view.Live[0].Emergency // unlike for rows, the votes of both live sets count
	round := quorum.StartRound(c.Quorum, view.Targets(), 0, changeTimeout,
		func(ctx context.Context, to rt.NodeID) (R, error) {
			return call(ctx, to, plan)
		})
	defer round.FinishInBackground(bytes)

	tally := quorum.NewTally(view, false)
	c.lastTally = tally
	preempted := false
	for reply := range round.GatherBallot(ctx, c.expectedDelay, tally) {
		answer := reply.ToAnswer(quorum.Stored)
		if reply.Err == nil && !counts(reply.Node, reply.Value) {
			preempted, answer = true, quorum.WriteAnswer{Vote: quorum.Refused, Err: errPreempted}
		}
		tally.Add(reply.Node, answer)
	}

	switch verdict := tally.Verdict(false); {
	case verdict == quorum.Acked:
		return view, nil
	case verdict == quorum.Exhausted && (preempted || c.refreshLayout(ctx, view, tally)):
		return view, errPreempted // possibly by a new layout; retry with its voters
	case verdict == quorum.Waiting && tally.RetryWouldReachQuorum():
		// The voters that have responded would suffice for another ballot, so do not wait for the silent ones.
		c.refreshLayout(ctx, view, tally)
		return view, errPreempted
	}
	return view, c.quorumError(tally, round.Err())
}

// refreshLayout fetches the layout from voters that rejected the request's layout as outdated, and reports
// whether the plan has changed.
func (pr *proposal) refreshLayout(ctx context.Context, view migration.View, tally *quorum.Tally) bool {
	return quorum.RefreshLayout(ctx, pr.Topology, tally.Failures(),
		quorum.PlanChanged(view.Plan(), pr.Topology.GlobalView))
}

// quorumError returns the error for a failed change. Its outcome is unknown only if an accept request was
// sent.
func (pr *proposal) quorumError(tally *quorum.Tally, cause error) error {
	pr.Quorum.CountFailure("paxos")
	sent := pr.sent != (ballot{})
	e := tally.QuorumError(fmt.Sprintf("register %q", pr.key), pr.Topology.Describe, sent)
	e.Op, e.Unknown = "change", sent
	if cause != nil && len(e.Causes) == 0 {
		e.Causes = append(e.Causes, quorum.ReplicaCause{Node: "this node", Err: cause})
	}
	return e
}

// backOff sleeps before the next attempt for a random, exponentially growing time, so that one of several
// competing proposers succeeds.
func (pr *proposal) backOff(ctx context.Context) error {
	pr.backoff = conflictBackoff.Next(pr.backoff)
	return pr.Env.Sleep(ctx, rt.Jitter(pr.Env.Rand("register/rest"), pr.backoff))
}

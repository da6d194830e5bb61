package paxos

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Size limits of a register.
const (
	// KeyMax is the maximum length of a key, in bytes.
	KeyMax = 256
	// ValueMax is the maximum length of a value, in bytes.
	ValueMax = 2 << 20
)

// keyPrefix is the prefix of this package's keys in the local store.
const keyPrefix = keyspace.PaxosRegister

var kindState = codec.Register(0x60, 1, "register state")

// ballot identifies one attempt to change a register. A higher ballot preempts a lower one, and the zero
// ballot precedes all others.
type ballot struct {
	Round uint64    `cbor:"1,keyasint"`
	Node  rt.NodeID `cbor:"2,keyasint"` // the proposer
}

func (b ballot) compare(o ballot) int {
	return cmp.Or(cmp.Compare(b.Round, o.Round), b.Node.Compare(o.Node))
}

// acceptorState is an acceptor's durable record for one register. Promised >= Accepted always holds.
type acceptorState struct {
	Promised ballot `cbor:"1,keyasint"`
	Accepted ballot `cbor:"2,keyasint"`
	Value    []byte `cbor:"3,keyasint,omitempty"` // accepted value; nil if Accepted is zero
}

type prepareRequest struct {
	Key    string         `cbor:"1,keyasint"`
	Ballot ballot         `cbor:"2,keyasint"` // zero reads the state without a promise
	Plan   migration.Plan `cbor:"3,keyasint,omitzero"`
}

// prepareResponse carries the acceptor's state before the request. The promise was granted if State.Promised
// is lower than the request's ballot.
type prepareResponse struct {
	State acceptorState `cbor:"1,keyasint"`
}

type acceptRequest struct {
	Key    string         `cbor:"1,keyasint"`
	Ballot ballot         `cbor:"2,keyasint"`
	Value  []byte         `cbor:"3,keyasint"`
	Plan   migration.Plan `cbor:"4,keyasint,omitzero"`
}

// acceptResponse carries the acceptor's promise before the request. The value was accepted if Promised is at
// most the request's ballot.
type acceptResponse struct {
	Promised ballot `cbor:"1,keyasint"`
}

var (
	// methodPrepare is sent by a proposer to an acceptor. The acceptor promises to reject lower ballots and
	// returns its last accepted value (CASPaxos phase 1).
	methodPrepare = rpc.NewMethod[prepareRequest, prepareResponse]("paxos.prepare", rpc.Meta)
	// methodAccept is sent by a proposer to an acceptor. The acceptor accepts the value unless it has
	// promised a higher ballot (CASPaxos phase 2).
	methodAccept = rpc.NewMethod[acceptRequest, acceptResponse]("paxos.accept", rpc.Meta)
)

// checkRoundLimit rejects a round or value timestamp from another node that is too high for a later proposal to
// exceed, so that a faulty node cannot block a register. The limit is the numeric value of hlc.Clock.Horizon,
// which grows faster than rounds, since rounds only count attempts.
//
// Errors: hlc.ErrAhead.
func (r *Registers) checkRoundLimit(key string, s acceptorState) error {
	at := hlc.Stamp(max(s.Promised.Round, s.Accepted.Round))
	if s.Value != nil && r.Stamp != nil {
		at = max(at, r.Stamp(key, s.Value))
	}
	if limit := r.Clock.Horizon(); at > limit {
		return fmt.Errorf("register %.300q: round or timestamp %d exceeds this node's limit of %d: %w", key, at, limit,
			hlc.ErrAhead)
	}
	return nil
}

func (r *Registers) handlePrepare(ctx context.Context, _ rt.NodeID, req *prepareRequest) (*prepareResponse, error) {
	var before acceptorState
	if err := r.checkRoundLimit(req.Key, acceptorState{Promised: req.Ballot}); err != nil {
		return nil, err
	}

	if req.Ballot == (ballot{}) {
		err := r.Store.View(func(w kv.Reader) (err error) {
			if err = r.admitVote(w, req.Key, req.Plan); err == nil {
				before, err = loadAcceptorState(w, req.Key)
			}
			return err
		})
		return &prepareResponse{before}, err
	}

	before, err := r.updateAcceptorState(ctx, req.Key, req.Plan, func(s acceptorState) (acceptorState, bool) {
		if req.Ballot.compare(s.Promised) <= 0 {
			return s, false
		}
		s.Promised = req.Ballot
		return s, true
	})
	return &prepareResponse{before}, err
}

func (r *Registers) handleAccept(ctx context.Context, _ rt.NodeID, req *acceptRequest) (*acceptResponse, error) {
	if len(req.Value) > ValueMax {
		return nil, fmt.Errorf("register %.300q: value of %d bytes: want at most %d", req.Key, len(req.Value), ValueMax)
	}
	if err := r.checkRoundLimit(req.Key, acceptorState{Promised: req.Ballot, Value: req.Value}); err != nil {
		return nil, err
	}
	before, err := r.updateAcceptorState(ctx, req.Key, req.Plan, func(s acceptorState) (acceptorState, bool) {
		if req.Ballot.compare(s.Promised) < 0 {
			return s, false
		}
		return acceptorState{Promised: req.Ballot, Accepted: req.Ballot, Value: req.Value}, true
	})
	if err == nil {
		r.onAccept(req.Key)
	}
	return &acceptResponse{before.Promised}, err
}

// admitVote rejects requests planned with an outdated layout, and all requests to a store that may have
// forgotten earlier votes, unless too few voters that remember theirs have survived.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing.
func (r *Registers) admitVote(w kv.Reader, key string, p migration.Plan) error {
	_, err := migration.AdmitWrite(r.Env, w, p)
	decidesFence := errors.Is(err, migration.ErrNoWriteFence) && r.IsLayout != nil && r.IsLayout(key)
	if err != nil && !decidesFence {
		return err
	}
	g, _ := migration.ReadGuard(w)
	lacksEarlierVotes := g.Replacement && !p.Emergency && !r.mayVoteEarly(key)
	if lacksEarlierVotes || g.Unverified {
		return migration.ErrSyncing
	}
	return nil
}

// mayVoteEarly reports whether a replacement store votes on a register although it is not in sync yet.
func (r *Registers) mayVoteEarly(key string) bool {
	return r.hasCopiedVotes.Load() && r.IsUrgent != nil && r.IsUrgent(key)
}

// updateAcceptorState durably replaces a register's acceptor state with the result of f, if f returns true. It
// returns the previous state.
func (r *Registers) updateAcceptorState(ctx context.Context, key string, p migration.Plan,
	f func(acceptorState) (acceptorState, bool)) (
	before acceptorState, err error) {
	err = r.Store.Update(ctx, func(w kv.Writer) (err error) {
		if err = r.admitVote(w, key, p); err != nil {
			return err
		}
		if before, err = loadAcceptorState(w, key); err != nil {
			return err
		}

		after, changed := f(before)
		if !changed {
			return nil
		}

		// After the loss of most voters, the survivors may not know that a ballot has been used.
		keepsValue := p.Emergency || after.Accepted != before.Accepted || bytes.Equal(after.Value, before.Value)
		if !r.Env.Always(keepsValue, "a ballot of a register carries a single value") {
			return rt.ErrAssertion
		}
		return r.putAcceptorState(w, key, before, after)
	})
	return before, err
}

// putAcceptorState replaces a register's acceptor state, and asserts the order of its ballots.
func (r *Registers) putAcceptorState(w kv.Writer, key string, before, after acceptorState) error {
	advances := after.Promised.compare(before.Promised) >= 0 && after.Accepted.compare(before.Accepted) >= 0
	if !r.Env.Always(advances, "the ballots of a register never decrease") ||
		!r.Env.Always(after.Promised.compare(after.Accepted) >= 0, "the promise for a register covers its value") {
		return rt.ErrAssertion
	}

	sealed, err := codec.Seal(kindState, 1, after)
	if err == nil {
		w.Put([]byte(keyPrefix+key), sealed)
	}
	return err
}

// OnAccept sets a function that is called after each commit that may have changed a register's accepted value on
// this node. f must not block. Call OnAccept before the node starts.
func (r *Registers) OnAccept(f func(key string)) { r.onAccept = f }

// ScanAccepted calls f, in key order, for each register whose key begins with prefix, until f returns false.
// value is the last value that this node accepted. It may not be decided; Read decides it. f must be quick
// and must not block.
//
// Errors: codec.ErrCorrupt, store errors.
func (r *Registers) ScanAccepted(prefix string, f func(key string, value []byte) bool) error {
	return r.Store.View(func(snap kv.Reader) error {
		return scanStates(snap, prefix, prefix+"\xff",
			func(key string, s acceptorState) bool { return s.Value == nil || f(key, s.Value) })
	})
}

// scanStates is like ScanAccepted for the keys in [start, end), but passes the whole acceptor state, and includes the
// registers without a value.
func scanStates(r kv.Reader, start, end string, f func(key string, s acceptorState) bool) (failed error) {
	r.Ascend([]byte(keyPrefix+start), []byte(keyPrefix+end), func(k, raw []byte) bool {
		s, err := codec.Load[acceptorState](raw, kindState)
		if err != nil {
			failed = fmt.Errorf("register %.300q: %w", k[len(keyPrefix):], err)
			return false
		}
		return f(string(k[len(keyPrefix):]), s)
	})
	return failed
}

// loadAcceptorState reads a register's acceptor state. The returned value is a copy.
//
// Errors: an invalid key; codec.ErrCorrupt, because a damaged state must not be mistaken for one without
// promises.
func loadAcceptorState(r kv.Reader, key string) (acceptorState, error) {
	if key == "" || len(key) > KeyMax {
		return acceptorState{}, fmt.Errorf("register key of %d bytes: want 1 to %d", len(key), KeyMax)
	}
	raw := r.Get([]byte(keyPrefix + key))
	if raw == nil {
		return acceptorState{}, nil
	}
	s, err := codec.Load[acceptorState](raw, kindState)
	if err != nil {
		return acceptorState{}, fmt.Errorf("register %.300q: %w", key, err)
	}
	s.Value = bytes.Clone(s.Value)
	return s, nil
}

package paxos

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Limits of a register.
const (
	// KeyMax is the longest key, in bytes.
	KeyMax = 256
	// ValueMax is the longest value, in bytes.
	ValueMax = 2 << 20
)

// keyPrefix begins the local keys of this package.
const keyPrefix = "\x01register/"

var kindState = codec.Register(0x60, 1, "register state")

// ballot identifies an attempt to change a register. The greater one wins. Zero is before every attempt.
type ballot struct {
	Round uint64    `cbor:"1,keyasint"`
	Node  rt.NodeID `cbor:"2,keyasint"` // the proposer
}

func (b ballot) compare(o ballot) int {
	return cmp.Or(cmp.Compare(b.Round, o.Round), b.Node.Compare(o.Node))
}

// state is what a voter has promised and accepted for one register. Promised >= Accepted.
type state struct {
	Promised ballot `cbor:"1,keyasint"`
	Accepted ballot `cbor:"2,keyasint"`
	Value    []byte `cbor:"3,keyasint,omitempty"` // accepted; nil if Accepted is zero
}

type prepareRequest struct {
	Key    string         `cbor:"1,keyasint"`
	Ballot ballot         `cbor:"2,keyasint"` // zero: only read the state
	Plan   migration.Plan `cbor:"3,keyasint,omitzero"`
}

// prepareResponse has the state before the promise. The promise is given if State.Promised < Ballot.
type prepareResponse struct {
	State state `cbor:"1,keyasint"`
}

type acceptRequest struct {
	Key    string         `cbor:"1,keyasint"`
	Ballot ballot         `cbor:"2,keyasint"`
	Value  []byte         `cbor:"3,keyasint"`
	Plan   migration.Plan `cbor:"4,keyasint,omitzero"`
}

// acceptResponse has the earlier promise. The value is accepted if Promised <= Ballot.
type acceptResponse struct {
	Promised ballot `cbor:"1,keyasint"`
}

var (
	// methodPrepare goes from a proposer to a voter: it promises to accept nothing below a ballot, and
	// returns what was accepted (CASPaxos, phase 1).
	methodPrepare = rpc.NewMethod[prepareRequest, prepareResponse]("register.prepare", rpc.Meta)
	// methodAccept goes from a proposer to a voter: it accepts a value under a ballot, unless a higher one
	// was promised (CASPaxos, phase 2).
	methodAccept = rpc.NewMethod[acceptRequest, acceptResponse]("register.accept", rpc.Meta)
)

// believe refuses what another node says of a register, if no later change could exceed it soon. Rounds count
// attempts. A voter takes any round up to the number of hlc.Clock.Horizon, which rises faster than rounds.
//
// Errors: hlc.ErrAhead.
func (r *Registers) believe(key string, s state) error {
	at := hlc.Stamp(max(s.Promised.Round, s.Accepted.Round))
	if s.Value != nil && r.stamp != nil {
		at = max(at, r.stamp(key, s.Value))
	}
	if limit := r.clock.Horizon(); at > limit {
		return fmt.Errorf("register %.300q: round or timestamp %d, at most %d here: %w", key, at, limit,
			hlc.ErrAhead)
	}
	return nil
}

func (r *Registers) handlePrepare(ctx context.Context, _ rt.NodeID, req *prepareRequest) (*prepareResponse,
	error) {
	var before state
	if err := r.believe(req.Key, state{Promised: req.Ballot}); err != nil {
		return nil, err
	}
	if req.Ballot == (ballot{}) {
		err := r.store.View(func(w kv.Reader) (err error) {
			if err = r.admit(w, req.Plan); err == nil {
				before, err = load(w, req.Key)
			}
			return err
		})
		return &prepareResponse{before}, err
	}
	before, err := r.change(ctx, req.Key, req.Plan, func(s state) (state, bool) {
		if req.Ballot.compare(s.Promised) <= 0 {
			return s, false
		}
		s.Promised = req.Ballot
		return s, true
	})
	return &prepareResponse{before}, err
}

func (r *Registers) handleAccept(ctx context.Context, _ rt.NodeID, req *acceptRequest) (*acceptResponse,
	error) {
	if len(req.Value) > ValueMax {
		return nil, fmt.Errorf("register %.300q: value of %d bytes: want at most %d", req.Key, len(req.Value),
			ValueMax)
	}
	if err := r.believe(req.Key, state{Promised: req.Ballot, Value: req.Value}); err != nil {
		return nil, err
	}
	before, err := r.change(ctx, req.Key, req.Plan, func(s state) (state, bool) {
		if req.Ballot.compare(s.Promised) < 0 {
			return s, false
		}
		return state{Promised: req.Ballot, Accepted: req.Ballot, Value: req.Value}, true
	})
	return &acceptResponse{before.Promised}, err
}

// admit refuses requests that were planned with an old layout. It also refuses every vote of a store that may
// have forgotten votes.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing.
func (r *Registers) admit(w kv.Reader, p migration.Plan) error {
	if _, err := migration.AdmitWrite(r.env, w, p); err != nil {
		return err
	}
	g, _ := migration.ReadGuard(w)
	if g.Replacement || g.Unverified {
		return migration.ErrSyncing
	}
	return nil
}

// change replaces the state of a register, durably, if f returns true. It returns the state before.
func (r *Registers) change(ctx context.Context, key string, p migration.Plan, f func(state) (state, bool)) (
	before state, err error) {
	err = r.store.Update(ctx, func(w kv.Writer) (err error) {
		if err = r.admit(w, p); err != nil {
			return err
		}
		if before, err = load(w, key); err != nil {
			return err
		}
		after, changed := f(before)
		if !changed {
			return nil
		}
		sealed, err := codec.Seal(kindState, 1, after)
		if err != nil {
			return err
		}
		w.Put([]byte(keyPrefix+key), sealed)
		return nil
	})
	return before, err
}

// Accepted calls f for the registers whose keys begin with prefix, in order, until f returns false. value is
// what this node accepted last. It may be undecided; Read decides it. f must be short and must not wait.
//
// Errors: codec.ErrCorrupt, of the store.
func (r *Registers) Accepted(prefix string, f func(key string, value []byte) bool) error {
	start := []byte(keyPrefix + prefix)
	end := append(slices.Clone(start), 0xff)
	return r.store.View(func(w kv.Reader) (failed error) {
		w.Ascend(start, end, func(k, raw []byte) bool {
			s, err := codec.Load[state](raw, kindState)
			if err != nil {
				failed = fmt.Errorf("register %.300q: %w", k[len(keyPrefix):], err)
				return false
			}
			return s.Value == nil || f(string(k[len(keyPrefix):]), s.Value)
		})
		return failed
	})
}

// load reads the state of a register. The value is a copy.
//
// Errors: a bad key; codec.ErrCorrupt, since a damaged state must not pass for one without promises.
func load(r kv.Reader, key string) (state, error) {
	if key == "" || len(key) > KeyMax {
		return state{}, fmt.Errorf("register key of %d bytes: want 1 to %d", len(key), KeyMax)
	}
	raw := r.Get([]byte(keyPrefix + key))
	if raw == nil {
		return state{}, nil
	}
	s, err := codec.Load[state](raw, kindState)
	if err != nil {
		return state{}, fmt.Errorf("register %.300q: %w", key, err)
	}
	s.Value = bytes.Clone(s.Value)
	return s, nil
}

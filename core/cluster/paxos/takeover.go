package paxos

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// statesBytesMax bounds the values in one message; the last one may exceed it.
const statesBytesMax = 1 << 20

// statesMax bounds the registers in one message.
const statesMax = 1000

type statesRequest struct {
	After  string           `cbor:"1,keyasint"` // the last key of the previous message
	Source migration.Source `cbor:"2,keyasint"` // what the voter must be
}

type keyedState struct {
	Key   string `cbor:"1,keyasint"`
	State state  `cbor:"2,keyasint"`
}

type statesResponse struct {
	States []keyedState `cbor:"1,keyasint,omitempty"` // ordered by key; empty at the end
}

// methodStates goes from a new voter to an old one: it copies promises and accepted values before the new
// voter takes part.
var methodStates = rpc.NewMethod[statesRequest, statesResponse]("register.states", rpc.Bulk)

// handleStates returns the promises and accepted values of this voter, from a key on.
func (r *Registers) handleStates(_ context.Context, _ rt.NodeID, req *statesRequest) (*statesResponse,
	error) {
	resp := &statesResponse{}
	start := append([]byte(keyPrefix+req.After), 0)
	end := append([]byte(keyPrefix), 0xff)
	err := r.store.View(func(w kv.Reader) error {
		if err := migration.AdmitSync(r.env, w, req.Source); err != nil {
			return err
		}
		size, failed := 0, error(nil)
		w.Ascend(start, end, func(k, raw []byte) bool {
			s, err := codec.Load[state](raw, kindState)
			if err != nil {
				failed = fmt.Errorf("register %.300q: %w", k[len(keyPrefix):], err)
				return false
			}
			s.Value = slices.Clone(s.Value)
			resp.States = append(resp.States, keyedState{string(k[len(keyPrefix):]), s})
			size += len(k) + len(s.Value)
			return size < statesBytesMax && len(resp.States) < statesMax
		})
		return failed
	})
	return resp, err
}

// TakeOver copies the promises and accepted values of another voter. A voter that lost its store does not
// know its own votes. It must copy from a read quorum of others, after every change that counted its lost
// votes is over. Then it has promised at least as much as before.
//
// Errors: migration.ErrOldLayout and migration.ErrSyncing if the peer does not match source; those of the
// call and of the store.
func (r *Registers) TakeOver(ctx context.Context, peer rt.NodeID, source migration.Source) error {
	for req := (&statesRequest{Source: source}); ; {
		resp, err := methodStates.Call(ctx, r.endpoint, peer, req)
		if err != nil || len(resp.States) == 0 {
			return err
		}
		for _, k := range resp.States {
			if err := r.believe(k.Key, k.State); err != nil {
				return err
			}
		}
		if err := r.store.Update(ctx, func(w kv.Writer) error { return adopt(w, resp.States) }); err != nil {
			return err
		}
		last := resp.States[len(resp.States)-1].Key
		if last <= req.After {
			return fmt.Errorf("register %.300q after %.300q: %w", last, req.After, rpc.ErrMalformed)
		}
		req = &statesRequest{After: last, Source: source}
	}
}

// adopt raises this voter's states to those of another one.
func adopt(w kv.Writer, states []keyedState) error {
	for _, k := range states {
		mine, err := load(w, k.Key)
		if err != nil {
			return err
		}
		if mine.Promised.compare(k.State.Promised) < 0 {
			mine.Promised = k.State.Promised
		}
		if mine.Accepted.compare(k.State.Accepted) < 0 {
			mine.Accepted, mine.Value = k.State.Accepted, k.State.Value
		}
		sealed, err := codec.Seal(kindState, 1, mine)
		if err != nil {
			return err
		}
		w.Put([]byte(keyPrefix+k.Key), sealed)
	}
	return nil
}

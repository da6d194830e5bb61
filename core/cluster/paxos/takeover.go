package paxos

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// statesBytesMax limits the size of the values in one listStatesResponse. The last value may exceed it.
const statesBytesMax = 1 << 20

// statesMax is the maximum number of registers in one listStatesResponse.
const statesMax = 1000

type listStatesRequest struct {
	After  string                      `cbor:"1,keyasint"` // last key of the previous response
	Source migration.SourceRequirement `cbor:"2,keyasint"` // conditions that the responding voter must meet
}

type keyedAcceptorState struct {
	Key   string        `cbor:"1,keyasint"`
	State acceptorState `cbor:"2,keyasint"`
}

type listStatesResponse struct {
	States []keyedAcceptorState `cbor:"1,keyasint,omitempty"` // sorted by key; empty when there are no more
}

// methodListStates is sent by a new voter to an existing one. It copies promises and accepted values before the
// new voter starts to vote.
var methodListStates = rpc.NewMethod[listStatesRequest, listStatesResponse]("paxos.list_states", rpc.Bulk)

// handleListAcceptorStates returns a page of this voter's acceptor states, starting after the requested key.
func (r *Registers) handleListAcceptorStates(_ context.Context, _ rt.NodeID,
	req *listStatesRequest) (*listStatesResponse, error) {
	resp, limit := &listStatesResponse{}, r.Env.BatchLimit("paxos: registers per message", statesMax)
	err := r.Store.View(func(w kv.Reader) error {
		if err := migration.AdmitSyncSource(r.Env, w, req.Source); err != nil {
			return err
		}
		size := 0
		return scanStates(w, req.After+"\x00", "\xff", func(key string, s acceptorState) bool {
			s.Value = slices.Clone(s.Value)
			resp.States = append(resp.States, keyedAcceptorState{key, s})
			size += len(keyPrefix) + len(key) + len(s.Value)
			return size < statesBytesMax && len(resp.States) < limit
		})
	})
	return resp, err
}

// CopyVotesFrom merges another voter's promises and accepted values into this node's. A voter that has lost
// its store does not know its own votes. It must copy from a read quorum of other voters, after every
// proposal that counted its lost votes has ended. Its promises are then at least as high as before.
//
// Errors: migration.ErrOldLayout or migration.ErrSyncing if the peer does not satisfy source; RPC and store
// errors.
func (r *Registers) CopyVotesFrom(ctx context.Context, peer rt.NodeID, source migration.SourceRequirement) error {
	for req := (&listStatesRequest{Source: source}); ; {
		resp, err := methodListStates.Call(ctx, r.Endpoint, peer, req)
		if err != nil {
			return err
		}
		if len(resp.States) == 0 {
			return nil
		}

		for _, k := range resp.States {
			if err := r.checkRoundLimit(k.Key, k.State); err != nil {
				return err
			}
		}

		if err := r.Store.Update(ctx, func(w kv.Writer) error {
			return r.mergeAcceptorStates(w, resp.States)
		}); err != nil {
			return err
		}

		for _, k := range resp.States {
			r.onAccept(k.Key)
		}
		last := resp.States[len(resp.States)-1].Key
		if last <= req.After {
			return fmt.Errorf("register %.300q after %.300q: %w", last, req.After, rpc.ErrMalformed)
		}
		req = &listStatesRequest{After: last, Source: source}
	}
}

// FinishVoteCopy records that CopyVotesFrom has succeeded for a read quorum of other voters. It lasts until the node
// stops.
func (r *Registers) FinishVoteCopy() { r.hasCopiedVotes.Store(true) }

// mergeAcceptorStates raises this voter's promised and accepted ballots to those in states.
func (r *Registers) mergeAcceptorStates(w kv.Writer, states []keyedAcceptorState) error {
	for _, k := range states {
		mine, err := loadAcceptorState(w, k.Key)
		if err != nil {
			return err
		}

		before := mine
		if mine.Promised.compare(k.State.Promised) < 0 {
			mine.Promised = k.State.Promised
		}
		if mine.Accepted.compare(k.State.Accepted) < 0 {
			mine.Accepted, mine.Value = k.State.Accepted, k.State.Value
		}
		if err := r.putAcceptorState(w, k.Key, before, mine); err != nil {
			return err
		}
	}
	return nil
}

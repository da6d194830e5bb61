package block

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table"
)

// Pending is a block that lacks one copy for its write quorum. Copies are on their way to Holders, and any
// one of them makes it durable.
type Pending struct {
	Hash    Hash           `cbor:"1,keyasint"`
	Owner   Owner          `cbor:"2,keyasint"`
	Holders []rt.NodeID    `cbor:"3,keyasint"`
	Plan    migration.Plan `cbor:"4,keyasint,omitzero"` // of the write
}

// MarshalPending encodes pending blocks as the preconditions of table.Speculative.
func MarshalPending(pending []Pending) ([]byte, error) { return codec.Marshal(pending) }

const (
	// pendingMax and holdersMax bound the preconditions of one write.
	pendingMax = 64
	holdersMax = 64
	// heldMax bounds the calls that wait here for blocks. It is half of the calls that one peer may have in
	// progress (rpc.Config), so that its other calls are not refused.
	heldMax = 512
)

type heldRequest struct {
	Hash  Hash           `cbor:"1,keyasint"`
	Owner Owner          `cbor:"2,keyasint"`
	Plan  migration.Plan `cbor:"3,keyasint,omitzero"`
}

type heldResponse struct{}

// methodHeld goes from a replica of an object's row to one of its block: it answers when the block is
// durable there, so that a speculative write may commit.
var methodHeld = rpc.NewMethod[heldRequest, heldResponse]("block.held", rpc.Meta)

// pendingOf reports whether a block lacks exactly one copy and all replicas that may still store it are far.
// A near replica answers the coordinator as soon as it could answer anybody else.
func (s *Store) pendingOf(h Hash, owner Owner, view migration.View, tally *quorum.Tally) (p Pending,
	ok bool) {
	if len(view.Live) != 1 || tally.Got() == 0 || tally.Got() != view.Live[0].Write-1 {
		return p, false
	}
	left := slices.DeleteFunc(slices.Clone(view.Targets()), tally.Answered)
	near := slices.ContainsFunc(left, func(n rt.NodeID) bool { return !s.far(n) })
	return Pending{Hash: h, Owner: owner, Holders: left, Plan: view.Plan()}, len(left) > 0 && !near
}

// awaitPending waits until the blocks that a row refers to are durable. It asks the replicas of this zone.
//
// Errors: table.ErrPrecondition if this zone has no replica of a block.
func (s *Store) awaitPending(ctx context.Context, needs []byte) error {
	var pending []Pending
	if err := codec.Unmarshal(needs, &pending); err != nil {
		return err
	}
	if len(pending) > pendingMax {
		return fmt.Errorf("%d pending blocks, at most %d: %w", len(pending), pendingMax, rpc.ErrMalformed)
	}
	near := make([]rt.NodeID, len(pending))
	for i, p := range pending {
		at := slices.IndexFunc(p.Holders, s.topology.SameZone)
		if at < 0 || len(p.Holders) > holdersMax {
			return table.ErrPrecondition
		}
		near[i] = p.Holders[at]
	}
	group := rt.NewGroup(s.env, ctx)
	defer group.Cancel()
	for i, p := range pending {
		group.Go("wait for a block", func(ctx context.Context) error {
			_, err := methodHeld.Call(ctx, s.endpoint, near[i],
				&heldRequest{Hash: p.Hash, Owner: p.Owner, Plan: p.Plan})
			if err != nil {
				group.Cancel() // the others do not matter any more
			}
			return err
		})
	}
	return group.Wait()
}

// handleHeld answers when a block and its owner's reference are durable here under the coordinator's plan. A
// copy that was stored under a newer layout, behind its fence, does not count towards the plan's quorum.
//
// Errors: table.ErrPrecondition, ErrReferenceDeleted, migration.ErrOldLayout, or the error of the attempt to
// store the block.
func (s *Store) handleHeld(ctx context.Context, _ rt.NodeID, req *heldRequest) (*heldResponse, error) {
	if !s.heldCalls.TryAcquire(1) {
		return nil, table.ErrPrecondition
	}
	defer s.heldCalls.Release(1)
	for {
		arrival := s.arrival(req.Hash)
		held, err := s.holds(req.Hash, req.Owner, req.Plan)
		if err == nil && !held {
			_, err = arrival.Get(ctx)
		}
		s.endArrival(req.Hash)
		if err != nil || held {
			return nil, err
		}
	}
}

// arrivals are the calls that wait for a block to be stored here.
type arrivals struct {
	next  *rt.Future[struct{}] // set by the next attempt to store the block
	users int
}

// arrival returns a future that is set when the next attempt to store the block ends. The caller ends its
// interest with endArrival.
func (s *Store) arrival(h Hash) *rt.Future[struct{}] {
	s.lock.Lock()
	defer s.lock.Unlock()
	a := s.arrivals[h]
	if a == nil {
		a = &arrivals{next: rt.NewFuture[struct{}](s.env)}
		s.arrivals[h] = a
	}
	a.users++
	return a.next
}

func (s *Store) endArrival(h Hash) {
	s.lock.Lock()
	defer s.lock.Unlock()
	a := s.arrivals[h]
	if a.users--; a.users == 0 {
		delete(s.arrivals, h)
	}
}

// arrived tells the waiting calls that a reference to the block is durable here, or why the attempt failed.
func (s *Store) arrived(h Hash, err error) {
	s.lock.Lock()
	a := s.arrivals[h]
	var next *rt.Future[struct{}]
	if a != nil {
		next, a.next = a.next, rt.NewFuture[struct{}](s.env)
	}
	s.lock.Unlock()
	if next != nil {
		next.Set(struct{}{}, err)
	}
}

// holds reports whether a block and its owner's reference are durable here.
//
// Errors: ErrReferenceDeleted; migration.ErrOldLayout if the plan is too old.
func (s *Store) holds(h Hash, owner Owner, p migration.Plan) (held bool, err error) {
	err = s.kv.View(func(r kv.Reader) error {
		if _, err := migration.AdmitWrite(s.env, r, p); err != nil {
			return err
		}
		ref, ok, err := s.rows.refs.GetAt(r, h[:], owner[:])
		if err == nil && ok && !ref.live() {
			err = fmt.Errorf("block %v: %w", h, ErrReferenceDeleted)
		}
		held = ok && r.Get(presentKey(h)) != nil
		return err
	})
	return held, err
}

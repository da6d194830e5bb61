package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// ErrPrecondition means that a replica did not apply a speculative write and never will, because it could not
// confirm in time that the referenced blocks are durable.
var ErrPrecondition = rpc.RegisterError("table.precondition_failed",
	errors.New("the preconditions of a speculative write do not hold"))

const (
	// speculativeWait is how long a replica waits for the preconditions of a speculative write. It exceeds
	// the transfer time of a block on any link where speculation pays off, and is far below the write
	// timeout.
	speculativeWait = 2 * time.Second
	// speculativeMax limits the number of speculative writes waiting on one replica.
	speculativeMax = 256
)

// SpeculativeCommit lets a write be sent before the blocks that it references are durable. A replica applies the
// write as soon as the preconditions hold, which it can learn from a nearby block replica well before the
// coordinator does. Once the coordinator has confirmed the blocks, it resends the write without
// preconditions.
type SpeculativeCommit struct {
	// Preconditions is passed to the function given to EnableSpeculativeWrites.
	Preconditions []byte
	// Ready completes once all blocks are durable, or with an error if a block cannot be stored.
	Ready *rt.Future[struct{}]
}

// awaitsBlocks reports whether c, which may be nil, depends on blocks that are not known to be durable yet.
func (c *SpeculativeCommit) awaitsBlocks() bool { return c != nil && !c.Ready.Done() }

// speculativeRequest is a write with its preconditions.
type speculativeRequest struct {
	Write         writeRequest `cbor:"1,keyasint"`
	Preconditions []byte       `cbor:"2,keyasint"`
	// Read, if not nil, replaces Preconditions. Only version 0.7 sends it, and reads at a quorum once it is refused.
	Read *readCheck `cbor:"3,keyasint,omitempty"`
}

// readCheck asks a replica to confirm the result of a query that the coordinator has run on one other replica.
type readCheck struct {
	Query  replica.Query  `cbor:"1,keyasint"`
	Digest []byte         `cbor:"2,keyasint"`
	Plan   migration.Plan `cbor:"3,keyasint,omitzero"`
}

// methodSpeculative asks a replica to merge a batch of rows as soon as the referenced blocks are durable
// (speculative commit).
var methodSpeculative = rpc.NewMethod[speculativeRequest, writeResponse]("table.write_speculative", rpc.Meta)

// EnableSpeculativeWrites enables speculative writes on this node. wait must block until a write's preconditions
// hold, and return an error if it cannot confirm them. EnableSpeculativeWrites must be called once, before the node
// starts.
func (t *Tables) EnableSpeculativeWrites(wait func(ctx context.Context, preconditions []byte) error) {
	waiting := rt.NewSemaphore(t.env, speculativeMax)
	await := func(ctx context.Context, preconditions []byte) error {
		if !waiting.TryAcquire(1) {
			return ErrPrecondition
		}
		defer waiting.Release(1)
		ctx, cancel := t.env.WithTimeout(ctx, speculativeWait)
		defer cancel()
		if err := wait(ctx, preconditions); err != nil {
			return fmt.Errorf("%w: %v", ErrPrecondition, err)
		}
		t.env.Sometimes("a row was there before its coordinator knew that it may be", true)
		return nil
	}

	rpc.Handle(t.endpoint, methodSpeculative, func(ctx context.Context, from rt.NodeID,
		req *speculativeRequest) (*writeResponse, error) {
		if req.Read != nil {
			return nil, fmt.Errorf("%w: this version confirms no reads", ErrPrecondition)
		}
		if err := await(ctx, req.Preconditions); err != nil {
			return nil, err
		}
		return t.handleWrite(ctx, from, &req.Write)
	})
}

// speculativeAttempt is one attempt of a speculative write.
type speculativeAttempt struct {
	*SpeculativeCommit
	t *Tables
	// committable completes once the write may be sent without preconditions. It fails with ErrPrecondition
	// if every replica has given up without storing the write.
	committable *rt.Future[struct{}]
	lock        rt.Locker
	waiting     int // replicas that have not failed with ErrPrecondition
}

// startSpeculation starts a speculative write attempt that targets the given number of replicas.
func (t *Tables) startSpeculation(a *SpeculativeCommit, replicas int) *speculativeAttempt {
	s := &speculativeAttempt{
		SpeculativeCommit: a,
		t:                 t,
		committable:       rt.NewFuture[struct{}](t.env),
		lock:              t.env.NewLock(),
		waiting:           replicas,
	}
	t.group.Go("write ahead", func(ctx context.Context) error {
		ctx, cancel := t.env.WithTimeout(ctx, replica.WriteTimeout)
		defer cancel()
		s.committable.Set(a.Ready.Get(ctx))
		return nil
	})
	return s
}

// sendToReplica sends the write to a replica twice: immediately with its preconditions, and without them once
// it is committable. It returns the first successful reply.
func (s *speculativeAttempt) sendToReplica(ctx context.Context, to rt.NodeID, req *writeRequest) (*writeResponse,
	error) {
	replies := rt.NewQueue[quorum.Reply[*writeResponse]](s.t.env, 2)
	group := rt.NewGroup(s.t.env, ctx)
	defer group.Cancel()
	try := func(name string, call func(context.Context) (*writeResponse, error)) {
		group.Go(name, func(ctx context.Context) error {
			resp, err := call(ctx)
			replies.TryPut(quorum.Reply[*writeResponse]{Node: to, Value: resp, Err: err})
			return nil
		})
	}
	try("send ahead", func(ctx context.Context) (*writeResponse, error) { return s.sendSpeculative(ctx, to, req) })
	try("send when ready", func(ctx context.Context) (*writeResponse, error) {
		if _, err := s.committable.Get(ctx); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrPrecondition, err)
		}
		return methodWrite.Call(ctx, s.t.endpoint, to, req)
	})

	// The write has definitely failed on this replica only if both calls have. An unknown outcome therefore takes
	// precedence over a definite failure.
	var failed error
	for range 2 {
		reply, err := replies.Get(ctx)
		if err = cmp.Or(err, reply.Err); err == nil {
			return reply.Value, nil
		}
		if failed == nil || isDefiniteFailure(failed) {
			failed = err
		}
	}
	return nil, failed
}

// sendSpeculative sends the write with its preconditions to a replica.
func (s *speculativeAttempt) sendSpeculative(ctx context.Context, to rt.NodeID, req *writeRequest) (*writeResponse,
	error) {
	resp, err := methodSpeculative.Call(ctx, s.t.endpoint, to, &speculativeRequest{
		Write:         *req,
		Preconditions: s.Preconditions,
	})

	// After an unknown outcome the replica may still merge the write, so it does not count as having given
	// up.
	if err == nil || !isDefiniteFailure(err) {
		return resp, err
	}
	s.lock.Lock()
	s.waiting--
	last := s.waiting == 0
	s.lock.Unlock()
	if last {
		s.committable.Set(struct{}{}, ErrPrecondition)
	}
	return nil, err
}

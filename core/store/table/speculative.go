package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// ErrPrecondition means that a replica did not apply a speculative write, and never will: the blocks that it
// needs were not durable in time, as far as the replica could tell.
var ErrPrecondition = rpc.RegisterError("table.unmet", errors.New("what the write needs is not durable yet"))

const (
	// speculativeWait is how long a replica waits for the preconditions of a write. A block takes less on any
	// line where speculation is worth it. A write has far more time.
	speculativeWait = 2 * time.Second
	// speculativeMax bounds the speculative writes that wait at one replica.
	speculativeMax = 256
)

// Speculative lets a write start before the blocks that it refers to are durable. A replica applies it as
// soon as the preconditions hold. It asks a neighbour, which may know that long before the coordinator does.
// Once the coordinator knows, it sends the write again without preconditions.
type Speculative struct {
	// Preconditions is passed to the function given to HandleSpeculative.
	Preconditions []byte
	// Ready is set once all blocks are durable, or one never will be.
	Ready *rt.Future[struct{}]
}

// speculativeRequest is a write and its preconditions. It has an RPC method of its own, so that an older node
// refuses it. An older node would ignore an unknown field of writeRequest, and apply the rows at once.
type speculativeRequest struct {
	Write         writeRequest `cbor:"1,keyasint"`
	Preconditions []byte       `cbor:"2,keyasint"`
}

// methodSpeculative goes from a coordinator to a replica: it merges a batch of rows as soon as the blocks
// that it names are durable (speculative commit).
var methodSpeculative = rpc.NewMethod[speculativeRequest, writeResponse]("table.ahead", rpc.Meta)

// HandleSpeculative has this node accept speculative writes. wait returns once the preconditions of a write
// hold, and ErrPrecondition if it cannot tell. Call it once, before the node starts.
func (t *Tables) HandleSpeculative(wait func(ctx context.Context, preconditions []byte) error) {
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
		if err := await(ctx, req.Preconditions); err != nil {
			return nil, err
		}
		return t.handleWrite(ctx, from, &req.Write)
	})
}

// speculation is one attempt of a speculative write.
type speculation struct {
	*Speculative
	t *Tables
	// committable is set once the write may be sent without preconditions. It is ErrPrecondition when no
	// replica waits for them any more and none has stored the write.
	committable *rt.Future[struct{}]
	lock        rt.Locker
	waiting     int // replicas that have not failed with ErrPrecondition
}

// speculate starts a speculative attempt at the given number of replicas.
func (t *Tables) speculate(a *Speculative, replicas int) *speculation {
	s := &speculation{Speculative: a, t: t, committable: rt.NewFuture[struct{}](t.env), lock: t.env.NewLock(),
		waiting: replicas}
	t.group.Go("write ahead", func(ctx context.Context) error {
		ctx, cancel := t.env.WithTimeout(ctx, replica.WriteTimeout)
		defer cancel()
		s.committable.Set(a.Ready.Get(ctx))
		return nil
	})
	return s
}

// send sends the write to one replica twice: at once with its preconditions, and without them once it is
// committable. The first answer counts.
func (s *speculation) send(ctx context.Context, to rt.NodeID, req *writeRequest) (*writeResponse, error) {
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
	try("send ahead", func(ctx context.Context) (*writeResponse, error) { return s.early(ctx, to, req) })
	try("send when ready", func(ctx context.Context) (*writeResponse, error) {
		if _, err := s.committable.Get(ctx); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrPrecondition, err)
		}
		return methodWrite.Call(ctx, s.t.endpoint, to, req)
	})
	var failed error
	for range 2 {
		reply, err := replies.Get(ctx)
		if err = cmp.Or(err, reply.Err); err == nil {
			return reply.Value, nil
		}
		if failed == nil || certain(failed) {
			failed = err
		}
	}
	return nil, failed
}

// early sends the write with its preconditions.
func (s *speculation) early(ctx context.Context, to rt.NodeID, req *writeRequest) (*writeResponse, error) {
	resp, err := methodSpeculative.Call(ctx, s.t.endpoint, to, &speculativeRequest{Write: *req,
		Preconditions: s.Preconditions})
	if err == nil || !certain(err) {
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

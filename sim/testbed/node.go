package testbed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/sim/internal/trace"
)

// ErrNotFound is returned by Store.Get for a key that does not exist.
var ErrNotFound = errors.New("no such key")

// Store is a node's interface to the clients of a replicated key-value store. Each call runs in its own task of
// the node, and should return when its context is done. A write that returns an error may still take effect,
// at any later time.
type Store interface {
	// Get returns the value of a key, or ErrNotFound.
	Get(ctx context.Context, key string) ([]byte, error)
	// Put sets the value of a key. Neither the caller nor the store modifies value afterwards.
	Put(ctx context.Context, key string, value []byte) error
}

// Deleter is implemented by a Store that can delete keys.
type Deleter interface {
	// Delete removes a key. Deleting an absent key is not an error.
	Delete(ctx context.Context, key string) error
}

// OpenFunc creates the store of a node at every boot: it loads the node's state, registers RPC handlers and
// starts background tasks. It runs in a task of the node before the endpoint starts, so it cannot call other
// nodes.
type OpenFunc func(n *Node) (Store, error)

// Node is the environment of a store on one machine, from a boot to the next crash. Only the content of KV and
// of the block disk survives a crash.
type Node struct {
	Name, Zone string
	// Env provides time, randomness, locks and logging. The text of Env.Info appears in diagrams.
	Env rt.Env
	// Endpoint makes and serves calls, with rpc.Method.Call and rpc.Handle.
	Endpoint *rpc.Endpoint
	// Members are all nodes, including this one, in the order of the topology.
	Members []rt.NodeID
	// KV is the node's durable, transactional storage. If it fails, the node restarts.
	KV kv.Store
	// Rounds runs the calls of quorum.StartRound, for patterns that CallQuorum does not cover.
	Rounds *quorum.RoundRunner

	host  Host
	tasks *rt.Group
}

// MemberIndex returns the index of the node in Members.
func (n *Node) MemberIndex() int { return slices.Index(n.Members, n.Env.Self()) }

// Majority returns the smallest number of nodes that is more than half of the members.
func (n *Node) Majority() int { return len(n.Members)/2 + 1 }

// Go starts a background task of the node. If f returns an error other than kv.ErrFailed, the run fails.
func (n *Node) Go(name string, f func(ctx context.Context) error) {
	n.tasks.Go(name, func(ctx context.Context) error {
		if err := f(ctx); err != nil && !errors.Is(err, kv.ErrFailed) {
			n.host.Fail(fmt.Errorf("task %s/%s: %w", n.Name, name, err))
		}
		return nil
	})
}

// OpenDisk opens the machine's disk of content-addressed files, for a store that keeps large values outside KV.
// Torn writes, full disks and bit rot affect only this disk. Call it at most once, from the OpenFunc, which
// should return its error.
func (n *Node) OpenDisk() (block.Disk, error) {
	d, err := n.host.OpenDisk()
	if err != nil {
		return nil, err
	}
	return d, nil
}

// callTimeout bounds each call of CallQuorum.
const callTimeout = time.Minute

// ErrNoQuorum means that too few members answered.
var ErrNoQuorum = errors.New("no quorum")

// CallQuorum runs call for every member in parallel, and returns the first need successful replies in order of
// arrival. If detach is set, the remaining calls continue in the background, as calls that modify a replica
// should; otherwise they are cancelled.
//
// Errors: ErrNoQuorum, wrapping its causes, as soon as need replies are impossible; the error of ctx.
func CallQuorum[R any](ctx context.Context, n *Node, need int, detach bool,
	call func(ctx context.Context, to rt.NodeID) (R, error)) ([]R, error) {
	round := quorum.StartRound(n.Rounds, n.Members, 0, callTimeout, call)
	if detach {
		defer round.FinishInBackground(0)
	} else {
		defer round.Close()
	}
	var replies []R
	var errs []error
	for len(replies) < need {
		reply, err := round.Next(ctx, 0)
		switch {
		case err != nil:
			return nil, err
		case reply.Err == nil:
			replies = append(replies, reply.Value)
			continue
		}
		if errs = append(errs, reply.Err); len(errs) > len(n.Members)-need {
			return nil, fmt.Errorf("%w: %w", ErrNoQuorum, errors.Join(errs...))
		}
	}
	return replies, nil
}

// CallMajority sends req to every member, including this node, and returns the responses of the first majority.
// The other calls continue in the background, so req must not be modified afterwards.
//
// Errors: those of CallQuorum.
func CallMajority[Req, Resp any](ctx context.Context, n *Node, m rpc.Method[Req, Resp], req *Req) ([]*Resp, error) {
	return CallQuorum(ctx, n, n.Majority(), true, func(ctx context.Context, to rt.NodeID) (*Resp, error) {
		return m.Call(ctx, n.Endpoint, to, req)
	})
}

type empty struct{}

// methodKeepAlive is sent by every node of a testbed to each member, to keep their connection open.
var methodKeepAlive = rpc.NewMethod[empty, empty](trace.KeepAliveMethod, rpc.Meta)

// startEndpoint starts serving calls, and calls each member every second so that a connection is already open
// when a request needs it.
func (n *Node) startEndpoint() {
	rpc.Handle(n.Endpoint, methodKeepAlive, func(context.Context, rt.NodeID, *empty) (*empty, error) {
		return &empty{}, nil
	})
	n.Endpoint.Start()
	for _, to := range n.Members {
		n.Go("keepalive", func(ctx context.Context) error {
			for {
				_, _ = methodKeepAlive.Call(ctx, n.Endpoint, to, &empty{}) // a failed call is repeated anyway
				if err := n.Env.Sleep(ctx, time.Second); err != nil {
					return err
				}
			}
		})
	}
}

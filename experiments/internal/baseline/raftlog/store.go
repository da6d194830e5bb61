package raftlog

import (
	"context"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"granary/core/lib/codec"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/sim/testbed"
)

const (
	// largeMessageBytes is the size above which commands use a separate connection, so that they do not delay
	// heartbeats.
	largeMessageBytes = 32 << 10
	// retryInterval is the pause before retrying a request that found no leader, or reached a member that was
	// not yet aware of its leadership.
	retryInterval = 10 * time.Millisecond
)

type empty struct{}

var (
	methodDo      = rpc.NewMethod[command, response]("raftlog.do", rpc.Meta)
	methodDoLarge = rpc.NewMethod[command, response]("raftlog.do-large", rpc.Bulk)
)

func commandMethodFor(c *command) rpc.Method[command, response] {
	if len(c.Value) > largeMessageBytes {
		return methodDoLarge
	}
	return methodDo
}

// registerHandlers registers the RPC handlers for forwarded client commands.
func (m *member) registerHandlers() {
	do := func(ctx context.Context, _ rt.NodeID, c *command) (*response, error) { return m.serveCommand(ctx, c) }
	rpc.Handle(m.n.Endpoint, methodDo, do)
	rpc.Handle(m.n.Endpoint, methodDoLarge, do)
}

// serveCommand executes a command if this member is the leader, and responds with NotLeader otherwise.
func (m *member) serveCommand(ctx context.Context, c *command) (*response, error) {
	f := rt.NewFuture[*response](m.n.Env)
	take := func() { m.startRead(f) }
	if c.Verb != readIndex {
		data, err := codec.Marshal(c)
		if err != nil {
			return nil, err
		}
		take = func() { m.propose(c.ID, data, f) }
	}
	err := m.inbox.Put(ctx, func() {
		if m.raw.BasicStatus().RaftState != raft.StateLeader {
			f.Set(&response{NotLeader: true}, nil)
			return
		}
		take()
	})
	if err != nil {
		return nil, err
	}
	return f.Get(ctx)
}

// propose appends a write to the log. If the same request is already pending, its response can no longer be
// delivered, and the new attempt replaces it.
func (m *member) propose(id uint64, data []byte, f *rt.Future[*response]) {
	m.respondTo(id, &response{NotLeader: true})
	m.pending[id] = f
	if err := m.raw.Propose(data); err != nil {
		m.respondTo(id, &response{NotLeader: true})
	}
}

// store implements testbed.Store and Locker on top of a member.
type store struct{ m *member }

// leaderCall is a request in flight to the leader.
type leaderCall struct{ cancel context.CancelFunc }

// submitCommand sends a command to the leader, and resends it to the new leader if leadership changes.
func (s *store) submitCommand(ctx context.Context, c command) (*response, error) {
	m := s.m
	c.ID = m.n.Env.Rand("request").Uint64() | 1 // 0 stands for no holder of a lock
	for {
		if m.lead != 0 {
			a, err := m.callLeader(ctx, &c)
			if err == nil && !a.NotLeader {
				return a, nil
			}
		}
		if err := m.n.Env.Sleep(ctx, retryInterval); err != nil {
			return nil, err
		}
	}
}

// callLeader sends one request to the current leader, and cancels it when the leader changes.
func (m *member) callLeader(ctx context.Context, c *command) (*response, error) {
	ctx, cancel := m.n.Env.WithCancel(ctx)
	defer cancel()
	t := &leaderCall{cancel}
	m.attempts = append(m.attempts, t)
	defer func() { m.attempts = slices.DeleteFunc(m.attempts, func(x *leaderCall) bool { return x == t }) }()
	return commandMethodFor(c).Call(ctx, m.n.Endpoint, m.n.Members[m.lead-1], c)
}

// prepareRead returns when this member's state is as recent as the ReadMode prescribes. As in etcd, only an index
// crosses the network.
func (s *store) prepareRead(ctx context.Context) error {
	if s.m.readMode == LocalReads {
		return nil
	}
	a, err := s.submitCommand(ctx, command{Verb: readIndex})
	for err == nil && s.m.applied < a.Index {
		_, err = s.m.nextApplication.Get(ctx)
	}
	return err
}

// List returns the sorted keys, as the ReadMode prescribes.
func (s *store) List(ctx context.Context) ([]string, error) {
	if err := s.prepareRead(ctx); err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(s.m.state.values)), nil
}

// Get reads a key as the ReadMode prescribes. It returns testbed.ErrNotFound if the key does not exist.
func (s *store) Get(ctx context.Context, key string) ([]byte, error) {
	if err := s.prepareRead(ctx); err != nil {
		return nil, err
	}
	value, ok := s.m.state.values[key]
	if !ok {
		return nil, testbed.ErrNotFound
	}
	return value, nil
}

// Put appends a write to the Raft log and waits until the leader has applied it.
func (s *store) Put(ctx context.Context, key string, value []byte) error {
	_, err := s.submitCommand(ctx, command{Verb: put, Key: key, Value: value})
	return err
}

// Delete appends a deletion to the Raft log and waits until the leader has applied it.
func (s *store) Delete(ctx context.Context, key string) error {
	_, err := s.submitCommand(ctx, command{Verb: remove, Key: key})
	return err
}

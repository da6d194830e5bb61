package main

import (
	"context"
	"fmt"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/sim/check"
	"granary/sim/net"
	"granary/sim/sched"
)

// registerValue is a value of the register. The entry with the highest timestamp wins.
type registerValue struct {
	Stamp hlc.Stamp     `cbor:"1,keyasint,omitempty"`
	Value check.ValueID `cbor:"2,keyasint,omitempty"`
}

// writeResponse is a replica's answer to a write.
type writeResponse struct {
	Vote quorum.Vote `cbor:"1,keyasint"`
	Head hlc.Stamp   `cbor:"2,keyasint,omitempty"`
}

type empty struct{}

var (
	methodWrite = rpc.NewMethod[registerValue, writeResponse]("register.write", rpc.Meta)
	methodRead  = rpc.NewMethod[empty, registerValue]("register.read", rpc.Meta)
)

// node is the single node of a zone. It is a replica of the register and coordinates reads and writes.
type node struct {
	env     *sched.Env
	ep      *rpc.Endpoint
	engine  *quorum.RoundRunner
	clock   *hlc.Clock
	view    migration.View
	current registerValue
}

// newNode starts the node of a zone. routes holds the addresses of all nodes.
func newNode(s *sched.Sched, n *net.Net, name string, id rpc.Identity, routes map[rt.NodeID]string,
) (*node, error) {
	env := s.NewEnv(net.NodeIDOf(id), name)
	transport, err := n.NewTransport(env, name, id)
	if err != nil {
		return nil, err
	}
	transport.Admit(func(rt.NodeID) bool { return true })
	x := &node{env: env}
	x.clock = hlc.New(env, 0, func(context.Context, hlc.Stamp) error { return nil })
	cfg := rpc.DefaultConfig()
	cfg.Clock = x.clock
	cfg.PingEvery, cfg.SilenceMax = pingInterval, 2*pingInterval
	x.ep = rpc.New(env, transport, cfg)
	x.engine = quorum.New(env, rt.NewGroup(env, env.Background()))
	x.ep.SetHooks(rpc.Hooks{Route: func(peer rt.NodeID) (rpc.Route, bool) {
		addr, ok := routes[peer]
		return rpc.Route{Addr: addr}, ok
	}})
	rpc.Handle(x.ep, methodWrite, func(_ context.Context, _ rt.NodeID, e *registerValue) (*writeResponse, error) {
		return x.applyWrite(*e), nil
	})
	rpc.Handle(x.ep, methodRead, func(context.Context, rt.NodeID, *empty) (*registerValue, error) {
		held := x.current
		return &held, nil
	})
	env.Go("start", x.ep.Start)
	return x, nil
}

// applyWrite handles a write at a replica: it keeps the newer entry and reports whether that is e.
func (n *node) applyWrite(e registerValue) *writeResponse {
	if e.Stamp <= n.current.Stamp {
		return &writeResponse{Vote: quorum.Superseded, Head: n.current.Stamp}
	}
	n.current = e
	return &writeResponse{Vote: quorum.Newest}
}

// write stores v and returns once a write quorum has acknowledged it. The other replicas receive v in the
// background.
func (n *node) write(ctx context.Context, v check.ValueID) error {
	stamp, err := n.clock.Now(ctx)
	if err != nil {
		return err
	}
	e := registerValue{Stamp: stamp, Value: v}
	round := quorum.StartRound(n.engine, n.view.Targets(), 0, time.Minute,
		func(ctx context.Context, to rt.NodeID) (*writeResponse, error) {
			return methodWrite.Call(ctx, n.ep, to, &e)
		})
	tally := quorum.NewTally(n.view, true)
	for {
		reply, err := round.Next(ctx, 0)
		if err != nil {
			return err
		}
		answer := quorum.WriteAnswer{Vote: quorum.Failed, Err: reply.Err}
		if reply.Err == nil {
			answer = quorum.WriteAnswer{Vote: reply.Value.Vote, Head: reply.Value.Head}
		}
		tally.Add(reply.Node, answer)
		switch verdict := tally.Verdict(false); verdict {
		case quorum.Acked:
			round.FinishInBackground(0)
			return nil
		case quorum.RetryNewer, quorum.Exhausted:
			return fmt.Errorf("write of %v: verdict %d on a network without faults", v, verdict)
		}
	}
}

// read queries all replicas and returns the newest value among the first responses that form a read quorum.
func (n *node) read(ctx context.Context) (check.ValueID, error) {
	set := n.view.ReadSet()
	round := quorum.StartRound(n.engine, set.Nodes, 0, time.Minute,
		func(ctx context.Context, to rt.NodeID) (*registerValue, error) {
			return methodRead.Call(ctx, n.ep, to, &empty{})
		})
	defer round.Close()
	var newest registerValue
	for range set.Read {
		reply, err := round.Next(ctx, 0)
		if err == nil {
			err = reply.Err
		}
		if err != nil {
			return 0, err
		}
		if reply.Value.Stamp > newest.Stamp {
			newest = *reply.Value
		}
	}
	return newest.Value, nil
}

// singleSetView returns a view with one live replica set that contains all nodes.
func singleSetView(nodes []rt.NodeID, q quorumSizes) migration.View {
	set := layout.QuorumSet{Version: 1, Nodes: nodes, Write: q.write, Read: q.read}
	return migration.View{Layout: 1, Live: []layout.QuorumSet{set}}
}

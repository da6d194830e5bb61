package site

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/net"
	"granary/sim/sched"
)

// World is a simulated network in which the first machine of every zone runs a baseline node.
type World struct {
	Sched *sched.Sched
	Net   *net.Net
	// Env is the environment of clients and of the fault injector.
	Env   *sched.Env
	Hosts []*Host
	open  OpenFunc
}

// Host is the machine that runs a zone's node. It persists across crashes.
type Host struct {
	Name, Zone string
	Disk       Disk
	id         rpc.Identity
	addr       string
	env        *sched.Env // environment of the current or most recent incarnation
	store      Store      // nil while the node is down
}

// New starts a node in every zone of the topology. The caller must stop the returned World's Sched.
func New(o sched.Options, t netsim.Topology, open OpenFunc) (*World, error) {
	s := sched.New(o)
	model, err := netsim.NewModel(t)
	if err != nil {
		return nil, err
	}
	network, err := net.New(s, model, net.DefaultOptions())
	if err != nil {
		return nil, err
	}
	w := &World{Sched: s, Net: network, Env: s.NewEnv(rt.NodeID{}, "outside"), open: open}
	zones := map[string]bool{}
	for _, n := range t.Nodes {
		if !zones[n.Zone] {
			zones[n.Zone] = true
			x := &Host{Name: n.Name, Zone: n.Zone, addr: n.Addr()}
			binary.BigEndian.PutUint64(x.id.Seed[:], uint64(len(zones)))
			w.Hosts = append(w.Hosts, x)
		}
	}
	for i := range w.Hosts {
		w.Boot(i)
	}
	return w, w.Sched.Run(0)
}

// Boot starts the node in zone i, which must be down.
func (w *World) Boot(i int) {
	x := w.Hosts[i]
	env := w.Sched.NewEnv(net.NodeIDOf(x.id), x.Name)
	x.env = env
	env.Go("boot", func() {
		store, err := w.startNode(x, env)
		if err != nil {
			w.Sched.Fail(fmt.Errorf("start of %s: %w", x.Name, err))
			return
		}
		x.store = store
	})
}

func (w *World) startNode(x *Host, env *sched.Env) (Store, error) {
	transport, err := w.Net.NewTransport(env, x.Name, x.id)
	if err != nil {
		return nil, err
	}
	n := &Node{Name: x.Name, Env: env, Disk: &x.Disk, group: rt.NewGroup(env, env.Background())}
	n.Engine = quorum.New(env, n.group)
	routes := map[rt.NodeID]rpc.Route{}
	for _, y := range w.Hosts {
		id := net.NodeIDOf(y.id)
		n.Members = append(n.Members, id)
		routes[id] = rpc.Route{Addr: y.addr}
	}
	transport.Admit(func(peer rt.NodeID) bool { _, ok := routes[peer]; return ok })
	cfg := rpc.DefaultConfig()
	cfg.Clock = hlc.New(env, 0, func(context.Context, hlc.Stamp) error { return nil })
	n.Endpoint = rpc.New(env, transport, cfg)
	n.Endpoint.SetHooks(rpc.Hooks{Route: func(peer rt.NodeID) (rpc.Route, bool) {
		route, ok := routes[peer]
		return route, ok
	}})
	store, err := w.open(n)
	if err != nil {
		return nil, err
	}
	rpc.Handle(n.Endpoint, methodGreet, func(context.Context, rt.NodeID, *empty) (*empty, error) {
		return &empty{}, nil
	})
	n.Endpoint.Start()
	for _, id := range n.Members {
		n.Go("greet", func(ctx context.Context) error { return n.keepAlive(ctx, id) })
	}
	return store, nil
}

type empty struct{}

var methodGreet = rpc.NewMethod[empty, empty]("site.greet", rpc.Meta)

// keepAlive calls a member every second, so that a connection to it is already open when a request needs it.
func (n *Node) keepAlive(ctx context.Context, to rt.NodeID) error {
	for {
		// An unreachable member is called again a second later.
		_, _ = methodGreet.Call(ctx, n.Endpoint, to, &empty{})
		if err := n.Env.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

// Crash kills the node in zone i immediately.
func (w *World) Crash(i int) {
	w.Hosts[i].store = nil
	w.Hosts[i].env.Kill()
}

// ErrDown is returned by RunOnNode when the zone's node is down.
var ErrDown = errors.New("the zone's node is down")

// RunOnNode runs f on the node in zone i, on behalf of a client that waits up to timeout.
//
// Errors: ErrDown; context.DeadlineExceeded, also if the node crashes during the call; the error of f.
func (w *World) RunOnNode(i int, timeout time.Duration, f func(ctx context.Context, s Store) error) error {
	x := w.Hosts[i]
	if x.store == nil {
		return ErrDown
	}
	store, env := x.store, x.env
	answer := rt.NewFuture[struct{}](w.Env)
	env.Go("request", func() {
		ctx, cancel := env.WithTimeout(env.Background(), timeout)
		defer cancel()
		answer.Set(struct{}{}, f(ctx, store))
	})
	ctx, cancel := w.Env.WithTimeout(w.Env.Background(), timeout)
	defer cancel()
	_, err := answer.Get(ctx)
	return err
}

// Do runs f as a task outside the nodes, and advances the simulation until f returns or limit of virtual time
// has passed.
func (w *World) Do(limit time.Duration, f func(ctx context.Context) error) error {
	done := false
	var result error
	w.Env.Go("do", func() {
		result = f(w.Env.Background())
		done = true
	})
	return errors.Join(w.Sched.RunUntil(limit, func() bool { return done }), result)
}

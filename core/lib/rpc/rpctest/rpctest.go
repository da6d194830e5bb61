// Package rpctest is the conformance suite for implementations of rpc.Transport, both on their own and under
// an rpc.Endpoint.
//
// The tests wait for events rather than for time to pass, and set only deadlines that are meant to expire, so
// they behave the same in virtual and in real time.
//
// This package is part of granary's public API.
package rpctest

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"sync/atomic"
	"testing"

	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Node is one of the two nodes of a test.
type Node struct {
	Env       rt.Env
	Transport rpc.Transport
}

// World is the two-node environment in which one test runs.
type World struct {
	Nodes [2]Node
	// Run runs f as a task of Nodes[0] and returns when f has finished.
	Run func(f func())
	// Cut(true) makes the network silently drop all traffic between the nodes, and Cut(false) heals it. Cut
	// is nil if the network does not support this.
	Cut func(on bool)
}

// Run runs the conformance suite, with a new World for each test.
func Run(t *testing.T, make func(t *testing.T) World) {
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := make(t)
			if tt.cuts && w.Cut == nil {
				return // covered in the simulator
			}
			w.Run(func() { tt.f(&testEnv{T: t, w: w}) })
		})
	}
}

// RunStressTest runs only the randomized stress test, for use in a sweep over seeds.
func RunStressTest(t *testing.T, w World) {
	w.Run(func() { testStress(&testEnv{T: t, w: w}) })
}

var tests = []struct {
	name string
	f    func(*testEnv)
	cuts bool
}{
	{"transport: streams are whole and in order", testByteStreams, false},
	{"transport: identities are proved and refused", testAuthentication, false},
	{"transport: a carried connection has its own handshake", testCarriedConns, false},
	{"transport: unreachable peer", testUnreachable, false},
	{"transport: close unblocks waiting calls", testTransportClose, false},
	{"call: request and response", testEcho, false},
	{"call: many at once, of all sizes", testConcurrentCalls, false},
	{"call: errors keep their meaning", testCallErrors, false},
	{"call: to the node itself", testLocalCall, false},
	{"call: clocks and layout versions are exchanged", testEnvelope, false},
	{"call: overload is rejected", testRequestLimit, false},
	{"call: one peer leaves memory to others", testPeerMemoryLimit, false},
	{"call: the deadline reaches the handler", testDeadline, false},
	{"call: cancellation reaches the handler", testCancellation, false},
	{"body: large, both ways", testLargeBodies, false},
	{"body: read into buffers", testReadBody, false},
	{"body: buffers are not written after ReadBody", testReadBodyAwaitsFrame, true},
	{"body: a slow reader blocks no other call and uses bounded memory", testSlowReader, false},
	{"body: a response ends the request body", testEarlyResponse, false},
	{"body: a read error is not mistaken for the end", testBodyReadError, false},
	{"body: closing early stops the sender", testBodyClosedEarly, false},
	{"failure: a lost connection is replaced", testReconnect, false},
	{"failure: a used-up connection is replaced", testConnRotation, false},
	{"failure: a protocol violation closes the connection", testProtocolViolations, false},
	{"failure: a dead peer fails calls", testDeadPeer, false},
	{"failure: silence is noticed", testSilentPeer, true},
	{"storm: no resources leak", testStress, false},
}

// testEnv holds the testing.T and the World of a running test.
type testEnv struct {
	*testing.T
	w World
}

func (e *testEnv) rt() rt.Env           { return e.w.Nodes[0].Env }
func (e *testEnv) ctx() context.Context { return e.rt().Background() }

// runConcurrently runs each function in its own task and waits for all of them.
func (e *testEnv) runConcurrently(fs ...func()) {
	g := rt.NewGroup(e.rt(), e.ctx())
	for i, f := range fs {
		g.Go(fmt.Sprintf("test %d", i), func(context.Context) error {
			f()
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		e.Errorf("a task of the test: %v", err)
	}
}

// endpointPair is two endpoints with routes to each other.
type endpointPair struct {
	a, b     *rpc.Endpoint
	ida, idb rt.NodeID
	clocks   [2]*fakeClock
	seen     [2]atomic.Uint64 // last version passed to each node's OnLayout
	permit   atomic.Bool
	done     atomic.Int64 // successful calls in testStress
}

// fakeClock implements rpc.Clock with a plain counter.
type fakeClock struct{ last atomic.Uint64 }

func (c *fakeClock) Last() hlc.Stamp { return hlc.Stamp(c.last.Load()) }

func (c *fakeClock) Merge(s hlc.Stamp) {
	for {
		old := c.last.Load()
		if uint64(s) <= old || c.last.CompareAndSwap(old, uint64(s)) {
			return
		}
	}
}

// newPair creates and starts the two endpoints. setup registers handlers before they start, and tune adjusts
// their configuration.
func (e *testEnv) newPair(setup func(p *endpointPair), tune func(*rpc.Config)) *endpointPair {
	p := &endpointPair{}
	p.permit.Store(true)
	var eps [2]*rpc.Endpoint
	for i, n := range e.w.Nodes {
		other := e.w.Nodes[1-i].Transport
		p.clocks[i] = &fakeClock{}
		p.clocks[i].last.Store(uint64(1000 * (i + 1)))
		cfg := rpc.DefaultConfig()
		cfg.Clock, cfg.Feature = p.clocks[i], uint32(10+i)
		if tune != nil {
			tune(&cfg)
		}

		n.Transport.Admit(func(id rt.NodeID) bool { return id == other.Self() })
		eps[i] = rpc.New(n.Env, n.Transport, cfg)
		eps[i].SetHooks(rpc.Hooks{
			Route: func(id rt.NodeID) (rpc.Route, bool) {
				return rpc.Route{Addr: other.Addr()}, id == other.Self()
			},
			Permit:   func(rt.NodeID, string, int64) bool { return p.permit.Load() },
			Layout:   func() uint64 { return uint64(7 + i) },
			OnLayout: func(_ rt.NodeID, v uint64) { p.seen[i].Store(v) },
		})
	}

	p.a, p.b = eps[0], eps[1]
	p.ida, p.idb = p.a.Self(), p.b.Self()
	if setup != nil {
		setup(p)
	}

	p.a.Start()
	p.b.Start()
	return p
}

// closePair closes both endpoints and checks that they leaked no resources.
func (e *testEnv) closePair(p *endpointPair) {
	p.a.Close()
	p.b.Close()
	for _, ep := range []*rpc.Endpoint{p.a, p.b} {
		if s := ep.Stats(); s != (rpc.Stats{}) {
			e.Errorf("left over after Close: %+v", s)
		}
	}
}

// nonMemberIdentity returns an identity that belongs to neither node.
func nonMemberIdentity() (rpc.Identity, rt.NodeID) {
	id := rpc.Identity{Seed: [32]byte{1, 2, 3}}
	return id, rt.NodeID(ed25519.NewKeyFromSeed(id.Seed[:]).Public().(ed25519.PublicKey))
}

// testData returns n pseudo-random bytes determined by seed.
func testData(seed, n int) []byte {
	p := make([]byte, n)
	x := uint32(seed)*2654435761 + 1
	for i := range p {
		x = x*1664525 + 1013904223
		p[i] = byte(x >> 24)
	}
	return p
}

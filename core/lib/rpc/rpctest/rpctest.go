// Package rpctest is the conformance suite for implementations of rpc.Transport, both on their own and under
// an rpc.Endpoint.
//
// The tests wait for events rather than for time to pass, and set only deadlines that are meant to expire, so
// they behave the same in virtual and in real time.
//
// This package is part of granary's public API.
package rpctest

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"math/rand/v2"
	"testing"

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
			runTest(t, w, tt.f)
		})
	}
}

// RunStressTest runs only the randomized stress test, for use in a sweep over seeds.
func RunStressTest(t *testing.T, w World) { runTest(t, w, testStress) }

func runTest(t *testing.T, w World, test func(*testEnv)) {
	e := &testEnv{T: t, w: w}
	w.Run(func() {
		test(e)
		e.closePair()
	})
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
	endpointPair
}

func (e *testEnv) rt() rt.Env           { return e.w.Nodes[0].Env }
func (e *testEnv) ctx() context.Context { return e.rt().Background() }

// runConcurrently runs each function in its own task and waits for all of them.
func (e *testEnv) runConcurrently(fs ...func()) { e.runEach(len(fs), func(i int) { fs[i]() }) }

// runEach runs n calls of f concurrently, and waits for all of them.
func (e *testEnv) runEach(n int, f func(i int)) {
	e.wantSuccess("a task of the test", rt.Each(e.ctx(), e.rt(), "test", n, n, func(_ context.Context, i int) error {
		f(i)
		return nil
	}))
}

func (e *testEnv) wantSuccess(what string, err error) {
	e.Helper()
	e.wantError(what, err, nil)
}

// wantError checks that err matches each of the targets, and does not claim both that a call was sent and that it
// was not.
func (e *testEnv) wantError(what string, err error, targets ...error) {
	e.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			e.Errorf("%s: %v, want %v", what, err, target)
		}
	}
	if errors.Is(err, rpc.ErrUnsent) && errors.Is(err, rpc.ErrUnknown) {
		e.Errorf("%s: both sent and not sent: %v", what, err)
	}
}

// wantContent reads r to its end, checks that it yields want, and closes it.
func (e *testEnv) wantContent(r io.ReadCloser, want []byte) {
	e.Helper()
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, want) {
		e.Errorf("read %d bytes, which should equal the %d that were sent: %v", len(got), len(want), err)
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
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(p)
	return p
}

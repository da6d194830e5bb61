package rpctest

import (
	"bytes"
	"context"
	"errors"
	"io"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// openTransportConn opens a transport connection from node 0 to node 1 and returns both ends.
func (e *testEnv) openTransportConn(class rpc.Class) (near, far rpc.Conn) {
	a, b := e.w.Nodes[0].Transport, e.w.Nodes[1].Transport
	b.Admit(func(id rt.NodeID) bool { return id == a.Self() })
	to := rpc.Target{Addr: b.Addr(), Peer: b.Self(), Class: class}
	var dialErr, acceptErr error
	e.runConcurrently(func() { near, dialErr = a.Dial(e.ctx(), to) }, func() { far, acceptErr = b.Accept(e.ctx()) })
	e.wantSuccess("Dial and Accept", errors.Join(dialErr, acceptErr))

	if near.Peer() != b.Self() || far.Peer() != a.Self() {
		e.Errorf("peers are %v and %v", near.Peer(), far.Peer())
	}

	if near.Class() != class || far.Class() != class {
		e.Errorf("classes are %v and %v, want %v", near.Class(), far.Class(), class)
	}
	return near, far
}

func testByteStreams(e *testEnv) {
	for _, class := range []rpc.Class{rpc.Meta, rpc.Bulk} {
		near, far := e.openTransportConn(class)
		there, back := testData(1, 3<<20), testData(2, 2<<20)
		write := func(c rpc.Conn, p []byte) func() {
			return func() {
				for n := 1; len(p) > 0; n = n*3 + 1 {
					k := min(n%200_000+1, len(p))
					if w, err := c.Write(p[:k]); w != k || err != nil {
						e.Errorf("Write = %d, %v, want %d", w, err, k)
						return
					}
					p = p[k:]
				}
			}
		}

		read := func(c rpc.Conn, want []byte) func() {
			return func() {
				got := make([]byte, len(want))
				if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, want) {
					e.Errorf("read %v, equal %t", err, bytes.Equal(got, want))
				}
			}
		}

		e.runConcurrently(write(near, there), read(far, there), write(far, back), read(near, back))
		near.Close()
		if n, err := far.Read(make([]byte, 1)); n != 0 || err != io.EOF {
			e.Errorf("Read after the other end closed = %d, %v, want EOF", n, err)
		}

		far.Close()
		if _, err := far.Write([]byte{1}); err == nil {
			e.Errorf("Write after Close succeeded")
		}
		far.Close() // Close is idempotent
	}
}

func testAuthentication(e *testEnv) {
	a, b := e.w.Nodes[0].Transport, e.w.Nodes[1].Transport
	id, key := nonMemberIdentity()
	dial := func(t rpc.Target) error {
		t.Addr = b.Addr()
		c, err := a.Dial(e.ctx(), t)
		if err == nil {
			c.Close()
		}
		return err
	}

	e.wantError("dialled before Admit", dial(rpc.Target{Peer: b.Self()}), rpc.ErrIdentity)
	b.Admit(func(p rt.NodeID) bool { return p == key })
	e.wantError("a stranger dialled", dial(rpc.Target{Peer: b.Self()}), rpc.ErrIdentity, rpc.ErrNotAdmitted)
	if err := dial(rpc.Target{Peer: key, As: &id}); !errors.Is(err, rpc.ErrIdentity) ||
		errors.Is(err, rpc.ErrNotAdmitted) {
		e.Errorf("dialled the wrong node: %v, want only ErrIdentity", err)
	}
	e.wantSuccess("the guest dialled", dial(rpc.Target{Peer: b.Self(), As: &id}))

	c, err := b.Accept(e.ctx())
	if err != nil || c.Peer() != key {
		e.Errorf("accepted %v, %v, want the guest", c, err)
	}
	c.Close()
}

func testUnreachable(e *testEnv) {
	a, b := e.w.Nodes[0].Transport, e.w.Nodes[1].Transport
	to := rpc.Target{Addr: b.Addr(), Peer: b.Self()}
	b.Close()
	_, err := a.Dial(e.ctx(), to)
	e.wantError("Dial of a closed transport", err, rpc.ErrUnreachable)

	ctx, cancel := e.rt().WithCancel(e.ctx())
	cancel()
	_, err = a.Dial(ctx, to)
	e.wantError("Dial in an ended context", err, context.Canceled)
	_, err = a.Accept(ctx)
	e.wantError("Accept in an ended context", err, context.Canceled)
}

func testTransportClose(e *testEnv) {
	near, far := e.openTransportConn(rpc.Meta)
	a, b := e.w.Nodes[0].Transport, e.w.Nodes[1].Transport
	var acceptErr, farErr, nearErr error
	e.runConcurrently(
		func() { _, acceptErr = b.Accept(e.ctx()) },
		func() { _, farErr = far.Read(make([]byte, 1)) },
		func() { _, nearErr = near.Read(make([]byte, 1)) },
		func() { b.Close() },
	)
	e.wantError("Accept of a closed transport", acceptErr, rpc.ErrClosed)
	if farErr == nil || nearErr == nil {
		e.Errorf("Read of a closed connection: %v, and at its other end: %v; want errors", farErr, nearErr)
	}

	a.Close()
	_, err := a.Dial(e.ctx(), rpc.Target{Addr: b.Addr(), Peer: b.Self()})
	e.wantError("Dial by a closed transport", err, rpc.ErrClosed)
}

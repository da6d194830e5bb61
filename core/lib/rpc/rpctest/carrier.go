package rpctest

import (
	"errors"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// testCarriedConns checks that a connection inside another one is authenticated by its own handshake.
func testCarriedConns(e *testEnv) {
	a, b := e.w.Nodes[0].Transport, e.w.Nodes[1].Transport
	guest, key := nonMemberIdentity()
	connect := func(to rpc.Target, admitted rt.NodeID) (near, far rpc.Conn, dialErr, acceptErr error) {
		out, in := e.openTransportConn(rpc.Tunnel)
		b.Admit(func(id rt.NodeID) bool { return id == admitted })
		e.runConcurrently(func() { near, dialErr = a.DialOver(out, to) }, func() { far, acceptErr = b.AcceptOver(in) })
		return near, far, dialErr, acceptErr
	}

	if _, _, dialErr, acceptErr := connect(rpc.Target{Peer: b.Self(), As: &guest}, a.Self()); acceptErr == nil ||
		!errors.Is(dialErr, rpc.ErrIdentity) {
		e.Errorf("a stranger in a member's tunnel: %v and %v, want ErrIdentity and an error", dialErr, acceptErr)
	}
	_, _, err, _ := connect(rpc.Target{Peer: key}, a.Self())
	e.wantError("a tunnel to the wrong node", err, rpc.ErrIdentity)

	near, far, dialErr, acceptErr := connect(rpc.Target{Peer: b.Self(), Class: rpc.Bulk, As: &guest}, key)
	if dialErr != nil || acceptErr != nil {
		e.Errorf("DialOver: %v; AcceptOver: %v", dialErr, acceptErr)
		return
	}
	if near.Peer() != b.Self() || far.Peer() != key || far.Class() != rpc.Bulk {
		e.Errorf("the peers are %v and %v, and the class is %v", near.Peer(), far.Peer(), far.Class())
	}

	data := testData(1, 300<<10)
	e.runConcurrently(func() {
		_, _ = near.Write(data)
		near.Close()
	}, func() { e.wantContent(far, data) })
}

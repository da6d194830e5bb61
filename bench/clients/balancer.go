//go:build linux

package clients

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
)

// faultProxy is a TCP proxy in front of the cluster. It assigns new connections to the nodes round-robin, and
// kills or partitions one node after a planned number of proxied writes.
type faultProxy struct {
	wanCluster

	mu     sync.Mutex
	plan   faultPlan
	next   int   // round-robin position for the next connection
	writes int   // writes in both directions since the plan was set
	err    error // error from injecting the fault
}

// faultPlan describes the fault to inject during one step.
type faultPlan struct {
	node        int
	fault       fault
	afterWrites int  // number of proxied writes before the fault
	pinClients  bool // route all clients to the node until the fault; otherwise they avoid it throughout
}

// listen opens a loopback port and forwards its connections to address inside the nodes' network namespaces,
// until ctx ends.
func (b *faultProxy) listen(ctx context.Context, address string) (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { l.Close() })
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go b.forward(ctx, client, address)
		}
	}()
	return l.Addr().String(), nil
}

// forward connects a client to one of the nodes and copies data in both directions until one side closes.
func (b *faultProxy) forward(ctx context.Context, client net.Conn, address string) {
	defer client.Close()
	server, err := b.Dial(b.chooseNode(), address)
	if err != nil {
		fmt.Fprintf(client, "* BYE balancer: %v\r\n", err)
		return
	}
	defer server.Close()
	go func() {
		io.Copy(faultTriggerWriter{server, b, ctx}, client)
		server.(*net.TCPConn).CloseWrite()
	}()
	io.Copy(faultTriggerWriter{client, b, ctx}, server) // errors surface in the client program
}

// faultTriggerWriter counts each Write call on a proxied connection, so that the proxy injects its fault
// after the planned number of calls.
type faultTriggerWriter struct {
	dst   io.Writer
	proxy *faultProxy
	ctx   context.Context
}

// Write counts the call, which may inject the planned fault, and then forwards p.
func (c faultTriggerWriter) Write(p []byte) (int, error) {
	c.proxy.countWrite(c.ctx)
	return c.dst.Write(p)
}

// chooseNode returns the node for a new connection.
func (b *faultProxy) chooseNode() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.plan.pinClients && b.writes < b.plan.afterWrites {
		return b.plan.node
	}
	for {
		node := b.next % len(b.Nodes)
		b.next++
		if node != b.plan.node || b.plan.fault == noFault {
			return node
		}
	}
}

// countWrite counts one proxied write and injects the planned fault when it is due.
func (b *faultProxy) countWrite(ctx context.Context) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.writes++; b.writes == b.plan.afterWrites && b.plan.fault != noFault {
		b.err = b.injectFault(ctx, b.plan.node, b.plan.fault)
	}
}

// runWithFault calls use with fault plan p in effect, and then heals the cluster. The first connection is
// routed to the node that precedes the victim, which was the previous step's victim and has missed that
// step's writes.
func (b *faultProxy) runWithFault(ctx context.Context, p faultPlan, use func() error) error {
	b.mu.Lock()
	b.plan, b.next, b.writes, b.err = p, p.node+len(b.Nodes)-1, 0, nil
	b.mu.Unlock()
	err := use()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.plan = faultPlan{}
	if err == nil && b.writes < p.afterWrites {
		err = fmt.Errorf("the fault was due after %d writes, but there were %d", p.afterWrites, b.writes)
	}
	return errors.Join(err, b.err, b.healFaults(ctx))
}

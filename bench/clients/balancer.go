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

// balancer is a TCP proxy in front of the cluster. It assigns new connections to the nodes round-robin, and
// injects a fault in the middle of the traffic.
type balancer struct {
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
func (b *balancer) listen(ctx context.Context, address string) (string, error) {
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

// forward copies in both directions until one side closes.
func (b *balancer) forward(ctx context.Context, client net.Conn, address string) {
	defer client.Close()
	server, err := b.Dial(b.chooseNode(), address)
	if err != nil {
		fmt.Fprintf(client, "* BYE balancer: %v\r\n", err)
		return
	}
	defer server.Close()
	go func() {
		io.Copy(countingWriter{server, b, ctx}, client)
		server.(*net.TCPConn).CloseWrite()
	}()
	io.Copy(countingWriter{client, b, ctx}, server) // errors surface in the client program
}

// countingWriter reports each write on a connection to the balancer.
type countingWriter struct {
	to  io.Writer
	by  *balancer
	ctx context.Context
}

// Write implements io.Writer.
func (c countingWriter) Write(p []byte) (int, error) {
	c.by.countWrite(c.ctx)
	return c.to.Write(p)
}

// chooseNode returns the node for a new connection.
func (b *balancer) chooseNode() int {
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
func (b *balancer) countWrite(ctx context.Context) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.writes++; b.writes == b.plan.afterWrites && b.plan.fault != noFault {
		b.err = b.injectFault(ctx, b.plan.node, b.plan.fault)
	}
}

// runWithFault calls use with fault plan p in effect, and then heals the cluster. The first connection is
// routed to the node that precedes the victim, which was the previous step's victim and has missed that
// step's writes.
func (b *balancer) runWithFault(ctx context.Context, p faultPlan, use func() error) error {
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
